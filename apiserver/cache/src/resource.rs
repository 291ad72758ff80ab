//! One resource: every current object of a key prefix, in memory. Readers never wait for the applier.

mod accounts;
mod contents;
mod decode;
mod publish;
mod recount;
mod residence;
mod view;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kuorum_schema::Schema;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::context::Context;
use crate::memory::{MemoryBudget, Subtotal, TooLarge};
use crate::object::{Field, Object};
use crate::observer::{Backlog, Observer, Observers, replace_in_steps};
use crate::pinned::{Account, Pinned, UNPINNED_BYTES_MAX};
use crate::policy::{CachePolicy, Evictable};
use crate::resource_metrics::ResourceMetrics;
use crate::shared_reads::SharedReads;
use crate::snapshot::{ResourceState, Snapshot, SnapshotCursor, SnapshotError};
use crate::watch::{Batch, Hub, Revisions, WatchError};
pub(crate) use contents::Contents;
pub(crate) use decode::DecodedValue;
use residence::Residence;
pub use view::View;

/// Describes a resource to cache.
#[derive(Clone)]
pub struct ResourceSpec {
    /// The key prefix, such as `/registry/apps/deployments/`.
    pub prefix: String,
    /// Whether keys are `<namespace>/<name>` rather than `<name>`.
    pub namespaced: bool,
    pub fields: Vec<Field>,
}

/// A handle on one resource. Cheap to clone.
#[derive(Clone)]
pub struct Resource {
    pub(crate) shared: Arc<ResourceInner>,
}

pub(crate) struct ResourceInner {
    pub spec: ResourceSpec,
    policy: CachePolicy,
    pub context: Weak<Context>,
    /// Held from reading the state to replacing it. Lock order: this, the hub, the contents' `index`, their `nodes`.
    pub writer: Mutex<()>,
    residence: watch::Sender<Residence>,
    /// Whether new versions enter the cache without their bodies. Changes only while `writer` is held.
    pub drops_bodies: AtomicBool,
    weight: AtomicUsize,
    /// See [`Resource::encode_eagerly`].
    eager_schema: OnceLock<Arc<Schema>>,
    pub hub: Hub,
    pub metrics: ResourceMetrics,
    observers: Observers,
    pub event_handlers: Observers,
    /// Invariant: it is the memory of the objects that the observers know.
    subtotal: Subtotal,
    pub pins: Account,
    /// Set if the encryption keys have changed, so that the unreadable values are worth another attempt.
    pub needs_retry: AtomicBool,
    /// Held while evicted values are read for such an attempt.
    pub retrying: tokio::sync::Mutex<()>,
    /// The memory of the versions that have been replaced or deleted since the last load or repacking.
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
    pub(crate) fn new(spec: ResourceSpec, policy: CachePolicy, context: &Arc<Context>) -> Self {
        let shared = ResourceInner {
            hub: Hub::new(&spec.fields, context.memory.index_limit.clone(), context.memory.recent_events.subtotal()),
            metrics: ResourceMetrics::new(&spec.prefix),
            spec,
            policy,
            context: Arc::downgrade(context),
            writer: Mutex::default(),
            drops_bodies: AtomicBool::new(policy == CachePolicy::Never(Evictable::Bodies)),
            weight: AtomicUsize::new(1),
            eager_schema: OnceLock::new(),
            observers: Observers::default(),
            event_handlers: Observers::default(),
            subtotal: context.memory.objects.subtotal(),
            pins: context.pins.open_account(),
            needs_retry: AtomicBool::new(false),
            retrying: tokio::sync::Mutex::default(),
            residence: watch::Sender::new(Residence::Loading(None)),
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

    /// Declares that the objects take so many times their size, with what is built from them. Their namespaces are
    /// charged that. Call it before the first load.
    pub fn set_weight(&self, weight: usize) {
        self.shared.weight.store(weight, Ordering::Relaxed);
    }

    pub fn weight(&self) -> usize {
        self.shared.weight.load(Ordering::Relaxed)
    }

    /// Records how long a list has waited for the cache to be fresh.
    pub fn record_read_wait(&self, duration: Duration) {
        self.shared.metrics.read_waited(duration);
    }

    /// Has [some objects](Object::is_encoded_eagerly) encoded as protobuf of `schema` when they change. In a cluster,
    /// nearly every change is sent to a protobuf watcher at once, and a list that finds all messages cached is a mere
    /// copy. A load encodes none, because that would delay the start of the front-end.
    pub fn encode_eagerly(&self, schema: &Arc<Schema>) {
        self.shared.eager_schema.get_or_init(|| schema.clone());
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
            self.observed_contents().map(|contents| contents.state.load_full())
        };

        let outcome = match state {
            Some(state) => {
                let objects = Vec::from_iter(state.objects.iter().cloned());
                replace_in_steps(&*observer, &objects, self.index_budget(self.shared.context.upgrade().as_deref()))
            }
            None => {
                observer.unloaded();
                Ok(())
            }
        };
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

    /// Returns the budget within which indexes must be built, unless the resource is kept even if they exceed it.
    fn index_budget<'a>(&self, context: Option<&'a Context>) -> Option<&'a MemoryBudget> {
        if self.may_be_unloaded() { Some(&context?.memory) } else { None }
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

    /// Keeps a snapshot for the later pages of a list, as long as the budget for pinned versions allows.
    pub fn retain(&self, snapshot: &Snapshot) {
        self.shared.pins.retain(snapshot, &self.state_in_memory());
    }

    /// Charges a snapshot to the budget for pinned versions, for a response that holds it until the client has read
    /// everything.
    pub fn pin(&self, snapshot: &Snapshot) -> Pinned {
        self.shared.pins.pin(snapshot, &self.state_in_memory())
    }

    /// Like [`Resource::pin`], but a cursor over little data lets go of its snapshot instead.
    pub fn pin_cursor(&self, cursor: &mut SnapshotCursor) -> Option<Pinned> {
        let Some(detached) = cursor.detached(UNPINNED_BYTES_MAX) else {
            return Some(self.pin(cursor.snapshot()));
        };
        *cursor = detached;
        None
    }

    /// Is empty for a resource that is not cached, and so is only for accounts and estimates.
    pub(crate) fn state_in_memory(&self) -> Arc<ResourceState> {
        self.contents().map(|contents| contents.state.load_full()).unwrap_or_default()
    }

    pub(crate) fn compact_revision(&self) -> u64 {
        self.shared.context.upgrade().map_or(0, |context| context.progress.compacted())
    }

    /// Returns the revision at which the store went on, if it has skipped `revision`. A client that has such a revision
    /// has seen writes that the store has lost.
    pub(crate) fn end_of_skip(&self, revision: u64) -> Option<u64> {
        self.shared.context.upgrade()?.progress.skips.read().end_of(revision)
    }

    /// Returns the revision up to which all events have been applied.
    pub fn current_revision(&self) -> u64 {
        self.shared.context.upgrade().map_or(0, |context| context.progress.revision())
    }

    /// Strips the resource's prefix from a store key.
    pub(crate) fn relative_key<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        std::str::from_utf8(key).ok()?.strip_prefix(&*self.shared.spec.prefix)
    }
}
