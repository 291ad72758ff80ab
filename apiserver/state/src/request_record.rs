//! What the stages find out about a request, for its log line and its client's account.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_overload::fairness::Classification;
use kuorum_diagnostics::steps::Steps;
use kuorum_outbound::egress::TunnelFailures;
use kuorum_schema::request::Cause;
use parking_lot::Mutex;

#[derive(Default)]
pub struct RequestRecord {
    /// Unset if authentication has failed.
    pub user: OnceLock<Arc<User>>,
    pub impersonated_user: OnceLock<Arc<User>>,
    pub flow: OnceLock<Classification>,
    pub steps: Arc<Steps>,
    /// The duration of its polls.
    pub cpu_nanos: Sum,
    pub written_bytes: Sum,
    /// The size of the objects that it has tried to create, also in a store that is full.
    pub created_bytes: Sum,
    /// Those of the backend that it has last called, if the way to that is a tunnel.
    pub tunnel_failures: Mutex<Option<TunnelFailures>>,
    failure: OnceLock<(Cause, String)>,
}

impl RequestRecord {
    /// Records why the request fails. An `ApiError` knows that itself, so this is for responses that are built without
    /// one. The message must quote no object and no credential.
    pub fn fail(&self, cause: impl Into<Cause>, message: impl Into<String>) {
        self.failure.get_or_init(|| (cause.into(), message.into()));
    }

    pub fn failure(&self) -> Option<&(Cause, String)> {
        self.failure.get()
    }
}

#[derive(Default)]
pub struct Sum(AtomicU64);

impl Sum {
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
