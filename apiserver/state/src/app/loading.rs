//! The order in which a front-end loads its caches, and its responses while it lacks one. Upstream: KEP-4568.

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_auth::authz::node::NODES;
use kuorum_cache::{Namespaces, Resource};
use kuorum_schema::request::{Cause, Undecided};
use tokio::time::{Duration, Instant};

use super::App;

const PODS: &str = "/registry/core/pods/";
/// The resources that hold most of a large cluster's data, in the order of loading. Heartbeats and leader election need
/// none of them, so all others are loaded and served first.
pub(super) const DEFERRED: &[&str] = &[
    "/registry/core/configmaps/",
    "/registry/core/secrets/",
    PODS,
    "/registry/apps/replicasets/",
    "/registry/apps/controllerrevisions/",
    "/registry/batch/jobs/",
    "/registry/core/events/",
];
/// For this long after a load has begun, requests wait for the deferred resources. A small cluster thus rejects none.
const LOAD_GRACE: Duration = Duration::from_secs(1);
/// `Retry-After` grows exponentially at this rate per second. Upstream: `calculateRetryAfterForUnreadyCache`.
const RETRY_AFTER_GROWTH: f64 = 0.06;
const RETRY_AFTER_SECONDS_MAX: u32 = 30;
const CLOSED: &str = "this front-end is closed, because the data does not fit into its memory";
const NOT_LOADED: &str = "the store's objects are not loaded yet";
/// These define the served APIs. Without them, an API would seem not to exist.
const API_DEFINITIONS: [&str; 2] =
    ["/registry/apiextensions.k8s.io/customresourcedefinitions/", "/registry/apiregistration.k8s.io/apiservices/"];

impl App {
    /// Whether all resources except the deferred ones are loaded, and the cluster's release is known.
    pub fn is_loaded(&self) -> bool {
        self.cache.ready() && self.features.initialized()
    }

    /// Waits until [`App::is_loaded`].
    pub async fn wait_loaded(&self) {
        self.features.wait().await;
        self.cache.wait_ready().await;
    }

    /// Whether the front-end is open, and has all built-in resources and all that it has ever had.
    pub fn has_all_resources(&self) -> bool {
        self.cache.ready() && self.cache.next_deferred().is_none() && self.cache.is_intact()
    }

    /// Waits until [`App::has_all_resources`], on a front-end that [is loaded](App::is_loaded).
    pub async fn wait_for_all_resources(&self) {
        self.wait_deferred().await;
        self.cache.wait_for_residence(|| self.cache.is_intact()).await;
    }

    /// Waits until each deferred resource is loaded, or has turned out not to fit.
    async fn wait_deferred(&self) {
        while let Some(resource) = self.cache.next_deferred() {
            resource.load_attempted().await;
        }
    }

    /// Waits for the deferred resources, if their load has only just begun.
    pub(crate) async fn wait_deferred_briefly(&self) {
        let deadline = self.load_begun() + LOAD_GRACE;
        if Instant::now() < deadline {
            let _ = Box::pin(tokio::time::timeout_at(deadline, self.wait_deferred())).await;
        }
    }

    fn load_begun(&self) -> Instant {
        self.cache.last_unload().unwrap_or(self.started)
    }

    /// Fails with 429 if `resource` is deferred or unloaded. It is for watches and lists, whose clients are many, and
    /// must back off.
    pub fn check_loaded(&self, resource: &Resource) -> Result<(), ApiError> {
        if resource.is_unloaded() || self.cache.is_deferred(resource) {
            return Err(self.not_loaded(Priority::System).into());
        }
        Ok(())
    }

    /// Fails while this front-end cannot tell which APIs exist.
    pub fn check_apis_known(&self) -> Result<(), Undecided> {
        if self.cache.is_closed() && self.cache.too_large().iter().any(|prefix| API_DEFINITIONS.contains(&&**prefix)) {
            return Err(self.not_loaded(Priority::System));
        }
        Ok(())
    }

    /// Fails if a CRD or an APIService cannot be decrypted, so that its API would seem not to exist.
    pub fn check_apis_readable(&self) -> Result<(), Undecided> {
        let mut definitions = API_DEFINITIONS.iter().filter_map(|prefix| self.cache.resource(prefix));
        definitions
            .try_for_each(|resource| resource.check_all_readable(Namespaces::All))
            .map_err(|error| error.into_undecided())
    }

    /// Whether the authorizers have all objects that could grant `user` a permission. Until then, a denial is
    /// unreliable.
    pub fn can_authorize(&self, user: &User) -> bool {
        self.is_loaded() && !self.cache.is_closed() && !self.lacks_node_graph(user)
    }

    /// Whether `user` is a node, and the Pods that grant most of its permissions are still being loaded.
    pub fn lacks_node_graph(&self, user: &User) -> bool {
        user.is_in(NODES) && self.cache.resource(PODS).is_some_and(|pods| pods.is_loading())
    }

    pub async fn wait_for_node_graph(&self) {
        if let Some(pods) = self.cache.resource(PODS) {
            pods.load_attempted().await;
        }
    }

    /// Returns the error for a request that needs objects which are not loaded. It is a 429, because client-go resumes
    /// a watch after that, and lists again after any other.
    pub fn not_loaded(&self, priority: Priority) -> Undecided {
        if self.features.initialized() && !self.cache.ready() {
            // The front-end has left service, and its clients must list again anyway.
            return Undecided::Unavailable(Cause::Loading, NOT_LOADED.to_owned());
        }

        let is_closed = self.cache.is_closed();
        let backoff = match priority {
            Priority::Heartbeat | Priority::Critical => 1,
            _ => (RETRY_AFTER_GROWTH * self.load_begun().elapsed().as_secs_f64()).exp() as u32,
        };
        let seconds = backoff.clamp(1, RETRY_AFTER_SECONDS_MAX);
        Undecided::Busy {
            cause: Cause::Loading,
            reason: format!("storage is (re)initializing: {}", if is_closed { CLOSED } else { NOT_LOADED }),
            retry_after_seconds: seconds,
        }
    }
}
