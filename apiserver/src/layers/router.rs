//! The last stage: hands a request to axum's router.

use axum::Router;
use http::Uri;
use tower::Service;

use super::{Outcome, Stage};
use crate::answer::Answer;
use crate::body::Payload;
use crate::call::Request;
use crate::request::info::RequestInfo;
use crate::request::query::encode_path;

impl Stage<Request> for Router {
    async fn run(&self, request: &Request, payload: Payload) -> Outcome {
        let mut routed = http::Request::new(payload.0);
        *routed.method_mut() = request.parts().method.clone();
        *routed.uri_mut() = routed_uri(&request.parts().uri, request.info());
        routed.extensions_mut().insert(request.clone());
        // A router is always ready.
        let Ok(response) = self.clone().call(routed).await;
        Answer::recover(response)
    }
}

/// What the router matches: the path that was authorized, however the client has spelled it.
fn routed_uri(sent: &Uri, info: &RequestInfo<'_>) -> Uri {
    let ignores_slashes =
        ["/api", "/version", "/.well-known/", "/openid/", "/debug/api_"].iter().any(|root| info.path.starts_with(root));
    let path = if ignores_slashes { info.path.trim_end_matches('/') } else { info.path };
    if path == sent.path() {
        return sent.clone();
    }

    // A path that escaping makes too long leads nowhere.
    encode_path(path).parse().unwrap_or_else(|_| Uri::from_static("*"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::head::Head;

    #[test]
    fn the_router_sees_the_path_that_was_authorized() {
        for (sent, routed) in [
            ("/api/v1/pods", "/api/v1/pods"),
            ("/%61pi%2Fv1/", "/api/v1"),
            ("/healthz/", "/healthz/"),
            ("/metrics%3Fx", "/metrics%3Fx"),
            ("/%2561pi", "/%2561pi"),
        ] {
            let head = Head::read(http::Request::get(sent).body(()).unwrap().into_parts().0);
            assert_eq!(routed_uri(&head.parts().uri, head.info()).path(), routed, "{sent}");
        }
    }
}
