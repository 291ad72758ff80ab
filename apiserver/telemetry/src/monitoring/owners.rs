//! Series whose labels name an API object, and which must go away with it.
//!
//! The exporter cannot remove single series. So those of each [`SeriesOwner`] are recognized by their labels, and kept
//! in an exporter of their own for as long as a [`SeriesGuard`] exists.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use kuorum_exporter::Exporter;
use metrics::Key;
use parking_lot::RwLock;

use super::new_exporter;

static OWNERS: RwLock<BTreeMap<SeriesOwner, OwnedSeries>> = RwLock::new(BTreeMap::new());

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeriesOwner {
    /// `<plural>.<group>`, which is the name of a custom resource's CRD.
    Resource(String),
    AdmissionWebhook(String),
    PolicyBinding {
        policy: String,
        binding: String,
    },
    ApiService(String),
    /// The server of outbound requests.
    Host(String),
}

/// Keeps an owner's series. To continue the counters after an update, take the new guard before dropping the old one.
#[must_use]
pub struct SeriesGuard(SeriesOwner);

#[derive(Default)]
struct OwnedSeries {
    guards: usize,
    /// Created with the first series, which most policy bindings never have.
    exporter: OnceLock<Arc<Exporter>>,
}

impl SeriesOwner {
    pub fn guard(self) -> SeriesGuard {
        OWNERS.write().entry(self.clone()).or_default().guards += 1;
        SeriesGuard(self)
    }

    pub(super) fn of(key: &Key) -> Option<Self> {
        let label = |name: &str| {
            key.labels()
                .find(|label| label.key() == name)
                .map(|label| label.value().to_owned())
        };
        let has_prefix = |prefix: &str| key.name().starts_with(prefix);

        if has_prefix("apiserver_admission_webhook_") || has_prefix("apiserver_admission_match_condition_") {
            label("name").map(Self::AdmissionWebhook)
        } else if has_prefix("aggregator_unavailable_apiservice") {
            label("name").map(Self::ApiService)
        } else if has_prefix("rest_client_") {
            label("host").map(Self::Host)
        } else if let Some(binding) = label("policy_binding") {
            Some(Self::PolicyBinding { policy: label("policy")?, binding })
        } else {
            label("crd_name")
                .or_else(|| Some([label("resource")?, label("group")?].join(".")))
                .map(Self::Resource)
        }
    }

    /// Returns `None` if the owner has no guard.
    pub(super) fn exporter(&self) -> Option<Arc<Exporter>> {
        OWNERS
            .read()
            .get(self)
            .map(|series| series.exporter.get_or_init(|| Arc::new(new_exporter())).clone())
    }
}

impl Drop for SeriesGuard {
    fn drop(&mut self) {
        let mut owners = OWNERS.write();
        let Some(series) = owners.get_mut(&self.0) else { return };
        series.guards -= 1;
        if series.guards == 0 {
            owners.remove(&self.0);
        }
    }
}

/// Returns the exporters of all owners that have series.
pub(super) fn exporters() -> Vec<Arc<Exporter>> {
    OWNERS
        .read()
        .values()
        .filter_map(|series| series.exporter.get().cloned())
        .collect()
}
