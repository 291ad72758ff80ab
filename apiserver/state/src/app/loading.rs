//! The order in which a front-end loads its caches, and its responses while it lacks one. Upstream: KEP-4568.
//!
//! A resource that does not fit into memory is *unloaded*, and its readers treat it like one that is still loading.

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_auth::authz::node::NODES;
use kuorum_cache::Resource;
use kuorum_schema::request::Undecided;
use tokio::time::{Duration, Instant};

use super::App;

const PODS: &str = "/registry/core/pods/";
/// The resources that hold most of a large cluster's data, in the order of loading. Heartbeats and leader election need
/// none of them, so all others are loaded and served first. Code that reads one must not take the error of
/// [`App::resource`] to mean that an object is absent.
pub(super) const DEFERRED: &[&str] = &[
    "/registry/core/configmaps/",
    "/registry/core/secrets/",
    PODS,
    "/registry/apps/replicasets/",
    "/registry/apps/controllerrevisions/",
    "/registry/batch/jobs/",
    "/registry/core/events/",
];
/// For this long after the start, requests wait for the deferred resources. A small cluster thus rejects none.
const STARTUP_GRACE: Duration = Duration::from_secs(1);
/// `Retry-After` grows exponentially at this rate per second. Upstream: `calculateRetryAfterForUnreadyCache`.
const RETRY_AFTER_GROWTH: f64 = 0.06;
const RETRY_AFTER_SECONDS_MAX: u32 = 30;
/// An unloaded resource is not loaded again any sooner.
const UNLOADED_RETRY_AFTER_SECONDS: u32 = 5;
const NOT_LOADED: &str = "the store's objects are not loaded yet";
/// These define the served APIs. Without them, an API would seem not to exist.
const API_DEFINITIONS: [&str; 2] =
    ["/registry/apiextensions.k8s.io/customresourcedefinitions/", "/registry/apiregistration.k8s.io/apiservices/"];

impl App {
    /// Whether all resources except the deferred ones are loaded, and the cluster's release is known.
    pub fn is_loaded(&self) -> bool {
        self.store.ready() && self.features.initialized()
    }

    /// Waits until [`App::is_loaded`].
    pub async fn wait_loaded(&self) {
        self.features.wait().await;
        self.store.wait_ready().await;
    }

    /// Whether all built-in resources are loaded, and no resource is unloaded.
    pub fn has_all_resources(&self) -> bool {
        self.store.ready() && self.store.next_deferred().is_none() && !self.store.has_unloaded()
    }

    /// Waits until the deferred resources are loaded, and no resource is unloaded.
    pub async fn wait_for_all_resources(&self) {
        self.wait_deferred().await;
        self.store.wait_for_residence(|| !self.store.has_unloaded()).await;
    }

    /// Waits until each deferred resource is loaded, or has turned out not to fit.
    async fn wait_deferred(&self) {
        while let Some(resource) = self.store.next_deferred() {
            resource.first_load().await;
        }
    }

    /// Waits for the deferred resources, if the front-end has only just started.
    pub(crate) async fn wait_deferred_briefly(&self) {
        let deadline = self.started + STARTUP_GRACE;
        if Instant::now() < deadline {
            let _ = Box::pin(tokio::time::timeout_at(deadline, self.wait_deferred())).await;
        }
    }

    /// Fails with 429 if `resource` looks empty, because it is deferred or unloaded.
    pub fn check_loaded(&self, resource: &Resource) -> Result<(), ApiError> {
        if resource.is_unloaded() || self.store.is_deferred(resource) {
            return Err(self.lacks(resource).into());
        }
        Ok(())
    }

    /// Fails with 429 while this front-end cannot tell which APIs exist.
    pub fn check_apis_known(&self) -> Result<(), ApiError> {
        Ok(self.check_none_unloaded(&API_DEFINITIONS)?)
    }

    /// Fails if a CRD or an APIService cannot be decrypted, so that its API would seem not to exist.
    pub fn check_apis_readable(&self) -> Result<(), Undecided> {
        let mut definitions = API_DEFINITIONS.iter().filter_map(|prefix| self.store.resource(prefix));
        definitions
            .try_for_each(|resource| resource.check_all_readable(""))
            .map_err(|error| Undecided::Unavailable(error.to_string()))
    }

    /// Fails if one of the resources with these key prefixes is unloaded, so that its objects would seem to be missing.
    pub fn check_none_unloaded(&self, prefixes: &[&str]) -> Result<(), Undecided> {
        if !self.store.has_unloaded() {
            return Ok(());
        }

        let mut resources = prefixes.iter().filter_map(|prefix| self.store.resource(prefix));
        match resources.find(Resource::is_unloaded) {
            Some(unloaded) => Err(self.lacks(&unloaded)),
            None => Ok(()),
        }
    }

    /// Whether the authorizers have all objects that could grant `user` a permission. Until then, a denial is
    /// unreliable.
    pub fn can_authorize(&self, user: &User) -> bool {
        let lacks_source = self.store.has_unloaded() && self.authorization.has_unloaded_source(user);
        self.is_loaded() && !self.lacks_node_graph(user) && !lacks_source
    }

    /// Whether `user` is a node, and the Pods that grant most of its permissions are still being loaded.
    pub fn lacks_node_graph(&self, user: &User) -> bool {
        user.is_in(NODES) && self.store.resource(PODS).is_some_and(|pods| pods.is_loading())
    }

    pub async fn wait_for_node_graph(&self) {
        if let Some(pods) = self.store.resource(PODS) {
            pods.first_load().await;
        }
    }

    /// Returns the error for a request that needs all objects of `resource`.
    pub(crate) fn lacks(&self, resource: &Resource) -> Undecided {
        if !resource.is_unloaded() {
            return self.not_loaded(Priority::System);
        }

        let prefix = &resource.spec().prefix;
        Undecided::Busy {
            reason: format!("storage is (re)initializing: {prefix} does not fit into this front-end's memory"),
            retry_after_seconds: UNLOADED_RETRY_AFTER_SECONDS,
        }
    }

    /// Returns the error for a request that needs objects which are not loaded. It is a 429, because client-go resumes
    /// a watch after that, and lists again after any other.
    pub fn not_loaded(&self, priority: Priority) -> Undecided {
        if self.features.initialized() && !self.store.ready() {
            // The front-end has left service, and its clients must list again anyway.
            return Undecided::Unavailable(NOT_LOADED.to_owned());
        }

        let backoff = match priority {
            Priority::Heartbeat | Priority::Critical => 1,
            _ if self.store.has_unloaded() => UNLOADED_RETRY_AFTER_SECONDS,
            _ => (RETRY_AFTER_GROWTH * self.started.elapsed().as_secs_f64()).exp() as u32,
        };
        let seconds = backoff.clamp(1, RETRY_AFTER_SECONDS_MAX);
        Undecided::Busy {
            reason: format!("storage is (re)initializing: {NOT_LOADED}"),
            retry_after_seconds: seconds,
        }
    }
}
