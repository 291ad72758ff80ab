//! Writes refusals in the client's format, and adds the warnings and headers that later stages have noted.

use std::sync::Arc;

use super::Stage;
use crate::answer::{respond, warnings};
use crate::body::Payload;
use crate::call::{Received, Response};
use crate::request::negotiate::Accept;

pub struct Refusals<N>(pub N);

impl<N: Stage<Arc<Received>>> Stage<Arc<Received>, Response> for Refusals<N> {
    async fn run(&self, request: &Arc<Received>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await.unwrap_or_else(|error| {
            let (headers, pretty) = (&request.parts().headers, request.query().get("pretty"));
            respond::refusal(&error, &Accept::for_errors(headers, pretty, request.app.features.cbor))
        });
        request.move_answer_headers(response.headers_mut());
        warnings::append(response.headers_mut(), &request.warnings.take());
        response
    }
}
