//! Turns away paths that cannot be read, before anybody is asked about them.

use std::sync::Arc;

use http::StatusCode;

use super::Stage;
use crate::answer::respond;
use crate::body::Payload;
use crate::call::{Received, Response};

pub struct CheckPath<N>(pub N);

impl<N: Stage<Arc<Received>, Response>> Stage<Arc<Received>, Response> for CheckPath<N> {
    async fn run(&self, request: &Arc<Received>, payload: Payload) -> Response {
        if request.head.has_malformed_path() {
            return respond::text(StatusCode::BAD_REQUEST, "400 Bad Request\n");
        }
        if request.info().cut_off {
            return respond::cut_off(&request.parts().uri);
        }
        self.0.run(request, payload).await
    }
}
