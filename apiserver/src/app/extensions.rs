//! The APIServices that extension servers stand behind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kuorum_cache::{Object, Observer};
use kuorum_kinds::value as json;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::Served;
use crate::documents::merged::{Described, Merged};

/// Requests that may wait for one server to begin its answer; further ones get 503.
const WAITING_MAX: usize = 1024;

#[derive(Default)]
pub struct Extensions {
    all: ArcSwap<Vec<Arc<Extension>>>,
    /// The last merged documents, and the kinds that they were made with.
    merged: Mutex<Option<(Arc<Served>, Arc<Merged>)>>,
}

/// One APIService, for as long as its spec stays the same.
pub struct Extension {
    pub name: String,
    pub spec: Value,
    /// What its condition says, which any front-end may have written.
    available: AtomicBool,
    pub waiting: Semaphore,
    pub client: OnceLock<Result<kuorum_outbound::Client, String>>,
    /// What its server has last said of itself.
    pub described: ArcSwap<Described>,
}

impl Extension {
    pub fn group_version(&self) -> (&str, &str) {
        let (version, group) = self.name.split_once('.').unwrap_or_default();
        (group, version)
    }

    /// A front-end that has lost its way to the server does not stop those that reach it.
    pub fn is_available(&self) -> bool {
        self.available.load(Ordering::Relaxed) || self.described.load().current
    }
}

impl Extensions {
    pub fn all(&self) -> Arc<Vec<Arc<Extension>>> {
        self.all.load_full()
    }

    /// The one that serves `/apis/<group>/<version>` and what is below it. The core group is never proxied.
    pub fn serving(&self, group: &str, version: &str) -> Option<Arc<Extension>> {
        if group.is_empty() {
            return None;
        }
        self.all.load().iter().find(|extension| extension.group_version() == (group, version)).cloned()
    }

    /// The documents of `served` with those of all extension servers; `None` where there is no such server.
    pub fn merged(&self, served: &Arc<Served>) -> Option<Arc<Merged>> {
        let parts: Vec<_> = self.all.load().iter().map(|extension| extension.described.load_full()).collect();
        let mut last = self.merged.lock();
        last.take_if(|(kinds, merged)| !Arc::ptr_eq(kinds, served) || !merged.is_made_of(&parts));
        (!parts.is_empty())
            .then(|| last.get_or_insert_with(|| (served.clone(), Arc::new(Merged::new(parts)))).1.clone())
    }

    fn read(&self, object: &Object) -> Option<Arc<Extension>> {
        let (name, object) = (object.name(), object.value());
        let spec = object.get("spec").filter(|spec| spec["service"].is_object())?;
        // Without this group nobody could take an APIService back.
        if spec["group"] == "apiregistration.k8s.io" {
            return None;
        }
        let known = self.all.load().iter().find(|known| known.name == name && known.spec == *spec).cloned();
        let extension = known.unwrap_or_else(|| {
            Arc::new(Extension {
                name: name.to_owned(),
                spec: spec.clone(),
                available: AtomicBool::new(false),
                waiting: Semaphore::new(WAITING_MAX),
                client: OnceLock::new(),
                described: ArcSwap::from_pointee(Described::unheard(spec)),
            })
        });
        let available = json::items(&object, "status.conditions")
            .iter()
            .any(|condition| condition["type"] == "Available" && condition["status"] == "True");
        extension.available.store(available, Ordering::Relaxed);
        Some(extension)
    }
}

impl Observer for Extensions {
    fn replaced(&self, objects: &[Arc<Object>]) {
        self.all.store(Arc::new(objects.iter().filter_map(|object| self.read(object)).collect()));
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let mut all = Vec::clone(&self.all.load());
        all.retain(|known| before.is_none_or(|before| before.name() != known.name));
        all.extend(after.and_then(|after| self.read(after)));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        self.all.store(Arc::new(all));
    }
}
