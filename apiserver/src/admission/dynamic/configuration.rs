//! Caches admission configuration objects, compiled once per revision and indexed by the resources that they match.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kuorum_cache::{Object, Observer, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use parking_lot::{Mutex, RwLock};

use super::matching::MatchCriteria;
use crate::admission::Review;
use crate::app::App;

/// The configuration objects of one kind, by name.
pub struct ConfigurationCache<T> {
    entries: Mutex<BTreeMap<String, Arc<Entry<T>>>>,
    generation: AtomicU64,
}

struct Entry<T> {
    object: Arc<Object>,
    /// Compiled lazily by the first request that needs it, to keep that work off the task that fills the caches.
    compiled: OnceLock<T>,
}

impl<T> Default for ConfigurationCache<T> {
    fn default() -> Self {
        ConfigurationCache { entries: Mutex::default(), generation: AtomicU64::new(0) }
    }
}

impl<T: Clone + Send + Sync + 'static> ConfigurationCache<T> {
    /// Starts observing the resource `plural` and returns it.
    pub fn observe(self: &Arc<Self>, app: &App, plural: &str) -> Vec<Resource> {
        let lookup = app.resource_named("admissionregistration.k8s.io", "v1", plural);
        lookup.into_iter().map(|(_, resource)| resource).inspect(|resource| resource.observe(self.clone())).collect()
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the compiled objects, sorted by name.
    pub fn compiled(&self, compile: impl Fn(&Value) -> T) -> Vec<T> {
        let entries: Vec<_> = self.entries.lock().values().cloned().collect();
        entries.iter().map(|entry| entry.compiled.get_or_init(|| compile(&entry.object.value())).clone()).collect()
    }
}

fn entry<T>(object: &Arc<Object>) -> (String, Arc<Entry<T>>) {
    (object.name().to_owned(), Arc::new(Entry { object: object.clone(), compiled: OnceLock::new() }))
}

impl<T: Send + Sync> Observer for ConfigurationCache<T> {
    fn replaced(&self, objects: &[Arc<Object>]) {
        *self.entries.lock() = objects.iter().map(entry).collect();
        self.generation.fetch_add(1, Ordering::Release);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let mut entries = self.entries.lock();
        if let Some(before) = before {
            entries.remove(before.name());
        }
        entries.extend(after.map(entry));
        self.generation.fetch_add(1, Ordering::Release);
    }
}

/// Finds the webhooks or policies whose rules match a request, without scanning those for other resources.
pub struct Index<T>(ArcSwap<IndexSnapshot<T>>);

struct IndexSnapshot<T> {
    generation: u64,
    all: Vec<Arc<T>>,
    /// Keyed by group and plural; each entry is filled by the first request for that resource.
    by_resource: RwLock<HashMap<(&'static str, &'static str), Candidates<T>>>,
}

type Candidates<T> = Arc<[Arc<T>]>;

impl<T> Default for Index<T> {
    fn default() -> Self {
        Index(ArcSwap::from_pointee(IndexSnapshot { generation: 0, all: Vec::new(), by_resource: RwLock::default() }))
    }
}

/// A matching webhook or policy, and the API version in which it must receive the object.
pub type Matched<T> = (Arc<T>, Arc<Kind>);

impl<T: AsRef<MatchCriteria>> Index<T> {
    /// Returns the matches in the order of `all`, or `None` if there are none. `all` is called to rebuild the index
    /// when `generation` has advanced. Entries for which `skip` is true are dropped before the more expensive rule
    /// matching.
    pub fn matching(
        &self,
        review: &Review<'_>,
        generation: u64,
        skip: impl Fn(&MatchCriteria) -> bool,
        all: impl FnOnce() -> Vec<Arc<T>>,
    ) -> Option<Vec<Matched<T>>> {
        // The admission configuration is exempt, so that a broken configuration can always be repaired.
        if review.kind.descriptor.configures_admission {
            return None;
        }
        let mut snapshot = self.0.load();
        if snapshot.generation < generation {
            let fresh = Arc::new(IndexSnapshot { generation, all: all(), by_resource: RwLock::default() });
            self.0.store(fresh.clone());
            snapshot = arc_swap::Guard::from_inner(fresh);
        }
        if snapshot.all.is_empty() {
            return None;
        }
        let candidates = snapshot.candidates(review);
        let version = |hook: &Arc<T>| (**hook).as_ref().matching_version(review).map(|version| (hook.clone(), version));
        let kept = candidates.iter().filter(|hook| !skip(T::as_ref(hook)));
        Some(kept.filter_map(version).collect::<Vec<_>>()).filter(|matched| !matched.is_empty())
    }
}

impl<T: AsRef<MatchCriteria>> IndexSnapshot<T> {
    fn candidates(&self, review: &Review<'_>) -> Candidates<T> {
        let key = (review.kind.descriptor.group, review.kind.descriptor.plural);
        if let Some(cached) = self.by_resource.read().get(&key) {
            return cached.clone();
        }
        let candidates: Candidates<T> =
            self.all.iter().filter(|hook| T::as_ref(hook).may_match_resource(review)).cloned().collect();
        self.by_resource.write().insert(key, candidates.clone());
        candidates
    }
}
