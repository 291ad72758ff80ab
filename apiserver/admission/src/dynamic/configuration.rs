//! Caches admission configuration objects, compiled once per revision and indexed by the resources that they match.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use kuorum_apiserver_state::app::App;
use kuorum_cache::{Object, Observer, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use parking_lot::{Mutex, RwLock};

use super::manifests::Manifests;
use super::matching::MatchCriteria;
use crate::Review;

/// The index by resource is cleared at this size, which drops the entries of deleted CRDs.
const INDEXED_RESOURCES_MAX: usize = 4096;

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
        lookup
            .into_iter()
            .map(|(_, resource)| resource)
            .inspect(|resource| resource.observe(self.clone()))
            .collect()
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the compiled objects, sorted by name.
    pub fn compiled(&self, compile: impl Fn(&Value) -> T) -> Vec<T> {
        let entries: Vec<_> = self.entries.lock().values().cloned().collect();
        entries
            .iter()
            .map(|entry| entry.compiled.get_or_init(|| compile(&entry.object.value())).clone())
            .collect()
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

    /// The chain admits no write without a view of these objects, nor one during which they have been unloaded.
    fn unloaded(&self) {
        self.replaced(&[]);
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
pub struct Index<T> {
    pub manifests: Option<Arc<Manifests>>,
    from_manifests: LazyIndex<T>,
    from_api: LazyIndex<T>,
}

/// An index that the first request after a change rebuilds.
struct LazyIndex<T>(ArcSwap<IndexSnapshot<T>>);

struct IndexSnapshot<T> {
    generation: u64,
    all: Vec<Arc<T>>,
    /// Keyed by group and plural; each entry is filled by the first request for that resource.
    by_resource: RwLock<HashMap<(&'static str, &'static str), Candidates<T>>>,
}

type Candidates<T> = Arc<[Arc<T>]>;

/// A matching webhook or policy, and the API version in which it must receive the object.
pub type Matched<T> = (Arc<T>, Arc<Kind>);

impl<T: AsRef<MatchCriteria>> Index<T> {
    pub fn new(manifests: Option<Arc<Manifests>>) -> Self {
        Index {
            manifests,
            from_manifests: LazyIndex::new(),
            from_api: LazyIndex::new(),
        }
    }

    /// Returns the matches, those from manifests first, or `None` if there are none. Entries for which `skip` is true
    /// are dropped before the more expensive rule matching. Only manifests apply to a request that `is_exempt`.
    ///
    /// `from_manifests` is called to compile the manifests after a reload, and `from_api` to compile the objects in the
    /// API when `generation` has advanced.
    pub fn matching(
        &self,
        review: &Review<'_>,
        is_exempt: bool,
        generation: u64,
        skip: impl Fn(&MatchCriteria) -> bool,
        from_manifests: impl FnOnce(&[Value]) -> Vec<Arc<T>>,
        from_api: impl FnOnce() -> Vec<Arc<T>>,
    ) -> Option<Vec<Matched<T>>> {
        let mut matched = Vec::new();
        if let Some(manifests) = &self.manifests {
            let set = manifests.current();
            self.from_manifests
                .current(set.generation, || from_manifests(&set.objects))
                .find(review, &skip, &mut matched);
        }

        if !is_exempt {
            self.from_api.current(generation, from_api).find(review, &skip, &mut matched);
        }
        Some(matched).filter(|matched| !matched.is_empty())
    }

    /// Returns all entries, those from manifests first.
    pub fn all(&self) -> Vec<Arc<T>> {
        [&self.from_manifests.0.load().all[..], &self.from_api.0.load().all].concat()
    }
}

impl<T> LazyIndex<T> {
    fn new() -> Self {
        LazyIndex(ArcSwap::from_pointee(IndexSnapshot {
            generation: 0,
            all: Vec::new(),
            by_resource: RwLock::default(),
        }))
    }

    fn current(&self, generation: u64, all: impl FnOnce() -> Vec<Arc<T>>) -> Guard<Arc<IndexSnapshot<T>>> {
        let snapshot = self.0.load();
        if snapshot.generation >= generation {
            return snapshot;
        }
        let fresh = Arc::new(IndexSnapshot { generation, all: all(), by_resource: RwLock::default() });
        self.0.store(fresh.clone());
        Guard::from_inner(fresh)
    }
}

impl<T: AsRef<MatchCriteria>> IndexSnapshot<T> {
    fn find(&self, review: &Review<'_>, skip: &impl Fn(&MatchCriteria) -> bool, matched: &mut Vec<Matched<T>>) {
        if self.all.is_empty() {
            return;
        }

        let version = |hook: &Arc<T>| {
            (**hook)
                .as_ref()
                .matching_version(review)
                .map(|version| (hook.clone(), version))
        };
        matched.extend(
            self.candidates(review)
                .iter()
                .filter(|hook| !skip(T::as_ref(hook)))
                .filter_map(version),
        );
    }

    fn candidates(&self, review: &Review<'_>) -> Candidates<T> {
        let key = (review.kind.descriptor.group, review.kind.descriptor.plural);
        if let Some(cached) = self.by_resource.read().get(&key) {
            return cached.clone();
        }

        let candidates: Candidates<T> = self
            .all
            .iter()
            .filter(|hook| T::as_ref(hook).may_match_resource(review))
            .cloned()
            .collect();

        let mut by_resource = self.by_resource.write();
        if by_resource.len() >= INDEXED_RESOURCES_MAX {
            by_resource.clear();
        }
        by_resource.insert(key, candidates.clone());
        candidates
    }
}
