//! Authorization stage: responds with 403 unless an authorizer allows the request.

use std::sync::atomic::Ordering;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::permission;
use kuorum_diagnostics::steps::Step;
use kuorum_schema::Verb;

use super::{Stage, StageResult};

pub struct Authorization<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Authorization<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        if !is_early_probe(request) {
            let _step = Step::Authorization.begin();
            let span = request.span.child("Authorization");
            let permitted = permission::authorize_request(request).await;
            permitted.inspect_err(|_| {
                span.fail();
                request.forbid_sniffing();
            })?;
        }
        self.0.run(request, payload).await
    }
}

/// Whether this is a health probe before bootstrap has finished, or while RBAC objects may be missing. The default RBAC
/// policy allows the health endpoints to everyone, but probes must also pass while that policy cannot be read.
fn is_early_probe(request: &Request) -> bool {
    let app = &request.app;
    let info = request.info();
    if info.verb != Verb::Get || !health::PATHS.contains(&info.path) {
        return false;
    }
    !app.bootstrapped.load(Ordering::Acquire) || app.cache.is_closed() || app.authorization.has_unreadable_source("")
}
