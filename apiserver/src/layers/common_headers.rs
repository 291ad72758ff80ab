//! Sets `Audit-Id` and `Cache-Control` on responses, and drops the body for HEAD.

use std::sync::Arc;

use http::header::CACHE_CONTROL;
use http::{HeaderValue, Method};
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::request::audit_id::AUDIT_ID;
use kuorum_apiserver_http::response::{RejectedUpgrade, Response};
use kuorum_apiserver_state::context::ReceivedRequest;

use super::Stage;

const NO_CACHE: HeaderValue = HeaderValue::from_static("no-cache, private");

pub struct CommonHeaders<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for CommonHeaders<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await;
        let mut id = request.id.clone();
        // This keeps a value that never repeats out of HPACK's table.
        id.set_sensitive(true);
        response.headers_mut().insert(&AUDIT_ID, id);
        if !response.status().is_informational() && response.extensions().get::<RejectedUpgrade>().is_none() {
            response.headers_mut().entry(CACHE_CONTROL).or_insert(NO_CACHE);
        }

        if request.parts().method == Method::HEAD {
            *response.body_mut() = Body::empty();
        }
        response
    }
}
