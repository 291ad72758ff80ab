//! The cache as the API server sees it: fences, transactions, and the resources that are held in memory.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::v1;
use kuorum_proto::v1::op::Op;
use kuorum_schema::bug;
use kuorum_schema::features::Release;
use tokio::time::Instant;

use crate::backend::{Backend, Caches, Detail, MemberState};
use crate::error::StoreError;
use crate::inner::CacheInner;
use crate::invariants::Violation;
use crate::memory::level::Level;
use crate::memory::{MemoryShares, MemoryUsage};
use crate::observer::Observer;
use crate::pinned::{Pinned, PinnedStats};
use crate::policy::CachePolicy;
use crate::remote::Remote;
use crate::remote::connect::Config;
use crate::resource::{Resource, ResourceSpec};
use crate::resource_metrics::Operation;
use crate::transform::ValueTransformer;
use crate::txn::{CommitOutcome, Expect, Txn};
use crate::unloads::UnloadCount;

/// A front-end's connection to the store, with its caches. Cheap to clone.
#[derive(Clone)]
pub struct Cache {
    pub(crate) inner: Arc<CacheInner>,
    backend: Arc<dyn Backend>,
}

impl Cache {
    /// Creates a client of a store over gRPC. It does not connect until [`Cache::start`].
    pub fn connect(config: Config) -> Self {
        Self::with_backend(|caches| Remote::new(config, caches))
    }

    /// Creates a cache with any backend, which receives the caches that it must keep current.
    pub fn with_backend<B: Backend>(backend: impl FnOnce(Caches) -> B) -> Self {
        let inner = Arc::new(CacheInner::default());
        let backend = Arc::new(backend(Caches(Arc::downgrade(&inner))));
        inner.context.reader.get_or_init(|| backend.clone());
        Cache { inner, backend }
    }

    /// Registers a resource, or returns the existing one with this prefix. A resource registered after [`Cache::start`]
    /// has no view until it is loaded; see [`Resource::wait_loaded`].
    pub fn register(&self, spec: ResourceSpec) -> Resource {
        self.register_with(spec, CachePolicy::Always)
    }

    /// Like [`Cache::register`], for a resource whose readers can wait for the store.
    pub fn register_with(&self, spec: ResourceSpec, policy: CachePolicy) -> Resource {
        let factories = self.inner.handler_factories.lock();
        let existing = self.resource(&spec.prefix);
        let resource = existing.unwrap_or_else(|| {
            let resource = Resource::new(spec, policy, &self.inner.context);
            let handlers = factories.iter().filter_map(|factory| factory(&resource));
            handlers.for_each(|handler| resource.add_event_handler(handler));
            self.inner
                .resources
                .write()
                .insert(resource.spec().prefix.clone(), resource.clone());
            resource
        });

        drop(factories);
        self.backend.load(&resource);
        resource
    }

    /// Calls `factory` for every current and future resource, and adds the handlers that it returns with
    /// [`Resource::add_event_handler`]. `factory` must not register resources.
    pub fn add_event_handlers(&self, factory: impl Fn(&Resource) -> Option<Arc<dyn Observer>> + Send + Sync + 'static) {
        let mut factories = self.inner.handler_factories.lock();
        let with_handler = |resource: Resource| Some((factory(&resource)?, resource));
        let handlers: Vec<_> = self.inner.resources().into_iter().filter_map(with_handler).collect();
        factories.push(Box::new(factory));

        // The handlers read all objects, which must not delay the registration of a resource.
        drop(factories);
        for (handler, resource) in handlers {
            resource.add_event_handler(handler);
        }
    }

    /// Blocks until the events that are being applied have reached all resources. Every resource then has the whole of
    /// each transaction of which a reader has seen a part.
    pub fn wait_for_batch(&self) {
        drop(self.inner.applying.lock());
    }

    /// Ends the watches of a resource, each once it has had the events up to the latest that any observer has seen, in
    /// whichever resource. A watcher that takes minutes for them is cut off.
    pub fn finish_watches(&self, prefix: &str) {
        let _between_batches = self.inner.applying.lock();
        if let Some(resource) = self.resource(prefix) {
            resource.shared.hub.finish();
        }
    }

