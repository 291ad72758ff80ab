//! The last stage: hands a request to axum's router.

use axum::Router;
use http::Uri;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::query::encode_path;
use kuorum_apiserver_http::response::HandlerResponse;
use kuorum_apiserver_state::context::Request;
use tower::Service;

use super::{Stage, StageResult};

impl Stage<Request> for Router {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let mut routed = http::Request::new(payload.0);
        *routed.method_mut() = request.parts().method.clone();
        *routed.uri_mut() = routed_uri(&request.parts().uri, request.info());
        routed.extensions_mut().insert(request.clone());
        // A router is always ready.
        let Ok(response) = self.clone().call(routed).await;
        HandlerResponse::extract(response)
    }
}

/// Returns the URI for the router to match: the path that was authorized, however the client encoded it.
fn routed_uri(sent: &Uri, info: &RequestInfo<'_>) -> Uri {
    let ignores_slashes = ["/api", "/version", "/.well-known/", "/openid/", "/debug/api_"]
        .iter()
        .any(|root| info.path.starts_with(root));
    let path = if ignores_slashes {
        info.path.trim_end_matches('/')
    } else {
        info.path
    };
    if path == sent.path() {
        return sent.clone();
    }

    // A path that is too long once escaped matches no route.
    encode_path(path).parse().unwrap_or_else(|_| Uri::from_static("*"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_apiserver_http::request::head::RequestHead;

    #[test]
    fn the_router_sees_the_path_that_was_authorized() {
        for (sent, routed) in [
            ("/api/v1/pods", "/api/v1/pods"),
            ("/%61pi%2Fv1/", "/api/v1"),
            ("/healthz/", "/healthz/"),
            ("/metrics%3Fx", "/metrics%3Fx"),
            ("/%2561pi", "/%2561pi"),
        ] {
            let head = RequestHead::parse(http::Request::get(sent).body(()).unwrap().into_parts().0);
            assert_eq!(routed_uri(&head.parts().uri, head.info()).path(), routed, "{sent}");
        }
    }
}
