//! One resource: every current object of a key prefix, in memory. Readers never wait for the applier.

mod decode;
mod publish;
mod recount;
mod unload;

use std::borrow::Borrow;
use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use kuorum_schema::bug::OrReportBug;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::Context;
use crate::error::StoreError;
use crate::memory::{MemoryBudget, Subtotal, TooLarge};
use crate::node_index::NodeIndex;
use crate::object::{Field, Object};
use crate::observer::{Backlog, Observer, Observers, replace_in_steps};
use crate::pinned::{Account, Pinned, UNPINNED_BYTES_MAX};
use crate::policy::{CachePolicy, Evictable};
use crate::resource_metrics::ResourceMetrics;
use crate::shared_reads::SharedReads;
use crate::snapshot::{ResourceState, Snapshot, SnapshotCursor, SnapshotError};
use crate::transform::UnreadableSet;
use crate::watch::{Batch, Hub, Revisions, Scope, WatchError};
pub(crate) use decode::DecodedValue;

/// Describes a resource to cache.
#[derive(Clone)]
pub struct ResourceSpec {
    /// The key prefix, such as `/registry/apps/deployments/`.
    pub prefix: String,
    /// Whether keys are `<namespace>/<name>` rather than `<name>`.
    pub namespaced: bool,
    pub fields: Vec<Field>,
}

/// Where the objects of a resource are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Residence {
    /// Before the initial load. Objects and pages are read from the store, and there are no watches.
    Loading,
    /// Like `Loading`, but because the objects do not fit into memory.
    Unloaded,
    /// All objects are in memory, with or without their bodies.
    Cached,
    /// No object is in memory. All are read from the store.
    Uncached,
}

impl Residence {
    fn is_loaded(self) -> bool {
        matches!(self, Residence::Cached | Residence::Uncached)
    }
}

/// A handle on one resource. Cheap to clone.
#[derive(Clone)]
pub struct Resource {
    pub(crate) shared: Arc<ResourceInner>,
}

pub(crate) struct ResourceInner {
    pub spec: ResourceSpec,
    policy: CachePolicy,
    pub store: Weak<Context>,
    /// Held from reading `state` to replacing it. Lock order: this, the hub, `index`, `nodes`.
    pub writer: Mutex<()>,
    /// Whether new versions enter `state` without their bodies. Changes only while `writer` is held.
    pub drops_bodies: AtomicBool,
    /// Written inside the index's write lock.
    pub state: ArcSwap<ResourceState>,
    pub hub: Hub,
    pub metrics: ResourceMetrics,
    /// Finds an object without a search in the tree. Invariant: it has exactly the objects of `state`.
    index: RwLock<HashSet<ByKey>>,
    /// Changes together with `state`, inside its own write lock. Invariant: it agrees with `state`.
    nodes: RwLock<NodeIndex>,
    observers: Observers,
    pub event_handlers: Observers,
    /// Invariant: it is the memory of the objects in `state`.
    subtotal: Subtotal,
    pub pins: Account,
    pub unreadable: UnreadableSet,
    /// Whether values were unreadable at the hub's last reset. The ring cannot tell since when they are repaired.
    pub had_unreadable: AtomicBool,
    /// Changes only while `writer` is held.
    residence: watch::Sender<Residence>,
    /// Set when the store drops the resource, which must then never count as unloaded.
    pub is_unregistered: AtomicBool,
    /// Whether `state` is that of a load which is about to finish. An unload cancels that. Changes under `writer`.
    pub is_installed: AtomicBool,
    /// The memory of the versions that have been replaced or deleted since the last load or compaction.
    pub freed_bytes: AtomicUsize,
    /// Held while bodies are evicted.
    pub evicting: tokio::sync::Mutex<()>,
    /// Held while all objects of an old revision are read from the store.
    pub loading: tokio::sync::Mutex<()>,
    /// Held while past events are read into the hub's index, so that watchers that resume together share a read.
    pub indexing: Arc<tokio::sync::Mutex<()>>,
    /// The reads of bodies in progress, by the addresses of the evicted objects.
    pub body_reads: SharedReads<Vec<usize>, Result<Vec<Arc<Object>>, SnapshotError>>,
    /// The reads of past events in progress, by their range and their size limit.
    pub event_reads: SharedReads<(Revisions, usize), Result<Arc<Batch>, WatchError>>,
}

impl Resource {
    pub(crate) fn new(spec: ResourceSpec, policy: CachePolicy, store: &Arc<Context>) -> Self {
        let shared = ResourceInner {
            hub: Hub::new(&spec.fields, store.memory.recent_events.subtotal()),
            nodes: RwLock::new(NodeIndex::new(&spec.fields, [])),
            metrics: ResourceMetrics::new(&spec.prefix),
            spec,
            policy,
            store: Arc::downgrade(store),
            writer: Mutex::default(),
            drops_bodies: AtomicBool::new(policy == CachePolicy::Never(Evictable::Bodies)),
            state: ArcSwap::default(),
            index: RwLock::default(),
            observers: Observers::default(),
            event_handlers: Observers::default(),
            subtotal: store.memory.objects.subtotal(),
            pins: store.pins.open_account(),
            unreadable: UnreadableSet::default(),
            had_unreadable: AtomicBool::new(false),
            residence: watch::Sender::new(Residence::Loading),
            is_unregistered: AtomicBool::new(false),
            is_installed: AtomicBool::new(false),
            freed_bytes: AtomicUsize::new(0),
            evicting: tokio::sync::Mutex::default(),
            loading: tokio::sync::Mutex::default(),
            indexing: Arc::default(),
            body_reads: SharedReads::default(),
            event_reads: SharedReads::default(),
        };
        Resource { shared: Arc::new(shared) }
    }

