//! Configuration objects, compiled once for each of their versions and indexed by the resources that they name.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kuorum_cache::{Object, Observer, Resource};
use kuorum_kinds::kind::Kind;
use parking_lot::{Mutex, RwLock};
use serde_json::Value;

use super::matching::Criteria;
use crate::admission::Review;
use crate::app::App;

/// The objects of one kind, by name.
pub struct Configured<T> {
    entries: Mutex<BTreeMap<String, Arc<Entry<T>>>>,
    changes: AtomicU64,
}

struct Entry<T> {
    object: Arc<Object>,
    /// Made by the first request that needs it, not on the task that fills the caches.
    compiled: OnceLock<T>,
}

impl<T> Default for Configured<T> {
    fn default() -> Self {
        Configured { entries: Mutex::default(), changes: AtomicU64::new(0) }
    }
}

impl<T: Clone + Send + Sync + 'static> Configured<T> {
    /// Returns the observed resource.
    pub fn observe(self: &Arc<Self>, app: &App, plural: &str) -> Vec<Resource> {
        let found = app.resource_named("admissionregistration.k8s.io", "v1", plural);
        found.into_iter().map(|(_, resource)| resource).inspect(|resource| resource.observe(self.clone())).collect()
    }

    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// In the order of their names.
    pub fn compiled(&self, compile: impl Fn(&Value) -> T) -> Vec<T> {
        let entries: Vec<_> = self.entries.lock().values().cloned().collect();
        entries.iter().map(|entry| entry.compiled.get_or_init(|| compile(&entry.object.value())).clone()).collect()
    }
}

fn entry<T>(object: &Arc<Object>) -> (String, Arc<Entry<T>>) {
    (object.name().to_owned(), Arc::new(Entry { object: object.clone(), compiled: OnceLock::new() }))
}

impl<T: Send + Sync> Observer for Configured<T> {
    fn replaced(&self, objects: &[Arc<Object>]) {
        *self.entries.lock() = objects.iter().map(entry).collect();
        self.changes.fetch_add(1, Ordering::Release);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let mut entries = self.entries.lock();
        if let Some(before) = before {
            entries.remove(before.name());
        }
        entries.extend(after.map(entry));
        self.changes.fetch_add(1, Ordering::Release);
    }
}

/// Finds the webhooks or policies whose rules match a request, without a look at those that name other resources.
pub struct Index<T>(ArcSwap<Built<T>>);

struct Built<T> {
    changes: u64,
    all: Vec<Arc<T>>,
    /// By group and plural; filled by the first request for each.
    by_resource: RwLock<HashMap<(&'static str, &'static str), Candidates<T>>>,
}

type Candidates<T> = Arc<[Arc<T>]>;

impl<T> Default for Index<T> {
    fn default() -> Self {
        Index(ArcSwap::from_pointee(Built { changes: 0, all: Vec::new(), by_resource: RwLock::default() }))
    }
}

/// A webhook or policy, and the version in which it wants to see the object.
pub type Matched<T> = (Arc<T>, Arc<Kind>);

impl<T: AsRef<Criteria>> Index<T> {
    /// In the order of `all`, which is asked if there have been `changes` since the last time. `None` for no match.
    /// Those for which `skip` holds are left out without a look at their rules, which costs more.
    pub fn matching(
        &self,
        review: &Review<'_>,
        changes: u64,
        skip: impl Fn(&Criteria) -> bool,
        all: impl FnOnce() -> Vec<Arc<T>>,
    ) -> Option<Vec<Matched<T>>> {
        // Whatever is configured, the configuration can be repaired.
        if review.kind.row.configures_admission {
            return None;
        }
        let mut built = self.0.load();
        if built.changes < changes {
            let fresh = Arc::new(Built { changes, all: all(), by_resource: RwLock::default() });
            self.0.store(fresh.clone());
            built = arc_swap::Guard::from_inner(fresh);
        }
        if built.all.is_empty() {
            return None;
        }
        let candidates = built.candidates(review);
        let version = |hook: &Arc<T>| (**hook).as_ref().version_for(review).map(|version| (hook.clone(), version));
        let kept = candidates.iter().filter(|hook| !skip(T::as_ref(hook)));
        Some(kept.filter_map(version).collect::<Vec<_>>()).filter(|matched| !matched.is_empty())
    }
}

impl<T: AsRef<Criteria>> Built<T> {
    fn candidates(&self, review: &Review<'_>) -> Candidates<T> {
        let key = (review.kind.row.group, review.kind.row.plural);
        if let Some(known) = self.by_resource.read().get(&key) {
            return known.clone();
        }
        let found: Candidates<T> = self.all.iter().filter(|hook| T::as_ref(hook).concerns(review)).cloned().collect();
        self.by_resource.write().insert(key, found.clone());
        found
    }
}