    /// Drops a resource's cache, and ends its watches like [`Cache::finish_watches`]. The prefix can then be registered
    /// with other settings. The stored data is unchanged.
    pub fn unregister(&self, prefix: &str) {
        let _between_batches = self.inner.applying.lock();
        let removed = self.inner.resources.write().remove(prefix);
        if let Some(resource) = removed {
            resource.unregister();
        }
    }

    pub fn resource(&self, prefix: &str) -> Option<Resource> {
        self.inner.resources.read().get(prefix).cloned()
    }

    /// Returns the registered resource that a key belongs to.
    pub fn resource_for_key(&self, key: &[u8]) -> Option<Resource> {
        self.inner.resource_for_key(key)
    }

    /// Leaves the resources with these prefixes out of the initial load and of reloads. They are loaded afterwards, in this order,
    /// while the others are served. Call before [`Cache::start`]; later calls are ignored.
    pub fn defer(&self, prefixes: &'static [&'static str]) {
        let _ = self.inner.deferred.set(prefixes);
    }

    /// Whether `resource` is deferred and not loaded yet.
    pub fn is_deferred(&self, resource: &Resource) -> bool {
        self.inner.is_deferred(resource)
    }

    /// Returns the first deferred resource that is not loaded yet.
    pub fn next_deferred(&self) -> Option<Resource> {
        self.inner.next_deferred()
    }

    /// Whether the data has not fit into memory. That lasts until the [`Governor`](crate::Governor) opens the front-end.
    pub fn is_closed(&self) -> bool {
        self.inner.context.unloads.is_closed()
    }

    /// Returns the prefixes of the resources for which the front-end is closed.
    pub fn too_large(&self) -> BTreeSet<String> {
        self.inner.context.unloads.too_large()
    }

    /// Whether the front-end is open, and every resource that has lost its objects has them again.
    pub fn is_intact(&self) -> bool {
        !self.is_closed() && !self.inner.context.unloads.has_absent()
    }

    /// While this is unchanged, no observer has lost objects.
    pub fn unload_count(&self) -> UnloadCount {
        self.inner.context.unloads.count()
    }

    /// Returns when that count has last changed.
    pub fn last_unload(&self) -> Option<Instant> {
        self.inner.context.unloads.latest()
    }

    /// Waits until `condition` holds, which is evaluated whenever a resource leaves or returns, or the front-end opens.
    pub async fn wait_for_residence(&self, condition: impl FnMut() -> bool) {
        self.inner.context.unloads.wait_for(condition).await;
    }

    /// Runs `work`, or drops it and returns `None` once the [count](Cache::unload_count) is no longer `since`. Thus it
    /// never sees an index that an unload has emptied.
    pub async fn until_unload<T>(&self, since: UnloadCount, work: impl Future<Output = T>) -> Option<T> {
        self.inner.context.unloads.until_next(since, work).await
    }

    /// Starts the background tasks that sync with the store. They run on the current runtime and end when the last
    /// clone is dropped.
    pub fn start(&self) {
        self.backend.start();
    }

    /// Stops the background tasks early, for a process that is about to shut down the store itself.
    pub fn stop(&self) {
        self.backend.stop();
    }

    /// Returns whether the initial load is complete. Stays true while the store is unreachable (see [`Cache::fence`]),
    /// and becomes false if the store has lost changes that the caches hold.
    pub fn ready(&self) -> bool {
        self.inner.context.progress.ready()
    }

    /// Returns whether fences and writes have worked in the last few seconds. Without a quorum, only cached reads work.
    pub fn available(&self) -> bool {
        self.backend.available()
    }

    /// Returns whether the caches have not been shown to be current for longer than any election takes. They must then
    /// serve no watches, whose clients would take the silence for an absence of changes.
    pub fn is_stale(&self) -> bool {
        self.backend.is_stale()
    }

    /// Returns the highest feature level that both the store and this front-end support. A value format of a higher
    /// level must not be written.
    pub fn feature_level(&self) -> u64 {
        self.inner.context.negotiation.level()
    }

    /// Returns the `--max-request-bytes` of the member that serves the session.
    pub fn request_bytes_max(&self) -> usize {
        usize::try_from(self.inner.context.negotiation.request_bytes_max()).unwrap_or(usize::MAX)
    }

    /// Queries every member's status. Needs no quorum.
    pub async fn members(&self) -> Vec<MemberState> {
        self.backend.members(Detail::Status).await
    }

    /// Like [`Cache::members`], with the reports that the front-ends of this cluster have left with them.
    pub async fn members_with_reports(&self) -> Vec<MemberState> {
        self.backend.members(Detail::WithReports).await
    }

    /// Leaves this front-end's report with any member that responds. Needs no quorum, and writes nothing.
    pub async fn report(&self, report: v1::FrontEndReport) -> Result<v1::ReportResponse, String> {
        self.backend.report(report).await
    }

    /// Returns the size of a member's database, or `None` if it does not respond within a second.
    pub async fn size_bytes(&self) -> Option<u64> {
        self.backend.size_bytes().await
    }

    /// Tells the members which Kubernetes version this front-end serves, so that a raise can wait for its restart.
    pub fn announce_served(&self, release: Release) {
        self.backend.announce_served(release);
    }

    /// Returns the resources and namespaces that take most of the store, as of the last minute. Needs no quorum.
    pub async fn usage(&self) -> Result<v1::UsageReport, String> {
        self.backend.usage().await
    }

    /// Waits until [`Cache::ready`].
    pub async fn wait_ready(&self) {
        let mut ready = self.inner.context.progress.ready.subscribe();
        // The sender lives as long as `self`.
        let _ = ready.wait_for(|ready| *ready).await;
    }

    /// The revision up to which every loaded resource is complete.
    pub fn revision(&self) -> u64 {
        self.inner.context.progress.revision()
    }

    /// Returns the last compact revision reported to this front-end.
    pub fn compact_revision(&self) -> u64 {
        self.inner.context.progress.compacted()
    }

    /// Waits until [`Cache::revision`] is at least `revision`; false when the deadline came first.
    pub async fn wait_for_revision(&self, revision: u64, deadline: Instant) -> bool {
        let mut current = self.inner.context.progress.revision.subscribe();
        let reached = tokio::time::timeout_at(deadline, current.wait_for(|current| *current >= revision)).await;
        matches!(reached, Ok(Ok(_)))
    }

    /// Waits until the caches contain every write that was acknowledged anywhere before the call, and returns that
    /// revision. Concurrent callers share one in-flight fence.
    pub async fn fence(&self, deadline: Instant) -> Result<u64, StoreError> {
        self.backend.fence(deadline).await
    }

    /// Applies a transaction, at most once, retrying across changes of the leader until the deadline.
    pub async fn commit(&self, mut txn: Txn, deadline: Instant) -> Result<CommitOutcome, StoreError> {
        bug::check().map_err(|bug| StoreError::Internal(bug.to_string()))?;
        self.inner.context.encrypt_puts(&mut txn)?;

        let absent = self.inner.context.absent_keys(&txn);
        let timer = RequestTimer::start(&txn, &self.inner);
        let key = object_key(&txn).cloned();
        let outcome = self.backend.commit(txn, deadline).await;

        if let Ok(CommitOutcome::Committed(revision)) = &outcome
            && let Some(key) = key
            && *revision > self.revision()
        {
            self.inner.own_writes.record(*revision, key);
        }

        timer.finish(&outcome);
        self.inner.context.unreadable_to_conflict(outcome, &absent)
    }

    /// Returns the revision of a write of `key` by this front-end that the caches lack, or did until a moment ago.
    pub fn unseen_write(&self, key: impl FnOnce() -> String) -> Option<u64> {
        self.inner.own_writes.latest(key, || self.revision())
    }

    /// Charges memory that a response holds outside any snapshot to the budget for pinned versions.
    pub fn pin_bytes(&self, bytes: usize) -> Pinned {
        self.inner.context.pins.pin_bytes(bytes)
    }

    pub fn pinned(&self) -> PinnedStats {
        self.inner.context.pins.stats()
    }

    /// Recounts the memory accounts, and compares the indexes with the objects. Events wait while it visits every
    /// object, so it is for tests and the simulation.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        self.inner.resources().iter().try_for_each(Resource::check_invariants)?;
        self.inner.context.pins.check_invariants()
    }

    /// Returns the backend, if it has the type `B`.
    pub fn backend<B: Backend>(&self) -> Option<&B> {
        (&*self.backend as &dyn Any).downcast_ref()
    }

    /// Sets the transformer. Call before [`Cache::start`]; later calls are ignored.
    pub fn set_transformer(&self, transformer: Arc<dyn ValueTransformer>) {
        let _ = self.inner.context.transformer.set(transformer);
    }

    /// Sets the memory budget. Without one, there is no limit.
    pub fn set_memory(&self, shares: MemoryShares) {
        self.inner.context.memory.set_shares(shares);
    }

    /// Limits the old versions that lists keep in memory.
    pub fn limit_pins(&self, bytes: usize) {
        self.inner.context.pins.cap(bytes);
    }

    /// Sets the function that returns the size of the heap, for which estimates stand until then. Later calls are
    /// ignored.
    pub fn set_heap_meter(&self, meter: impl Fn() -> usize + Send + Sync + 'static) {
        let _ = self.inner.context.memory.meter.set(Box::new(meter));
    }

    pub fn memory_level(&self) -> Level {
        // A load closes the front-end by itself, and nobody may wait for the governor's next step to learn of that.
        if self.is_closed() {
            Level::Closed
        } else {
            self.inner.context.memory.published.read().level
        }
    }

    /// Evicts every resource that has objects and whose policy allows it.
    pub async fn evict_all(&self) {
        for resource in self.inner.resources() {
            if resource.cached_bytes() > 0 {
                resource.evict().await;
            }
        }
    }

    /// Closes the front-end at once if the heap is above [`MemoryShares::heap_max`]. It is for a task that builds
    /// something large from the objects, between its steps.
    pub fn close_unless_room(&self) {
        if self.memory_usage().heap > self.memory_shares().heap_for_eviction() {
            self.inner.close_unless_room();
        }
    }

    /// Reads evicted bodies back, as far as there is room for them.
    pub async fn restore_what_fits(&self) {
        self.inner.restore_what_fits().await;
    }

    pub fn memory_shares(&self) -> MemoryShares {
        self.inner.context.memory.shares()
    }

    pub fn memory_usage(&self) -> MemoryUsage {
        self.inner.context.memory.usage()
    }

    /// Resolves with an explanation if the first load is denied, because the certificate is confined to another prefix.
    pub async fn wrong_prefix(&self) -> String {
        let mut reason = self.inner.wrong_prefix.subscribe();
        // The sender lives as long as `self`.
        reason
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|reason| reason.clone())
            .unwrap_or_default()
    }

    /// Counts the unreadable values that came with a load, or were written at `revision` or earlier. Resources that
    /// may be left to the store do not count, because a front-end then does not know theirs.
    pub fn count_unreadable(&self, revision: u64) -> usize {
        let resources = self.inner.resources();
        let known = resources.iter().filter(|resource| !resource.may_be_uncached());
        known.map(|resource| resource.count_unreadable(revision)).sum()
    }

    /// Tries the unreadable values again. Call after the transformer's keys have changed.
    pub fn retry_unreadable(&self) {
        for resource in self.inner.resources() {
            resource.mark_for_retry();
            self.backend.load(&resource);
        }
    }
}

