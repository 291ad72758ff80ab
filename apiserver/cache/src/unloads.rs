//! Whether a front-end has lost objects that it had or needs. It is *closed* from an unload until it has them all again.
//!
//! A [`View`](crate::View) never lacks objects, but the indexes of observers do. A request therefore compares the
//! [`UnloadCount`] from its arrival before it acts on them. A controller runs within [`Unloads::until_next`].

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::watch;
use tokio::time::Instant;

/// How often resources have lost their objects since the start, by an unload or for a reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnloadCount(u64);

#[derive(Default)]
pub(crate) struct Unloads {
    /// Changes only while `losses` is locked, like the next two fields. Every request reads all three.
    count: AtomicU64,
    is_closed: AtomicBool,
    latest: ArcSwapOption<Instant>,
    losses: Mutex<Losses>,
    changes: watch::Sender<()>,
    /// Shared while a controller is polled, and exclusive while an unload begins.
    polling: RwLock<()>,
}

/// Resources, by their prefixes.
#[derive(Default)]
struct Losses {
    /// Those that have not returned yet.
    absent: BTreeSet<String>,
    /// Those that have not fit since the front-end was last open.
    too_large: BTreeSet<String>,
}

impl Unloads {
    pub fn count(&self) -> UnloadCount {
        UnloadCount(self.count.load(Ordering::SeqCst))
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub fn has_absent(&self) -> bool {
        !self.losses.lock().absent.is_empty()
    }

    pub fn too_large(&self) -> BTreeSet<String> {
        self.losses.lock().too_large.clone()
    }

    pub fn latest(&self) -> Option<Instant> {
        self.latest.load().as_deref().copied()
    }

    /// Waits for the polls in progress, and delays further ones until the result is dropped.
    pub fn exclude_polls(&self) -> RwLockWriteGuard<'_, ()> {
        self.polling.write()
    }

    /// Call it before the resource's objects are dropped.
    pub fn record_loss(&self, prefix: &str, closes: bool) {
        let mut losses = self.losses.lock();
        losses.absent.insert(prefix.to_owned());
        self.latest.store(Some(Arc::new(Instant::now())));
        if closes && losses.too_large.insert(prefix.to_owned()) {
            self.is_closed.store(true, Ordering::SeqCst);
            tracing::error!(
                prefix,
                "a resource does not fit into memory; it is unloaded, and this front-end is closed until all data fits"
            );
        }
        self.count.fetch_add(1, Ordering::SeqCst);

        drop(losses);
        self.changes.send_replace(());
    }

    pub fn record_return(&self, prefix: &str) {
        let was_absent = self.losses.lock().absent.remove(prefix);
        if was_absent {
            self.changes.send_replace(());
        }
    }

    /// Opens the front-end, unless a resource is absent or the count is no longer `since`.
    pub fn open(&self, since: UnloadCount) {
        let mut losses = self.losses.lock();
        // The caller has checked the room without this lock. After a further unload, that room is not really free.
        if self.count() != since || !losses.absent.is_empty() {
            return;
        }
        losses.too_large.clear();
        self.is_closed.store(false, Ordering::SeqCst);
        tracing::info!("all data fits into memory again; this front-end is open");

        drop(losses);
        self.changes.send_replace(());
    }

    /// Waits until `condition` holds, which may change whenever a resource leaves or returns, or the front-end opens.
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
