//! Opens a closed front-end again. `docs/decisions/memory.md` describes that state.

use std::sync::Arc;

use tokio::time::{Duration, Instant};

use crate::app::App;
use crate::custom;

const OPEN_INTERVAL: Duration = Duration::from_secs(1);

/// Opens the front-end whenever it is closed, and all its data fits again with a margin.
pub async fn open_when_whole(app: Arc<App>) {
    loop {
        app.cache.wait_for_residence(|| app.cache.is_closed()).await;
        tokio::time::sleep(OPEN_INTERVAL).await;

        // Schemas are several times as large as their CRDs, and are parsed only after those have been loaded.
        let unload_count = app.cache.unload_count();
        if custom::catch_up(&app, Instant::now() + OPEN_INTERVAL).await.is_ok() {
            app.cache.open_if_room(unload_count);
        }
    }
}
