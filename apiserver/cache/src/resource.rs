//! One resource: every current object of a key prefix, in memory. Readers never wait for the applier.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::Context;
use crate::error::StoreError;
use crate::memory::{Charge, cached_bytes};
use crate::node_index::NodeIndex;
use crate::object::{Field, Object};
use crate::object_tree::ObjectTree;
use crate::observer::{Change, Observer};
use crate::pinned::{Account, Pinned, UNPINNED_BYTES_MAX};
use crate::resource_metrics::ResourceMetrics;
use crate::snapshot::{ResourceState, Snapshot, SnapshotCursor};
use crate::transform::{ENCRYPTED_PREFIX, KeyTag, TransformerError, Unreadable, UnreadableSet};
use crate::watch::{Hub, Scope, WatchError};

/// Describes a resource to cache.
#[derive(Clone)]
pub struct ResourceSpec {
    /// The key prefix, such as `/registry/apps/deployments/`.
    pub prefix: String,
    /// Whether keys are `<namespace>/<name>` rather than `<name>`.
    pub namespaced: bool,
    pub fields: Vec<Field>,
}

/// Whether the objects of a resource are kept in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachePolicy {
    /// For a resource whose readers rely on [`Resource::get`], on [`Resource::snapshot`] or on an observer.
    Always,
    IfRoom,
    Never,
}

/// Where the objects of a resource are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Residence {
    /// Before the initial load. Only single objects are read, from the store.
    Loading,
    Cached,
    Uncached,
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
    /// Written only by the applier, inside the index's write lock.
    pub state: ArcSwap<ResourceState>,
    pub hub: Hub,
    pub metrics: ResourceMetrics,
    index: RwLock<HashSet<ByKey>>,
    /// Changes together with `state`, inside its own write lock.
    nodes: RwLock<NodeIndex>,
    observers: Observers,
    pub event_handlers: Observers,
    /// The memory of the current objects.
    charge: Charge,
    pub pins: Account,
    pub unreadable: UnreadableSet,
    /// Whether values were unreadable at the hub's last reset. The ring cannot tell since when they are repaired.
    pub had_unreadable: AtomicBool,
    pub residence: watch::Sender<Residence>,
    /// Held while all objects of an old revision are read from the store.
    pub loading: tokio::sync::Mutex<()>,
    /// Held while past events are read into the hub's index, so that watchers that resume together share a read.
    pub indexing: Arc<tokio::sync::Mutex<()>>,
}

type Observers = RwLock<Vec<Arc<dyn Observer>>>;

impl Resource {
    pub(crate) fn new(spec: ResourceSpec, policy: CachePolicy, store: &Arc<Context>) -> Self {
        let shared = ResourceInner {
            hub: Hub::new(&spec.fields, store.memory.history.charge()),
            nodes: RwLock::new(NodeIndex::new(&spec.fields, [])),
            metrics: ResourceMetrics::new(&spec.prefix),
            spec,
            policy,
            store: Arc::downgrade(store),
            state: ArcSwap::default(),
            index: RwLock::default(),
            observers: RwLock::default(),
            event_handlers: RwLock::default(),
            charge: store.memory.objects.charge(),
            pins: store.pins.open_account(),
            unreadable: UnreadableSet::default(),
            had_unreadable: AtomicBool::new(false),
            residence: watch::Sender::new(Residence::Loading),
            loading: tokio::sync::Mutex::default(),
            indexing: Arc::default(),
        };
        Resource { shared: Arc::new(shared) }
    }

    pub fn spec(&self) -> &ResourceSpec {
        &self.shared.spec
    }

    /// Returns whether the initial load has finished. A newly registered resource is empty.
    pub fn is_loaded(&self) -> bool {
        *self.shared.residence.borrow() != Residence::Loading
    }

    /// Returns whether all objects are in memory. Otherwise [`Resource::get`] and [`Resource::snapshot`] find none.
    pub fn is_cached(&self) -> bool {
        *self.shared.residence.borrow() == Residence::Cached
    }

