//! The registered resources: the part of a cache that its backend updates.

use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use kuorum_proto::v1;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use crate::context::Context;
use crate::error::StoreError;
use crate::key::resource_prefix;
use crate::observer::Observer;
use crate::own_writes::OwnWrites;
use crate::resource::Resource;
use crate::txn::CommitOutcome;

#[derive(Default)]
pub(crate) struct CacheInner {
    pub context: Arc<Context>,
    pub resources: RwLock<HashMap<String, Resource>>,
    /// Held while a batch of events is applied, which reaches the resources in no particular order.
    pub applying: Mutex<()>,
    /// Factories for event handlers of every resource. Locked while a resource is added, so that it gets each once.
    pub handler_factories: Mutex<Vec<HandlerFactory>>,
    /// Signaled when a resource needs to be loaded separately.
    pub registered: Arc<Notify>,
    pub own_writes: OwnWrites,
    /// See [`crate::Cache::defer`].
    pub deferred: OnceLock<&'static [&'static str]>,
    /// The revision at the last call of [`CacheInner::release_old_versions`].
    pub aged_revision: AtomicU64,
    /// See [`crate::Cache::wrong_prefix`].
    pub wrong_prefix: watch::Sender<Option<String>>,
}

type HandlerFactory = Box<dyn Fn(&Resource) -> Option<Arc<dyn Observer>> + Send + Sync>;

impl CacheInner {
    pub fn resources(&self) -> Vec<Resource> {
        self.resources.read().values().cloned().collect()
    }

    /// Whether `resource` is loaded after the others, and still waits for that.
    pub fn is_deferred(&self, resource: &Resource) -> bool {
        resource.is_loading() && self.is_loaded_last(resource)
    }

    pub fn is_loaded_last(&self, resource: &Resource) -> bool {
        let prefix = resource.spec().prefix.as_str();
        self.deferred.get().is_some_and(|deferred| deferred.contains(&prefix))
    }

    /// Returns the deferred resource to load next.
    pub fn next_deferred(&self) -> Option<Resource> {
        let resources = self.resources.read();
        let mut deferred = self.deferred.get()?.iter().filter_map(|prefix| resources.get(*prefix));
        deferred.find(|resource| resource.is_loading()).cloned()
    }

    /// Returns the next one to load of the other resources that wait for a load in the background.
    pub fn next_registered(&self) -> Option<Resource> {
        let resources = self.resources.read();
        let due = resources
            .values()
            .filter(|resource| resource.is_loading() && !self.is_deferred(resource));
        due.min_by_key(|resource| &resource.spec().prefix).cloned()
    }

    /// Returns the resources that do not fit into memory.
    pub fn unloaded(&self) -> Vec<Resource> {
        let mut unloaded = self.resources();
        unloaded.retain(Resource::is_unloaded);
        unloaded.sort_by(|a, b| a.spec().prefix.cmp(&b.spec().prefix));
        unloaded
    }

    /// Returns the registered resource that a key belongs to.
    pub fn resource_for_key(&self, key: &[u8]) -> Option<Resource> {
        let prefix = resource_prefix(key)?;
        self.resources.read().get(prefix).cloned()
    }

    /// Builds the outcome of a failed precondition, decoding the key's current value.
    pub fn conflict_outcome(
        &self,
        index: usize,
        current: Option<v1::KeyValue>,
        revision: u64,
    ) -> Result<CommitOutcome, StoreError> {
        let read = |kv: v1::KeyValue| {
            let resource = self.resource_for_key(&kv.key)?;
            Some(resource.decode_uncached(&kv.key, &kv.value, kv.create_revision, kv.mod_revision))
        };
        let current = current.and_then(read).transpose()?.flatten();
        Ok(CommitOutcome::Conflict { index, current, revision })
    }
}
