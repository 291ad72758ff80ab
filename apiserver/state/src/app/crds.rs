//! Tracks CRD changes and how many of them this front-end has applied.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kuorum_cache::{Object, Observer, Resource};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Observes CRDs. The cache notifies the tracker before readers see a change, so after a fence the tracker has every
/// change that the cache has.
#[derive(Default)]
pub struct CrdTracker {
    /// Changes that have not been applied yet.
    pending: Mutex<PendingChanges>,
    /// The number of CRD changes so far. Only modified while `pending` is locked.
    changes: watch::Sender<u64>,
    /// The number of changes that the served kinds reflect.
    served: watch::Sender<u64>,
}

#[derive(Default)]
struct PendingChanges {
    changed: ChangedCrds,
    /// The names of the CRDs in the batch that is being applied.
    in_progress: HashSet<String>,
    /// Set if that batch covers all CRDs.
    all_in_progress: bool,
}

/// The current state of changed CRDs, by name. `None` means deleted.
#[derive(Default)]
pub struct ChangedCrds {
    pub objects: HashMap<String, Option<Arc<Object>>>,
    /// Set if `objects` is the complete set of CRDs.
    pub all: bool,
}

/// The changes to apply, and the change count that they bring the server to.
pub struct CrdBatch {
    pub changed: ChangedCrds,
    count: u64,
}

impl CrdTracker {
    /// Starts observing CRDs.
    pub fn observe(resource: &Resource) -> Arc<Self> {
        let tracker = Arc::new(CrdTracker::default());
        resource.observe(tracker.clone());
        tracker
    }

    /// Returns a receiver that is notified when the served kinds change.
    pub fn served(&self) -> watch::Receiver<u64> {
        self.served.subscribe()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The number of changes so far.
    pub fn count(&self) -> u64 {
        *self.changes.borrow()
    }

    /// Whether all changes so far have been applied.
    pub fn is_current(&self) -> bool {
        *self.served.borrow() >= self.count()
    }

    /// Whether the CRD has a change that has not been applied yet.
    pub fn is_pending(&self, name: &str) -> bool {
        let pending = self.pending.lock();
        pending.all_in_progress
            || pending.changed.all
            || pending.in_progress.contains(name)
            || pending.changed.objects.contains_key(name)
    }

    pub fn take_batch(&self) -> CrdBatch {
        let mut pending = self.pending.lock();
        let changed = std::mem::take(&mut pending.changed);
        pending.in_progress = changed.objects.keys().cloned().collect();
        pending.all_in_progress = changed.all;
        CrdBatch { changed, count: self.count() }
    }

    /// Marks a batch as applied.
    pub fn mark_applied(&self, batch: &CrdBatch) {
        {
            let mut pending = self.pending.lock();
            pending.in_progress.clear();
            pending.all_in_progress = false;
        }
        self.served.send_replace(batch.count);
    }

    /// Requeues a batch that could not be applied. Newer changes take precedence.
    pub fn requeue(&self, batch: CrdBatch) {
        let mut pending = self.pending.lock();
        pending.in_progress.clear();
        pending.all_in_progress = false;
        if pending.changed.all {
            return;
        }

        pending.changed.all = batch.changed.all;
        for (name, object) in batch.changed.objects {
            pending.changed.objects.entry(name).or_insert(object);
        }
    }

    fn record_change(&self, change: impl FnOnce(&mut ChangedCrds)) {
        let mut pending = self.pending.lock();
        change(&mut pending.changed);
        self.changes.send_modify(|changes| *changes += 1);
    }
}

impl Observer for CrdTracker {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let objects = objects
            .iter()
            .map(|object| (object.name().to_owned(), Some(object.clone())))
            .collect();
        self.record_change(|changed| *changed = ChangedCrds { objects, all: true });
    }

    /// The custom kinds go, with their schemas. `App::check_apis_known` keeps that from passing for their absence.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let Some(object) = after.or(before) else { return };
        self.record_change(|changed| drop(changed.objects.insert(object.name().to_owned(), after.cloned())));
    }
}

#[cfg(test)]
mod tests {
    use kuorum_cache::{Cache, ResourceSpec, Txn, value};
    use kuorum_cache_testing::InMemory;
    use tokio::time::{Duration, Instant};

    use super::*;

    fn names(changed: &ChangedCrds) -> Vec<(&str, bool)> {
        let mut names: Vec<_> = changed
            .objects
            .iter()
            .map(|(name, object)| (name.as_str(), object.is_some()))
            .collect();
        names.sort_unstable();
        names
    }

    #[tokio::test]
    async fn change_is_pending_until_applied() {
        let cache = Cache::memory();
        let spec = ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: false,
            fields: vec![],
        };
        let resource = cache.register(spec);
        cache.start();

        let tracker = CrdTracker::observe(&resource);
        let write = async |name: &str| {
            let value = value::pack(format!(r#"{{"metadata":{{"name":"{name}"}}}}"#).as_bytes(), 13);
            let txn = Txn::new().put(resource.key("", name), value);
            cache.commit(txn, Instant::now() + Duration::from_secs(10)).await.unwrap();
        };
        let first = tracker.take_batch();
        assert!(first.changed.all && tracker.is_pending("any"));

        tracker.mark_applied(&first);
        assert!(!tracker.is_pending("any"));

        write("a").await;
        write("b").await;
        let batch = tracker.take_batch();
        assert_eq!((names(&batch.changed), batch.changed.all), (vec![("a", true), ("b", true)], false));
        assert!(tracker.is_pending("a") && !tracker.is_pending("c"));

        // Applying the batch fails, and one CRD is deleted in the meantime.
        cache
            .commit(Txn::new().delete(resource.key("", "b")), Instant::now() + Duration::from_secs(10))
            .await
            .unwrap();
        tracker.requeue(batch);
        let batch = tracker.take_batch();
        assert_eq!(names(&batch.changed), [("a", true), ("b", false)]);

        tracker.mark_applied(&batch);
        assert_eq!(*tracker.served().borrow(), tracker.count());
        assert!(!tracker.is_pending("a") && !tracker.is_pending("b"));
    }
}