    /// Returns whether the resource is served from the store.
    pub fn is_uncached(&self) -> bool {
        *self.shared.residence.borrow() == Residence::Uncached
    }

    pub fn policy(&self) -> CachePolicy {
        self.shared.policy
    }

    /// Returns about how much memory the current objects take.
    pub fn cached_bytes(&self) -> usize {
        self.shared.charge.bytes()
    }

    /// Waits for the initial load.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] at the deadline.
    pub async fn wait_loaded(&self, deadline: Instant) -> Result<(), StoreError> {
        let loaded = tokio::time::timeout_at(deadline, self.loaded()).await;
        loaded.map_err(|_| StoreError::Unavailable(format!("{} is not loaded yet", self.shared.spec.prefix)))
    }

    /// Like [`Resource::wait_loaded`], without a deadline.
    pub async fn loaded(&self) {
        // The sender lives as long as `self`.
        let _ = self.shared.residence.subscribe().wait_for(|residence| *residence != Residence::Loading).await;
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

    fn register(&self, observer: Arc<dyn Observer>, list: &Observers) {
        self.shared.hub.publish(&[], || {
            let objects: Vec<Arc<Object>> = self.shared.state.load().objects.iter().cloned().collect();
            observer.replaced(&objects);
            list.write().push(observer);
        });
    }

    /// The index of a selectable field, for [`Object::field`].
    pub fn field_index(&self, name: &str) -> Option<usize> {
        self.shared.spec.fields.iter().position(|field| field.name == name)
    }

    /// The store key of an object. `namespace` is empty for cluster-scoped resources.
    pub fn key(&self, namespace: &str, name: &str) -> String {
        let prefix = &self.shared.spec.prefix;
        match self.shared.spec.namespaced {
            true => [prefix, namespace, "/", name].concat(),
            false => [prefix, name].concat(),
        }
    }

    /// Returns the current version of an object. Linearizable after a [`Store::fence`](crate::Store::fence).
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Object>> {
        if !self.shared.spec.namespaced {
            return self.get_key(name);
        }
        let mut key = smallvec::SmallVec::<[u8; 128]>::with_capacity(namespace.len() + 1 + name.len());
        key.extend_from_slice(namespace.as_bytes());
        key.push(b'/');
        key.extend_from_slice(name.as_bytes());
        self.get_key(std::str::from_utf8(&key).unwrap_or_default())
    }

    /// As [`Resource::get`], by `<namespace>/<name>` (or `<name>`).
    pub fn get_key(&self, key: &str) -> Option<Arc<Object>> {
        self.shared.index.read().get(key).map(|entry| entry.0.clone())
    }

    /// Returns all current objects in O(1). Linearizable after a fence.
    pub fn snapshot(&self) -> Snapshot {
        // Read the revision first. A newer state carries its own revision.
        let revision = self.current_revision();
        let state = self.shared.state.load_full();
        Snapshot { revision: revision.max(state.changed), state }
    }

    /// Returns a cursor over the objects of `snapshot` on the scope's node and in its namespace, from the key `start`
    /// on. Returns `None` if the scope names no node, or if the index has changed since the snapshot.
    pub fn node_cursor(&self, snapshot: &Snapshot, scope: &Scope, start: &str) -> Option<SnapshotCursor> {
        let (field, node) = scope.field.as_ref()?;
        let nodes = self.shared.nodes.read();
        let objects = nodes.get(*field, node).filter(|_| Arc::ptr_eq(&snapshot.state, &self.shared.state.load()))?;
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
        let Some(detached) = cursor.detached(UNPINNED_BYTES_MAX) else { return Some(self.pin(cursor.snapshot())) };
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

    /// Decrypts and decodes a stored value.
    pub(crate) fn decode_value(&self, key: &[u8], value: &Bytes, created: u64, modified: u64) -> DecodedValue {
        let spec = &self.shared.spec;
        let Some(name) = self.relative_key(key).filter(|name| name.contains('/') == spec.namespaced) else {
            tracing::error!(key = %String::from_utf8_lossy(key), "store key does not name an object; ignoring it");
            return DecodedValue::Foreign;
        };
        self.decode(name, key, value, (created, modified)).map_or_else(
            |error| {
                let (prefix, reason) = (&spec.prefix, error.to_string());
                tracing::error!(
                    key = name,
                    prefix,
                    reason,
                    "stored value is unreadable; requests for it fail until it is repaired or deleted"
                );
                // The value is a slice of a larger message.
                let stored = Bytes::copy_from_slice(value);
                let (revision, create_revision) = (modified, created);
                DecodedValue::Unreadable(Unreadable { key: name.into(), revision, reason, create_revision, stored })
            },
            DecodedValue::Object,
        )
    }

    /// `name` is `key` without the resource's prefix.
    pub(crate) fn decode(
        &self,
        name: &str,
        key: &[u8],
        value: &Bytes,
        (created, modified): (u64, u64),
    ) -> Result<Arc<Object>, TransformerError> {
        let (plaintext, key_tag) = self.decrypt(key, value)?;
        Ok(Arc::new(Object::decode(name, &plaintext, created, modified, &self.spec().fields)?.with_key_tag(key_tag)))
    }

    /// Decrypts a stored value, returning its plaintext and key tag.
    fn decrypt(&self, key: &[u8], stored: &Bytes) -> Result<(Bytes, KeyTag), TransformerError> {
        let store = self.shared.store.upgrade();
        let Some(transformer) = store.as_ref().and_then(|store| store.transformer.get()) else {
            if stored.starts_with(ENCRYPTED_PREFIX) {
                return Err("identity transformer tried to read encrypted data".into());
            }
            return Ok((stored.clone(), 0));
        };
        let (plaintext, key_tag) = transformer.decrypt(&self.spec().prefix, key, stored)?;
        Ok((plaintext.map_or_else(|| stored.clone(), Bytes::from), key_tag))
    }

    /// Like [`Resource::decode_value`], for an uncached version. An unreadable value is an error.
    pub(crate) fn decode_uncached(
        &self,
        key: &[u8],
        value: &Bytes,
        created: u64,
        modified: u64,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.decode_value(key, value, created, modified) {
            DecodedValue::Object(object) => Ok(Some(object)),
            DecodedValue::Unreadable(unreadable) => Err(unreadable.error(&self.shared.spec.prefix)),
            DecodedValue::Foreign => Ok(None),
        }
    }

    /// Like [`Resource::decode_uncached`], but a version that is still current is shared with the cache.
    pub(crate) fn decode_past(
        &self,
        key: &[u8],
        value: &Bytes,
        created: u64,
        modified: u64,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.relative_key(key).and_then(|key| self.get_key(key)) {
            Some(current) if current.revision() == modified => Ok(Some(current)),
            _ => self.decode_uncached(key, value, created, modified),
        }
    }

    /// Replaces all objects, at the initial load or after a gap in the events. `values` must be in strict key order.
    pub(crate) fn replace(&self, values: Vec<DecodedValue>, revision: u64) {
        self.install(values, revision);
        self.set_cached();
    }

    pub(crate) fn set_cached(&self) {
        self.shared.residence.send_replace(Residence::Cached);
    }

    /// Like [`Resource::replace`], but the resource does not count as cached yet.
    pub(crate) fn install(&self, values: Vec<DecodedValue>, revision: u64) {
        self.replace_state(values, revision, |swap| self.reset_hub(revision, swap));
    }

    /// Drops all objects without ending the watches.
    pub(crate) fn clear(&self) {
        self.replace_state(Vec::new(), self.current_revision(), |swap| self.shared.hub.publish(&[], swap));
    }

    /// `under_hub_lock` must call its argument.
    #[expect(clippy::mutable_key_type, reason = "hash and order are those of the key, which does not change")]
    fn replace_state(
        &self,
        values: Vec<DecodedValue>,
        revision: u64,
        under_hub_lock: impl FnOnce(Box<dyn FnOnce() + '_>),
    ) {
        let (mut objects, mut unreadable) = (Vec::with_capacity(values.len()), Vec::new());
        for value in values {
            match value {
                DecodedValue::Object(object) => objects.push(object),
                DecodedValue::Unreadable(value) => unreadable.push(value),
                DecodedValue::Foreign => {}
            }
        }
        let index: HashSet<ByKey> = objects.iter().cloned().map(ByKey).collect();
        let nodes = NodeIndex::new(&self.shared.spec.fields, &objects);
        let state = Arc::new(ResourceState { objects: ObjectTree::from_sorted(objects), changed: revision });
        let replaced = self.shared.state.load_full();
        self.shared.pins.release_all();
        under_hub_lock(Box::new(|| {
            let notify = |list: &Observers| {
                let observers = list.read();
                if !observers.is_empty() {
                    let objects: Vec<Arc<Object>> = state.objects.iter().cloned().collect();
                    observers.iter().for_each(|observer| observer.replaced(&objects));
                }
            };
            notify(&self.shared.observers);
            {
                let (mut current, mut current_nodes) = (self.shared.index.write(), self.shared.nodes.write());
                (*current, *current_nodes) = (index, nodes);
                self.shared.unreadable.replace(unreadable);
                self.shared.state.store(state.clone());
            }
            notify(&self.shared.event_handlers);
        }));
        self.shared.charge.set(cached_bytes(state.objects.iter()));
        self.shared.pins.record(replaced.objects.iter(), state.objects.iter());
    }

    /// Strips the resource's prefix from a store key.
    pub(crate) fn relative_key<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        std::str::from_utf8(key).ok()?.strip_prefix(&*self.shared.spec.prefix)
    }

    /// Publishes a state whose last change cannot be delivered as an event. All watches end.
    pub(crate) fn publish_gap(&self, state: ResourceState, changes: &[Change]) {
        let revision = state.changed;
        let state = Arc::new(state);
        self.reset_hub(revision, || self.swap(state, changes));
    }

    fn reset_hub(&self, revision: u64, publish: impl FnOnce()) {
        self.shared.hub.reset(revision, WatchError::Closed, || {
            publish();
            self.shared.had_unreadable.store(!self.shared.unreadable.is_empty(), Ordering::Relaxed);
        });
    }

    /// Publishes a new state, with the changes that led to it from the last one.
    pub(crate) fn publish(&self, state: ResourceState, changes: Vec<Change>) {
        let state = Arc::new(state);
        self.shared.hub.publish(&changes, || self.swap(state, &changes));
        self.shared.metrics.received(changes.len());
    }

    fn swap(&self, state: Arc<ResourceState>, changes: &[Change]) {
        let notify = |list: &Observers| {
            for observer in &*list.read() {
                changes.iter().for_each(|change| observer.changed(change.before.as_ref(), change.after.as_ref()));
            }
        };
        notify(&self.shared.observers);
        {
            let (mut index, mut nodes) = (self.shared.index.write(), self.shared.nodes.write());
            for change in changes {
                nodes.update(change.before.as_ref(), change.after.as_ref());
                match (&change.before, &change.after) {
                    (_, Some(object)) => drop(index.replace(ByKey(object.clone()))),
                    (Some(object), None) => drop(index.remove(object.key())),
                    (None, None) => {}
                }
            }
            // Swap inside the lock, so that a get never returns a newer object than a subsequent list.
            self.shared.state.store(state);
        }
        let removed = changes.iter().filter_map(|change| change.before.as_ref());
        let added = changes.iter().filter_map(|change| change.after.as_ref());
        // Only now, so that no reader finds a repaired object neither among the objects nor among the unreadable values.
        self.shared.unreadable.remove_repaired(added.clone().map(|object| (object.key(), object.revision())));
        let bytes = self.cached_bytes() + cached_bytes(added.clone());
        self.shared.charge.set(bytes.saturating_sub(cached_bytes(removed.clone())));
        self.shared.pins.record(removed, added);
        notify(&self.shared.event_handlers);
    }
}

/// The result of decoding a stored value.
pub(crate) enum DecodedValue {
    Object(Arc<Object>),
    Unreadable(Unreadable),
    /// The key does not name an object of this resource.
    Foreign,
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
