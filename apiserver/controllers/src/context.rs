//! What a controller of the leader is built from.

use std::sync::Arc;

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::{Client, Term, controller_user};
use kuorum_cache::Resource;

use crate::runtime::Runner;

/// The queues of one controller. It has none if the configuration leaves it nothing to do.
pub type Built = Result<Vec<Runner>, ApiError>;

pub struct Context {
    pub app: Arc<App>,
    pub term: Term,
    /// Whether `--controllers` selects the controller by its name, and not only with `*`.
    pub is_named: bool,
}

impl Context {
    /// Returns the cache of a resource that has the version `v1`.
    pub fn resource(&self, group: &str, plural: &str) -> Result<Resource, ApiError> {
        self.app.resource_named(group, "v1", plural).map(|(_, resource)| resource)
    }

    /// Returns a client for a service account in `kube-system`. Its writes fail once another front-end leads.
    pub fn client(&self, service_account: &str) -> Client {
        self.client_as(controller_user(service_account))
            .with_workers(upstream_workers(service_account))
    }

    pub fn client_as(&self, user: User) -> Client {
        Client::acting_as(self.app.clone(), user).in_term(self.term.clone())
    }
}

/// Returns how many requests kube-controller-manager's controller sends at a time by default.
fn upstream_workers(service_account: &str) -> usize {
    match service_account {
        // Upstream's pod collector has only the limit of 20 requests a second.
        "generic-garbage-collector" | "pod-garbage-collector" => 20,
        "namespace-controller" => 10,
        "clusterrole-aggregation-controller"
        | "resourcequota-controller"
        | "service-cidrs-controller"
        | "ttl-after-finished-controller"
        | "validatingadmissionpolicy-status-controller" => 5,
        // That includes the storage migrator, whose upstream counterpart rewrites a resource one object at a time.
        _ => 1,
    }
}
