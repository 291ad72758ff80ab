//! Measures the heap, frees what can be rebuilt when it is too large, and lets evicted resources return.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::custom;
use kuorum_cache::MemoryShares;
use tokio::time::{Instant, sleep};

/// The heap is measured often enough to notice this much growth in a second before the memory runs out.
const GROWTH_PER_SECOND_MAX: f64 = 1e9;
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const RESTORE_INTERVAL: Duration = Duration::from_secs(10);
/// Between two releases of schemas, unless the heap grows.
const RELEASE_INTERVAL: Duration = Duration::from_secs(30);

pub async fn relieve_pressure(app: Arc<App>) {
    let mut last_release = Release { heap: 0, at: Instant::now() };
    loop {
        let shares = app.store.memory_shares();
        let heap = app.store.measure_heap();
        last_release.heap = last_release.heap.min(heap);

        if heap > shares.heap_for_eviction() {
            if last_release.is_due_again(heap, shares) {
                custom::release_schemas(&app);
                last_release = Release { heap: app.store.measure_heap(), at: Instant::now() };
            }
            app.store.evict_until_there_is_room().await;
        }

        let headroom = shares.heap_for_loads().saturating_sub(heap);
        sleep(Duration::from_secs_f64(headroom as f64 / GROWTH_PER_SECOND_MAX).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// This has a task of its own, because it waits for the store.
pub async fn restore_evicted(app: Arc<App>) {
    loop {
        sleep(RESTORE_INTERVAL).await;
        app.store.restore_what_fits().await;
    }
}

/// A release of compiled schemas.
struct Release {
    /// The smallest heap since then.
    heap: usize,
    at: Instant,
}

impl Release {
    /// If other data fills the heap, the schemas in use must not be compiled over and over.
    fn is_due_again(&self, heap: usize, shares: MemoryShares) -> bool {
        heap > self.heap + shares.transient() / 4 || self.at.elapsed() >= RELEASE_INTERVAL
    }
}