    pub fn spec(&self) -> &ResourceSpec {
        &self.shared.spec
    }

    /// Returns whether a load has finished, and the resource has not been unloaded since. Otherwise it looks empty.
    pub fn is_loaded(&self) -> bool {
        self.shared.residence.borrow().is_loaded()
    }

    /// Returns whether the resource waits for its first load, which may still turn out not to fit.
    pub fn is_loading(&self) -> bool {
        *self.shared.residence.borrow() == Residence::Loading
    }

    /// Returns whether the resource is not loaded, because it does not fit into memory.
    pub fn is_unloaded(&self) -> bool {
        *self.shared.residence.borrow() == Residence::Unloaded
    }

    /// The caller holds the writer's lock.
    pub(crate) fn set_residence(&self, residence: Residence) {
        let before = self.shared.residence.send_replace(residence);
        let Some(store) = self.shared.store.upgrade() else { return };
        match (before, residence) {
            (Residence::Unloaded, Residence::Unloaded) => {}
            (_, Residence::Unloaded) => store.unloads.record_unload(),
            (Residence::Unloaded, _) => store.unloads.record_return(),
            _ => {}
        }
    }

    /// Returns whether [`Resource::peek`] and [`Resource::snapshot`] find all objects. Otherwise they find none.
    pub fn is_cached(&self) -> bool {
        *self.shared.residence.borrow() == Residence::Cached
    }

    /// Returns whether the resource is loaded, but not even the keys of its objects are in memory.
    pub fn is_uncached(&self) -> bool {
        *self.shared.residence.borrow() == Residence::Uncached
    }

    pub(crate) fn drops_bodies(&self) -> bool {
        self.shared.drops_bodies.load(Ordering::Relaxed)
    }

    pub fn policy(&self) -> CachePolicy {
        self.shared.policy
    }

    /// Returns about how much memory the current objects take.
    pub fn cached_bytes(&self) -> usize {
        self.shared.subtotal.bytes()
    }

