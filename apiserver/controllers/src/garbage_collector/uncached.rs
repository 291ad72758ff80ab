//! Collects garbage in the resources that are served from the store. The graph has none of their objects, because it
//! would take the memory that they lack, so the collector reads them.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use kuorum_cache::{Object, Resource};
use tokio::time::{Duration, Instant, sleep};

use super::graph::Dependent;
use super::item::{GcItem, GcMetadata};
use super::{EVENTS, GarbageCollector};
use crate::ControllerError;
use crate::caches::PAGE_OBJECTS;
use crate::runtime::backoff;

/// A sweep is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// How often a sweep checks whether the queue has room.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);

impl GarbageCollector {
    /// Sweeps after an owner may have disappeared.
    pub(super) async fn follow_uncached(&self) {
        let mut failures = 0;
        loop {
            let started = Instant::now();
            let is_complete = self.sweep().await;
            sleep(PAUSE_MIN.max(started.elapsed() * PAUSE_FACTOR)).await;

            if is_complete {
                failures = 0;
                self.graph.deletions.notified().await;
            } else {
                failures += 1;
                sleep(backoff(failures)).await;
            }
        }
    }

    /// Queues all objects that have owners, because the deletion of one that is not cached does not tell its UID.
    /// Returns whether all resources could be read.
    async fn sweep(&self) -> bool {
        let resources = self.uncached();
        if !resources.is_empty() {
            for key in self.graph.owned() {
                self.add_when_there_is_room(&key).await;
            }
        }

        let mut is_complete = true;
        for resource in resources {
            if let Err(error) = self.sweep_resource(&resource).await {
                let prefix = &resource.spec().prefix;
                tracing::warn!(prefix, %error, "the garbage collector cannot read a resource; retrying");
                is_complete = false;
            }
        }
        is_complete
    }

    async fn sweep_resource(&self, resource: &Resource) -> Result<(), ControllerError> {
        let mut start = Some(String::new());
        while let Some(from) = start {
            let keys = page_of_keys(resource, &from).await?;
            start = keys.last().filter(|_| keys.len() == PAGE_OBJECTS).map(|key| format!("{key}\0"));
            for key in keys {
                self.add_when_there_is_room(&[&*resource.spec().prefix, &key].concat()).await;
            }
        }
        Ok(())
    }

    async fn add_when_there_is_room(&self, key: &str) {
        while self.queue.depth() >= PAGE_OBJECTS {
            sleep(ROOM_INTERVAL).await;
        }
        self.queue.add_unless_stuck(key);
    }

    /// Returns all dependents of `item`.
    pub(super) async fn dependents(&self, item: &GcItem) -> Result<Vec<Dependent>, ControllerError> {
        let uid = &item.meta.uid;
        // A resource can leave or enter the graph at any moment.
        let mut found = BTreeSet::from_iter(self.graph.dependents(uid));
        let resources = self.uncached();
        found.extend(self.graph.dependents(uid));

        for resource in resources.iter().filter(|resource| resource.spec().namespaced || item.namespace().is_empty()) {
            let add = |object: &Arc<Object>| {
                let owners = object.owned().then(|| GcMetadata::from_object(object).owner_references);
                if let Some(owner) = owners.iter().flatten().find(|owner| owner.uid == *uid) {
                    let key = [&resource.spec().prefix, object.key()].concat();
                    found.insert(Dependent { key: key.into(), blocks: owner.block_owner_deletion == Some(true) });
                }
                ControlFlow::Continue(())
            };
            resource.for_each(item.namespace(), "", add).await?;
        }
        Ok(found.into_iter().collect())
    }

    fn uncached(&self) -> Vec<Resource> {
        let served = self.app.kinds.load();
        let resources = served.registry.stored().filter_map(|kind| self.app.resource(kind).ok());
        resources.filter(|resource| resource.is_uncached() && resource.spec().prefix != EVENTS).collect()
    }
}

/// Returns the keys of the next objects that have owners or are being deleted.
async fn page_of_keys(resource: &Resource, start: &str) -> Result<Vec<String>, ControllerError> {
    let mut keys = Vec::new();
    let add = |object: &Arc<Object>| {
        keys.extend((object.owned() || object.deleting()).then(|| object.key().to_owned()));
        if keys.len() < PAGE_OBJECTS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    resource.for_each("", start, add).await?;
    Ok(keys)
}
