//! The boundary between the caches and the store behind them. The product's backend is the gRPC client. Tests have one
//! in memory, in the crate `kuorum-cache-testing`.

use std::any::Any;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use kuorum_proto::v1::{self, StatusResponse};
use kuorum_schema::features::Release;
use tokio::time::Instant;

pub use crate::context::{PastEvents, PastKeys, PastRead, PastReader, RANGE_BYTES_MAX};
use crate::error::StoreError;
use crate::inner::CacheInner;
use crate::memory::reserve::Room;
use crate::policy::{CachePolicy, Evictable};
use crate::resource::Resource;
use crate::txn::{CommitOutcome, Txn};

/// A store that keeps the caches current. Methods without a comment do what those of [`Cache`](crate::Cache) promise.
pub trait Backend: PastReader + Any {
    fn start(&self);

    fn stop(&self);

    /// Loads a resource that is new, or tries its unreadable values again, now or in the background.
    fn load(&self, resource: &Resource);

    fn available(&self) -> bool;

    fn is_stale(&self) -> bool;

    fn members(&self, detail: Detail) -> BoxFuture<'_, Vec<MemberState>>;

    /// The default is for a backend without members, which has nobody to report to.
    fn report(&self, _: v1::FrontEndReport) -> BoxFuture<'_, Result<v1::ReportResponse, String>> {
        Box::pin(std::future::ready(Err("the store has no members".to_owned())))
    }

    /// The default is for a backend without members, which has no database.
    fn size_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(std::future::ready(None))
    }

    /// The default is for a backend without members, and does nothing.
    fn announce_served(&self, _: Release) {}

    fn usage(&self) -> BoxFuture<'_, Result<v1::UsageReport, String>>;

    fn fence(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, StoreError>>;

    /// Applies a transaction whose values are already encrypted.
    fn commit(&self, txn: Txn, deadline: Instant) -> BoxFuture<'_, Result<CommitOutcome, StoreError>>;
}

/// What the members are asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Status,
    /// Also the reports of this cluster's front-ends.
    WithReports,
}

/// A member's status, or the error from querying it.
pub struct MemberState {
    /// The member's name, or its URL if no member responded.
    pub name: String,
    pub is_voter: bool,
    pub status: Result<StatusResponse, String>,
}

/// The caches that a backend updates. Methods fail once the [`Cache`](crate::Cache) has been dropped.
pub struct Caches(pub(crate) Weak<CacheInner>);

impl Caches {
    /// Announces that the initial load is complete.
    pub fn set_ready(&self) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.context.progress.set_ready(true))
    }

    /// Announces the store's feature level.
    pub fn set_feature_level(&self, level: u64) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.context.negotiation.set_cluster_level(level))
    }

    /// Announces the store's `--max-request-bytes`.
    pub fn set_request_limit(&self, bytes: u64) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.context.negotiation.set_request_limit(bytes))
    }

    /// Announces what is left of the store's quota.
    pub fn set_quota(&self, room: Room) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.context.set_quota(room))
    }

    /// Announces that the revisions before `revision` can no longer be read.
    pub fn compact(&self, revision: u64) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.context.progress.compact(revision))
    }

    /// Limits the budget for pinned versions, which otherwise follows the size of the caches.
    pub fn set_pinned_budget(&self, bytes: usize) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.context.pins.cap(bytes))
    }

    /// Fills a resource that needs a load with `kvs`, which are its values at `revision` in key order.
    pub fn load<'a>(resource: &Resource, kvs: impl Iterator<Item = &'a v1::KeyValue>, revision: u64) {
        match resource.policy() {
            _ if resource.is_loaded() => resource.retry_unreadable(),
            _ if resource.is_unloaded() => {}
            CachePolicy::Never(Evictable::Everything) => resource.start_uncached(revision),
            _ => Self::reload(resource, kvs, revision),
        }
    }

    /// Replaces the objects of a resource, as after a gap in the events, or loads an unloaded one.
    pub fn reload<'a>(resource: &Resource, kvs: impl Iterator<Item = &'a v1::KeyValue>, revision: u64) {
        let started = Instant::now();
        let decode = |kv: &v1::KeyValue| resource.decode_value(&kv.key, &kv.value, kv.create_revision, kv.mod_revision);
        resource.replace(kvs.map(decode).collect(), revision, &[], started);
    }

    /// Applies whole transactions in revision order. Only one caller at a time may do so.
    pub fn apply(&self, events: &[v1::Event]) -> Result<(), StoreError> {
        self.upgrade().map(|cache| cache.apply(events))
    }

    /// Builds the outcome of a transaction whose precondition `index` has failed on the value `current`.
    pub fn conflict(
        &self,
        index: usize,
        current: Option<v1::KeyValue>,
        revision: u64,
    ) -> Result<CommitOutcome, StoreError> {
        self.upgrade()?.conflict_outcome(index, current, revision)
    }

    fn upgrade(&self) -> Result<Arc<CacheInner>, StoreError> {
        self.0.upgrade().ok_or(StoreError::Deadline)
    }
}
