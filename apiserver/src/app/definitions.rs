//! Which definitions have changed, and how far this front-end is with them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kuorum_cache::{Object, Observer, Resource};
use kuorum_kinds::kind::Kind;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Follows the definitions. It is told of a change before readers see it: what a fence has brought to the cache, is known
/// here.
#[derive(Default)]
pub struct Definitions {
    /// What is not served as defined yet.
    pending: Mutex<Pending>,
    /// How often any definition has changed. Changed with `pending` locked.
    changes: watch::Sender<u64>,
    /// Up to which change kinds are served.
    served: watch::Sender<u64>,
    /// By the names of definitions: cancelled when objects are shown by another schema from now on.
    schemas: Mutex<HashMap<String, CancellationToken>>,
}

#[derive(Default)]
struct Pending {
    changed: Changed,
    /// What is being worked on.
    taken: HashSet<String>,
    /// All are being worked on.
    taken_all: bool,
}

/// Definitions as they are now, by name; `None`: it is gone.
#[derive(Default)]
pub struct Changed {
    pub objects: HashMap<String, Option<Arc<Object>>>,
    /// There are no others.
    pub all: bool,
}

/// Changes to be worked on, up to a count of them.
pub struct Batch {
    pub changed: Changed,
    count: u64,
}

impl Definitions {
    /// Begins to follow definitions.
    pub fn follow(resource: &Resource) -> Arc<Self> {
        let definitions = Arc::new(Definitions::default());
        resource.observe(definitions.clone());
        definitions
    }

    /// Changes when other kinds are served.
    pub fn served(&self) -> watch::Receiver<u64> {
        self.served.subscribe()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// How many changes there have been.
    pub fn count(&self) -> u64 {
        *self.changes.borrow()
    }

    /// Whether a definition has changed and is not served as it is now.
    pub fn is_pending(&self, name: &str) -> bool {
        let pending = self.pending.lock();
        pending.taken_all
            || pending.changed.all
            || pending.taken.contains(name)
            || pending.changed.objects.contains_key(name)
    }

    pub fn take(&self) -> Batch {
        let mut pending = self.pending.lock();
        let changed = std::mem::take(&mut pending.changed);
        pending.taken = changed.objects.keys().cloned().collect();
        pending.taken_all = changed.all;
        Batch { changed, count: self.count() }
    }

    /// What was taken is served now.
    pub fn done(&self, batch: &Batch) {
        {
            let mut pending = self.pending.lock();
            pending.taken.clear();
            pending.taken_all = false;
        }
        self.served.send_replace(batch.count);
    }

    /// What was taken could not be served: it is to be taken again, unless something newer is known.
    pub fn put_back(&self, batch: Batch) {
        let mut pending = self.pending.lock();
        pending.taken.clear();
        pending.taken_all = false;
        if pending.changed.all {
            return;
        }
        pending.changed.all = batch.changed.all;
        for (name, object) in batch.changed.objects {
            pending.changed.objects.entry(name).or_insert(object);
        }
    }

    /// Cancelled when objects of the kind are shown by another schema.
    pub fn schema(&self, kind: &Kind) -> CancellationToken {
        self.schemas.lock().entry(kind.qualified_resource()).or_default().clone()
    }

    pub fn end_schema(&self, name: &str) {
        if let Some(schema) = self.schemas.lock().remove(name) {
            schema.cancel();
        }
    }

    fn note(&self, change: impl FnOnce(&mut Changed)) {
        let mut pending = self.pending.lock();
        change(&mut pending.changed);
        self.changes.send_modify(|changes| *changes += 1);
    }
}

impl Observer for Definitions {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let objects = objects.iter().map(|object| (object.name().to_owned(), Some(object.clone()))).collect();
        self.note(|changed| *changed = Changed { objects, all: true });
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let Some(object) = after.or(before) else { return };
        self.note(|changed| drop(changed.objects.insert(object.name().to_owned(), after.cloned())));
    }
}

#[cfg(test)]
mod tests {
    use kuorum_cache::{ResourceSpec, Store, Txn, value};
    use tokio::time::{Duration, Instant};

    use super::*;

    fn names(changed: &Changed) -> Vec<(&str, bool)> {
        let mut names: Vec<_> =
            changed.objects.iter().map(|(name, object)| (name.as_str(), object.is_some())).collect();
        names.sort_unstable();
        names
    }

    #[tokio::test]
    async fn what_changes_is_pending_until_it_is_served() {
        let store = Store::memory();
        let spec = ResourceSpec { prefix: "/registry/g/things/".into(), namespaced: false, fields: vec![] };
        let resource = store.register(spec);
        store.start();
        let definitions = Definitions::follow(&resource);
        let write = async |name: &str| {
            let value = value::pack(format!(r#"{{"metadata":{{"name":"{name}"}}}}"#).as_bytes(), 13);
            let txn = Txn::new().put(resource.key("", name), value);
            store.commit(txn, Instant::now() + Duration::from_secs(10)).await.unwrap();
        };
        let first = definitions.take();
        assert!(first.changed.all && definitions.is_pending("any"));
        definitions.done(&first);
        assert!(!definitions.is_pending("any"));

        write("a").await;
        write("b").await;
        let batch = definitions.take();
        assert_eq!((names(&batch.changed), batch.changed.all), (vec![("a", true), ("b", true)], false));
        assert!(definitions.is_pending("a") && !definitions.is_pending("c"));
        // It fails, and one of them goes meanwhile.
        store.commit(Txn::new().delete(resource.key("", "b")), Instant::now() + Duration::from_secs(10)).await.unwrap();
        definitions.put_back(batch);
        let batch = definitions.take();
        assert_eq!(names(&batch.changed), [("a", true), ("b", false)]);
        definitions.done(&batch);
        assert_eq!(*definitions.served().borrow(), definitions.count());
        assert!(!definitions.is_pending("a") && !definitions.is_pending("b"));
    }
}
