//! The order in which a front-end loads its caches, and its responses until it has. Upstream: KEP-4568.

use kuorum_auth::authz::node::NODES;
use kuorum_schema::request::Undecided;
use tokio::time::{Duration, Instant};

use super::App;
use crate::auth::User;
use crate::overload::priority::Priority;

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
const NOT_LOADED: &str = "the store's objects are not loaded yet";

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

    /// Waits until the deferred resources are loaded.
    pub async fn wait_deferred(&self) {
        while let Some(resource) = self.store.next_deferred() {
            resource.loaded().await;
        }
    }

    /// Waits for the deferred resources, if the front-end has only just started.
    pub(crate) async fn wait_deferred_briefly(&self) {
        let deadline = self.started + STARTUP_GRACE;
        if Instant::now() < deadline {
            let _ = Box::pin(tokio::time::timeout_at(deadline, self.wait_deferred())).await;
        }
    }

    /// Whether the authorizers have all objects that could grant `user` a permission. Until then, a denial is
    /// unreliable.
    pub fn can_authorize(&self, user: &User) -> bool {
        self.is_loaded() && !self.lacks_node_graph(user)
    }

    /// Whether `user` is a node, and the Pods that grant most of its permissions are not loaded yet.
    pub fn lacks_node_graph(&self, user: &User) -> bool {
        user.is_in(NODES) && self.store.resource(PODS).is_some_and(|pods| !pods.is_loaded())
    }

    pub async fn wait_for_node_graph(&self) {
        if let Some(pods) = self.store.resource(PODS) {
            pods.loaded().await;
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
            Priority::Critical => 1,
            _ => (RETRY_AFTER_GROWTH * self.started.elapsed().as_secs_f64()).exp() as u32,
        };
        let seconds = backoff.clamp(1, RETRY_AFTER_SECONDS_MAX);
        Undecided::Busy {
            reason: format!("storage is (re)initializing: {NOT_LOADED}"),
            retry_after_seconds: seconds,
        }
    }
}
