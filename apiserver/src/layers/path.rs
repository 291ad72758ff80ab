//! Rejects malformed paths before authentication and authorization.

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_state::context::ReceivedRequest;

use super::Stage;

pub struct CheckPath<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for CheckPath<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        if request.head.has_malformed_path() {
            return respond::text(StatusCode::BAD_REQUEST, "400 Bad Request\n");
        }
        if request.info().is_incomplete {
            return respond::incomplete_watch_path(&request.parts().uri);
        }
        self.0.run(request, payload).await
    }
}
