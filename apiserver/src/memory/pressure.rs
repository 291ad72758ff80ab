//! Measures the heap, frees memory when it is too large, and lets evicted resources return.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::custom;
use kuorum_cache::MemoryShares;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The heap is measured often enough to notice this much growth in a second before the memory runs out.
const GROWTH_PER_SECOND_MAX: f64 = 1e9;
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const RESTORE_INTERVAL: Duration = Duration::from_secs(10);
/// Between two releases of schemas, unless the heap grows.
const RELEASE_INTERVAL: Duration = Duration::from_secs(30);

/// Runs three loops side by side, because the heap must still be watched during an eviction or a compaction, which can
/// take seconds. Each loop wakes the next if memory stays short.
pub async fn relieve_pressure(app: Arc<App>) {
    let shortage = Notify::new();
    let lasting_shortage = Notify::new();
    tokio::join!(
        watch_heap(&app, &shortage),
        free_memory(&app, &shortage, &lasting_shortage),
        compact(&app, &lasting_shortage)
    );
}

async fn watch_heap(app: &App, shortage: &Notify) {
    let mut pool_quarter = app.cache.memory_shares().transient();
    loop {
        let shares = app.cache.memory_shares();
        let heap = app.cache.measure_heap();
        if heap > shares.heap_for_eviction() {
            shortage.notify_waiters();
        }

        // The room that an unloaded resource has left is not free, because that resource must return first.
        let has_room = heap < shares.heap_for_return() && app.cache.is_intact();
        if has_room && kuorum_cache::resume_encodings() {
            tracing::info!("memory is no longer short; caching protobuf and conversions again");
        }

        // On a front-end with room, the pool stays at its full size.
        let quarter = shares.pool_quarter(heap);
        if std::mem::replace(&mut pool_quarter, quarter) != quarter {
            app.divide_pool(quarter);
        }
        app.cache.close_if_exhausted(app.overload.bodies.held());
        if let Some(purge_above) = app.config.observability.process.purge_above {
            purge_above(shares.heap_for_eviction());
        }

        let headroom = shares.heap_for_eviction().saturating_sub(heap);
        sleep(Duration::from_secs_f64(headroom as f64 / GROWTH_PER_SECOND_MAX).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

async fn free_memory(app: &App, shortage: &Notify, lasting_shortage: &Notify) {
    let mut last_release: Option<Release> = None;
    loop {
        shortage.notified().await;
        let shares = app.cache.memory_shares();
        let heap = app.cache.memory_usage().heap;

        // The compiled schemas of custom resources go first, because they can be rebuilt without the store.
        if last_release.as_mut().is_none_or(|release| release.is_due_again(heap, shares)) {
            custom::release_schemas(app);
            app.cache.release_event_indexes();
            last_release = Some(Release { heap: app.cache.measure_heap(), at: Instant::now() });
        }

        app.cache.evict_until_there_is_room().await;
        if app.cache.measure_heap() > shares.heap_for_eviction() {
            lasting_shortage.notify_waiters();
        }
    }
}

/// This comes after eviction, because lists of all resources are slower without their cached encodings.
async fn compact(app: &App, lasting_shortage: &Notify) {
    loop {
        lasting_shortage.notified().await;
        if kuorum_cache::suspend_encodings() {
            tracing::info!("memory is short; dropping cached protobuf and conversions");
            app.cache.compact_all().await;
        }
        app.cache.compact_what_is_due().await;
    }
}

/// This has a task of its own, because it waits for the store.
pub async fn restore_evicted(app: Arc<App>) {
    loop {
        sleep(RESTORE_INTERVAL).await;
        app.cache.restore_what_fits().await;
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
    fn is_due_again(&mut self, heap: usize, shares: MemoryShares) -> bool {
        self.heap = self.heap.min(heap);
        heap > self.heap + shares.transient() / 4 || self.at.elapsed() >= RELEASE_INTERVAL
    }
}