/// Returns the key of the last operation, which writes the request's object.
fn object_key(txn: &Txn) -> Option<&Bytes> {
    match txn.ops.last()?.op.as_ref()? {
        Op::Put(put) => Some(&put.key),
        Op::Delete(key) => Some(key),
    }
}

/// Times an in-flight transaction, attributed to the resource of its last operation, which writes the request's object.
struct RequestTimer {
    resource: Option<Resource>,
    operation: Operation,
    since: std::time::Instant,
}

impl RequestTimer {
    fn start(txn: &Txn, cache: &CacheInner) -> Self {
        let creates = txn
            .compares
            .first()
            .is_some_and(|compare| compare.mod_revision == Expect::Absent.to_wire());
        let operation = match txn.ops.last().and_then(|op| op.op.as_ref()) {
            Some(Op::Delete(_)) => Operation::Delete,
            _ if creates => Operation::Create,
            _ => Operation::Update,
        };

        RequestTimer {
            resource: object_key(txn).and_then(|key| cache.resource_for_key(key)),
            operation,
            since: std::time::Instant::now(),
        }
    }

    fn finish(self, outcome: &Result<CommitOutcome, StoreError>) {
        if let Some(resource) = &self.resource {
            resource
                .shared
                .metrics
                .record_request(self.operation, self.since, outcome.is_err());
        }
    }
}
