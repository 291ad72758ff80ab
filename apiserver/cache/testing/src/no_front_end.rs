//! A governor for a cache that serves no requests.

use std::sync::Arc;

use kuorum_cache::{Cache, FrontEnd, Governor, Held};
use tokio::time::Instant;

pub struct NoFrontEnd;

impl FrontEnd for NoFrontEnd {
    fn held(&self) -> Held {
        Held::default()
    }

    fn divide_pool(&self, _: usize) {}

    fn release_schemas(&self) {}

    fn disconnect_above(&self, _: usize) {}

    async fn catch_up(&self, _: Instant) -> bool {
        true
    }
}

pub fn governor(cache: &Cache) -> Governor<NoFrontEnd> {
    Governor::new(cache, Arc::new(NoFrontEnd))
}
