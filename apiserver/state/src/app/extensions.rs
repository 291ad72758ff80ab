//! Tracks the APIServices that are backed by extension API servers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kuorum_apiserver_telemetry::monitoring::{SeriesGuard, SeriesOwner};
use kuorum_cache::{Object, Observer};
use kuorum_discovery::merged::{ExtensionDocuments, MergedDocuments};
use kuorum_schema::Value;
use kuorum_schema::api::apiregistration_v1::APIService;
use kuorum_schema::request::Dependency;
use kuorum_schema::value::ToValue;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::ServedKinds;

/// Maximum number of requests waiting for response headers from one server. Further requests get 503.
const WAITING_MAX: usize = 1024;

#[derive(Default)]
pub struct Extensions {
    all: ArcSwap<Vec<Arc<Extension>>>,
    merged: Mutex<Option<Merged>>,
    changes: watch::Sender<()>,
}

/// The most recently merged documents, and the served kinds that they were built from.
struct Merged {
    kinds: Arc<ServedKinds>,
    documents: Arc<MergedDocuments>,
}

/// One APIService. It is replaced when its spec changes.
pub struct Extension {
    pub name: String,
    pub spec: Value,
    /// The `Available` condition, which any front-end may have written.
    available: AtomicBool,
    /// Why this front-end's last check of the server has failed.
    failure: Mutex<Option<String>>,
    pub waiting: Semaphore,
    pub client: OnceLock<Result<kuorum_outbound::Client, String>>,
    /// The documents last fetched from the server.
    pub documents: ArcSwap<ExtensionDocuments>,
    _series: SeriesGuard,
    /// Keeps the metric series of `client`.
    pub client_series: OnceLock<SeriesGuard>,
}

impl Extension {
    pub fn group_version(&self) -> (&str, &str) {
        let (version, group) = self.name.split_once('.').unwrap_or_default();
        (group, version)
    }

    pub fn group(&self) -> &str {
        let (group, _) = self.group_version();
        group
    }

    pub fn version(&self) -> &str {
        let (_, version) = self.group_version();
        version
    }

    pub fn dependency(&self) -> Dependency {
        Dependency::ApiService(self.name.clone())
    }

    pub fn record_check(&self, failure: Option<String>) {
        *self.failure.lock() = failure;
    }

    pub fn last_failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Whether the `Available` condition is true or this front-end reaches the server itself, so that one partitioned
    /// front-end cannot block the others.
    pub fn is_available(&self) -> bool {
        self.available.load(Ordering::Relaxed) || self.documents.load().current
    }
}

impl Extensions {
    pub fn all(&self) -> Arc<Vec<Arc<Extension>>> {
        self.all.load_full()
    }

    /// Returns a receiver that is notified when an APIService or the documents of its server change.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub fn set_documents(&self, extension: &Extension, documents: ExtensionDocuments) {
        extension.documents.store(Arc::new(documents));
        self.changes.send_replace(());
    }

    fn set_all(&self, all: Vec<Arc<Extension>>) {
        self.all.store(Arc::new(all));
        self.changes.send_replace(());
    }

    /// Returns the extension that serves `/apis/<group>/<version>`. The core group is never proxied.
    pub fn serving(&self, group: &str, version: &str) -> Option<Arc<Extension>> {
        if group.is_empty() {
            return None;
        }

        self.all
            .load()
            .iter()
            .find(|extension| extension.group_version() == (group, version))
            .cloned()
    }

    /// Merges the documents of `served` with those of all extension API servers. Returns `None` if there are no such
    /// servers.
    pub fn merged(&self, served: &Arc<ServedKinds>) -> Option<Arc<MergedDocuments>> {
        let parts: Vec<_> = self
            .all
            .load()
            .iter()
            .map(|extension| extension.documents.load_full())
            .collect();

        let mut last = self.merged.lock();
        last.take_if(|merged| !Arc::ptr_eq(&merged.kinds, served) || !merged.documents.is_built_from(&parts));
        if parts.is_empty() {
            return None;
        }

        let merged = last.get_or_insert_with(|| Merged {
            kinds: served.clone(),
            documents: Arc::new(MergedDocuments::new(parts)),
        });
        Some(merged.documents.clone())
    }

    fn parse_api_service(&self, object: &Object) -> Option<Arc<Extension>> {
        let name = object.name();
        let object = object.value();
        let spec = APIService::of(&object).spec();
        // Proxying this group would make it impossible to delete the APIService again.
        if !spec.service().is_object() || spec.group() == "apiregistration.k8s.io" {
            return None;
        }

        let existing = self
            .all
            .load()
            .iter()
            .find(|existing| existing.name == name && existing.spec == **spec)
            .cloned();

        let extension = existing.unwrap_or_else(|| {
            Arc::new(Extension {
                name: name.to_owned(),
                spec: spec.to_value(),
                available: AtomicBool::new(false),
                failure: Mutex::default(),
                waiting: Semaphore::new(WAITING_MAX),
                client: OnceLock::new(),
                documents: ArcSwap::from_pointee(ExtensionDocuments::empty(spec)),
                _series: SeriesOwner::ApiService(name.to_owned()).guard(),
                client_series: OnceLock::new(),
            })
        });

        let available = APIService::of(&object)
            .status()
            .conditions()
            .iter()
            .any(|condition| condition.r#type() == "Available" && condition.status() == "True");
        extension.available.store(available, Ordering::Relaxed);
        Some(extension)
    }
}

impl Observer for Extensions {
    fn replaced(&self, objects: &[Arc<Object>]) {
        self.set_all(objects.iter().filter_map(|object| self.parse_api_service(object)).collect());
    }

    /// Nothing is proxied any more. `App::check_apis_known` keeps those APIs from getting 404.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let mut all = Vec::clone(&self.all.load());
        all.retain(|existing| before.is_none_or(|before| before.name() != existing.name));
        all.extend(after.and_then(|after| self.parse_api_service(after)));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        self.set_all(all);
    }
}
