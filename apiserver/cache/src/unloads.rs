//! Tells readers that a resource has been unloaded, so that none of them takes its empty cache for the truth.
//!
//! A request compares the [`UnloadCount`] from its arrival before it acts. A controller runs within
//! [`Unloads::until_next`], and is dropped.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;

use parking_lot::{RwLock, RwLockWriteGuard};
use tokio::sync::watch;

/// How often resources have been unloaded since the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnloadCount(u64);

#[derive(Default)]
pub(crate) struct Unloads {
    count: AtomicU64,
    /// The number of resources that are unloaded now.
    current: AtomicUsize,
    changes: watch::Sender<()>,
    /// Shared while a controller is polled, and exclusive while an unload begins.
    polling: RwLock<()>,
}

impl Unloads {
    pub fn count(&self) -> UnloadCount {
        UnloadCount(self.count.load(Ordering::SeqCst))
    }

    pub fn any(&self) -> bool {
        self.current.load(Ordering::SeqCst) > 0
    }

    /// Waits for the polls in progress, and delays further ones until the result is dropped.
    pub fn exclude_polls(&self) -> RwLockWriteGuard<'_, ()> {
        self.polling.write()
    }

    /// Call it after the resource's residence has changed, and before its objects are dropped.
    pub fn record_unload(&self) {
        self.current.fetch_add(1, Ordering::SeqCst);
        self.count.fetch_add(1, Ordering::SeqCst);
        self.changes.send_replace(());
    }

    pub fn record_return(&self) {
        self.current.fetch_sub(1, Ordering::SeqCst);
        self.changes.send_replace(());
    }

    /// Waits until `condition` holds, which may change whenever a resource is unloaded or returns.
    pub async fn wait_for(&self, mut condition: impl FnMut() -> bool) {
        // The sender lives as long as `self`.
        let _ = self.changes.subscribe().wait_for(|()| condition()).await;
    }

    /// Runs `work`, or drops it and returns `None` once the count is no longer `since`. No poll of `work` overlaps with
    /// the beginning of an unload.
    pub async fn until_next<T>(&self, since: UnloadCount, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut unload = pin!(self.wait_for(|| self.count() != since));

        poll_fn(|context| {
            let _polling = self.polling.read();
            // `unload` only wakes this task, because tokio can keep it pending to make a busy task yield.
            if unload.as_mut().poll(context).is_ready() || self.count() != since {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        })
        .await
    }
}
