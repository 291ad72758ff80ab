//! Closed stage: while its data does not fit into memory, a front-end serves only what a repair needs. To everyone else
//! it is like a server that is down, which every component survives. Half an API would be worse: a controller would keep
//! its Lease, and act on what its failed watches have last told it.

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use kuorum_apiserver_access::auth::MASTERS;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::loopback::Loopback;
use kuorum_schema::Verb;

use super::{Stage, StageResult};

const DIAGNOSTICS: [&str; 6] = ["/metrics", "/debug/", "/ui", "/statusz", "/flagz", "/version"];

pub struct Closed<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Closed<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let app = &request.app;
        let outcome = if !app.cache.is_closed() || is_served(request) {
            self.0.run(request, payload).await
        } else {
            request.mark_terminated();
            Err(app.not_loaded(request.priority()).into())
        };

        // The retry must reach the load balancer, which leads to another front-end.
        if outcome
            .as_ref()
            .is_err_and(|error| error.code() == StatusCode::TOO_MANY_REQUESTS)
            && app.cache.is_closed()
        {
            request.add_response_header(CONNECTION, HeaderValue::from_static("close"));
        }
        outcome
    }
}

fn is_served(request: &Request) -> bool {
    let info = request.info();
    health::is_probe(info.path)
        || DIAGNOSTICS.iter().any(|path| info.path.starts_with(path))
        || (request.user.is_in(MASTERS) && may_repair(info))
        // The front-end gives up its controllers' Lease and its endpoint through its own API.
        || request.parts().extensions.get::<Loopback>().is_some()
}

/// Updates remove finalizers and stop workloads. Any other that adds data gets 507, because memory is full.
fn may_repair(info: &RequestInfo<'_>) -> bool {
    match info.verb {
        Verb::Delete | Verb::DeleteCollection => true,
        // A controller can have an administrator's credentials, and must lose its Lease all the same.
        Verb::Update | Verb::Patch => {
            (info.group, info.resource) != ("coordination.k8s.io", "leases")
                && matches!(info.subresource(), "" | "scale" | "finalize")
        }
        _ => info.is_read_only(),
    }
}