    /// Waits until [`Resource::is_loaded`].
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] at the deadline.
    pub async fn wait_loaded(&self, deadline: Instant) -> Result<(), StoreError> {
        let loaded = tokio::time::timeout_at(deadline, self.loaded()).await;
        loaded.map_err(|_| self.not_loaded())
    }

    /// Like [`Resource::wait_loaded`], but also returns if the resource turns out not to fit.
    pub async fn wait_for_first_load(&self, deadline: Instant) -> Result<(), StoreError> {
        let attempted = tokio::time::timeout_at(deadline, self.first_load()).await;
        attempted.map_err(|_| self.not_loaded())
    }

    /// Like [`Resource::wait_for_first_load`], without a deadline.
    pub async fn first_load(&self) {
        let mut residence = self.shared.residence.subscribe();
        // The sender lives as long as `self`.
        let _ = residence.wait_for(|residence| *residence != Residence::Loading).await;
    }

    pub(crate) fn not_loaded(&self) -> StoreError {
        StoreError::Unavailable(format!("{} is not loaded yet", self.shared.spec.prefix))
    }

    /// Like [`Resource::wait_loaded`], without a deadline.
    pub async fn loaded(&self) {
        let mut residence = self.shared.residence.subscribe();
        // The sender lives as long as `self`.
        let _ = residence.wait_for(|residence| residence.is_loaded()).await;
    }

    /// Adds an observer that is notified before readers see a change, starting with the current objects. For indexes,
    /// which must never lag.
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        self.register(observer, &self.shared.observers);
    }

    /// Like [`Resource::observe`], but notifies after readers see the change, so the handler may read the resource.
    /// Upstream: an informer's `AddEventHandler`.
    pub fn add_event_handler(&self, handler: Arc<dyn Observer>) {
        self.register(handler, &self.shared.event_handlers);
    }

    /// The observer reads the current objects without a lock, so that events and fences go on meanwhile.
    fn register(&self, observer: Arc<dyn Observer>, list: &Observers) {
        let backlog = Arc::new(Backlog::default());
        let state = {
            let _writer = self.shared.writer.lock();
            list.add(backlog.clone());
            self.shared.state.load_full()
        };

        let objects: Vec<Arc<Object>> = state.objects.iter().cloned().collect();
        let outcome = self.with_budget(|budget| replace_in_steps(&*observer, &objects, budget));
        // Few changes are then left for the time under the lock.
        backlog.pass_to(&*observer);
        {
            let _writer = self.shared.writer.lock();
            list.take_over(&backlog, observer);
        }

        if let Err(TooLarge) = outcome {
            self.unload();
        }
    }

    /// Passes the budget within which indexes must be built, unless the resource is kept even if they exceed it.
    fn with_budget<T>(&self, build: impl FnOnce(Option<&MemoryBudget>) -> T) -> T {
        let store = self.shared.store.upgrade();
        match &store {
            Some(store) if self.may_be_unloaded() => build(Some(&store.memory)),
            _ => build(None),
        }
    }

    /// The index of a selectable field, for [`Object::field`].
    pub fn field_index(&self, name: &str) -> Option<usize> {
        self.shared.spec.fields.iter().position(|field| field.name == name)
    }

    /// The store key of an object. `namespace` is empty for cluster-scoped resources.
    pub fn key(&self, namespace: &str, name: &str) -> String {
        let prefix = &self.shared.spec.prefix;
        if self.shared.spec.namespaced {
            [prefix, namespace, "/", name].concat()
        } else {
            [prefix, name].concat()
        }
    }

    /// Returns the current version of an object, unless it is evicted. Linearizable after a
    /// [`Store::fence`](crate::Store::fence).
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.peek(namespace, name).filter(|object| object.has_body())
    }

    /// As [`Resource::get`], by `<namespace>/<name>` (or `<name>`).
    pub fn get_key(&self, key: &str) -> Option<Arc<Object>> {
        self.peek_key(key).filter(|object| object.has_body())
    }

    /// Like [`Resource::get`], but also returns an object without its [body](Object::has_body).
    pub fn peek(&self, namespace: &str, name: &str) -> Option<Arc<Object>> {
        if !self.shared.spec.namespaced {
            return self.peek_key(name);
        }

        let mut key = smallvec::SmallVec::<[u8; 128]>::with_capacity(namespace.len() + 1 + name.len());
        key.extend_from_slice(namespace.as_bytes());
        key.push(b'/');
        key.extend_from_slice(name.as_bytes());
        self.peek_key(std::str::from_utf8(&key).or_report_bug())
    }

    pub fn peek_key(&self, key: &str) -> Option<Arc<Object>> {
        self.shared.index.read().get(key).map(|entry| entry.0.clone())
    }

    /// Returns all current objects in O(1), also those without a body. Linearizable after a fence.
    pub fn snapshot(&self) -> Snapshot {
        // The revision is read first, so that the state has all changes up to it. If the state is newer, its last
        // change is the snapshot's revision.
        let revision = self.current_revision();
        let state = self.shared.state.load_full();
        Snapshot { revision: revision.max(state.changed), state }
    }

    /// Returns a cursor over the objects of `snapshot` on the scope's node and in its namespace, from the key `start`
    /// on. Returns `None` if the scope names no node, or if the index has changed since the snapshot.
    pub fn node_cursor(&self, snapshot: &Snapshot, scope: &Scope, start: &str) -> Option<SnapshotCursor> {
        let (field, node) = scope.field.as_ref()?;
        let nodes = self.shared.nodes.read();
        let objects = nodes.get(*field, node)?;

        // The index changes together with the state, under the lock that is held here. It fits only that state.
        if !Arc::ptr_eq(&snapshot.state, &self.shared.state.load()) {
            return None;
        }
        Some(snapshot.cursor_in(&objects, scope.namespace.as_deref().unwrap_or(""), start))
    }

    /// Keeps a snapshot for the later pages of a list, as long as the budget for pinned versions allows.
    pub fn retain(&self, snapshot: &Snapshot) {
        self.shared.pins.retain(snapshot, &self.shared.state.load_full());
    }

    /// Charges a snapshot to the budget for pinned versions, for a response that holds it until the client has read
    /// everything.
    pub fn pin(&self, snapshot: &Snapshot) -> Pinned {
        self.shared.pins.pin(snapshot, &self.shared.state.load_full())
    }

    /// Like [`Resource::pin`], but a cursor over little data lets go of its snapshot instead.
    pub fn pin_cursor(&self, cursor: &mut SnapshotCursor) -> Option<Pinned> {
        let Some(detached) = cursor.detached(UNPINNED_BYTES_MAX) else {
            return Some(self.pin(cursor.snapshot()));
        };
        *cursor = detached;
        None
    }

    pub(crate) fn compact_revision(&self) -> u64 {
        self.shared.store.upgrade().map_or(0, |store| store.progress.compacted())
    }

    /// Returns the revision up to which all events have been applied.
    pub fn current_revision(&self) -> u64 {
        self.shared.store.upgrade().map_or(0, |store| store.progress.revision())
    }

    /// Strips the resource's prefix from a store key.
    pub(crate) fn relative_key<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        std::str::from_utf8(key).ok()?.strip_prefix(&*self.shared.spec.prefix)
    }
}

/// An object that hashes and compares as its key.
struct ByKey(Arc<Object>);

impl Borrow<str> for ByKey {
    fn borrow(&self) -> &str {
        self.0.key()
    }
}

impl Hash for ByKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.key().hash(state);
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for ByKey {}
