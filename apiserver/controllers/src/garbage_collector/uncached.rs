//! Collects garbage in the resources that are served from the store. The graph has none of their objects, because it
//! would take the memory that they lack, so the collector reads them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use kuorum_cache::{Object, Resource};
use tokio::time::{Instant, sleep};

use super::owners::{EVENTS, GcMetadata};
use super::{GarbageCollector, GcItem, RETRY_INTERVAL};
use crate::{ControllerError, PAGE_OBJECTS};

/// A sweep is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 10;

impl GarbageCollector {
    /// Sweeps after an owner may have disappeared.
    pub(super) async fn follow_uncached(&self) {
        loop {
            let (resources, started) = (self.uncached(), Instant::now());
            if !resources.is_empty()
                && let Err(error) = self.sweep(&resources).await
            {
                tracing::debug!(%error, "garbage collection of the resources that are not cached failed; retrying");
                self.owners.deletions.notify_one();
            }
            sleep(RETRY_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
            self.owners.deletions.notified().await;
        }
    }

    /// Processes all objects that have owners, because the deletion of one that is not cached does not tell its UID.
    async fn sweep(&self, resources: &[Resource]) -> Result<(), ControllerError> {
        for key in self.owners.owned() {
            self.handle(key.to_string()).await;
            tokio::task::coop::consume_budget().await;
        }
        for resource in resources {
            let mut start = Some(String::new());
            while let Some(from) = start {
                let keys = page_of_keys(resource, &from).await?;
                start = keys.last().filter(|_| keys.len() == PAGE_OBJECTS).map(|key| format!("{key}\0"));
                for key in keys {
                    self.handle([&*resource.spec().prefix, &key].concat()).await;
                }
            }
        }
        Ok(())
    }

    /// Returns the store keys of all dependents of `item`, and whether each blocks its deletion.
    pub(super) async fn dependents(&self, item: &GcItem) -> Result<Vec<(Arc<str>, bool)>, ControllerError> {
        let uid = &item.meta.uid;
        // A resource can leave or enter the graph at any moment.
        let mut found = BTreeMap::from_iter(self.owners.dependents(uid));
        let resources = self.uncached();
        found.extend(self.owners.dependents(uid));
        for resource in resources.iter().filter(|resource| resource.spec().namespaced || item.namespace().is_empty()) {
            let add = |object: &Arc<Object>| {
                let owners = object.owned().then(|| GcMetadata::from_object(object).owner_references);
                if let Some(owner) = owners.iter().flatten().find(|owner| owner.uid == *uid) {
                    let key = [&resource.spec().prefix, object.key()].concat();
                    found.insert(key.into(), owner.block_owner_deletion == Some(true));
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
