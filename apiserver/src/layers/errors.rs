//! Encodes errors in the client's format, and adds the warnings and headers that later stages have collected.

use std::sync::Arc;

use kuorum_schema::features::Gate;

use super::{Stage, traces};
use crate::body::Payload;
use crate::context::{ReceivedRequest, Response};
use crate::request::negotiate::Accept;
use crate::response::{respond, warnings};

pub struct EncodeErrors<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>>> Stage<Arc<ReceivedRequest>, Response> for EncodeErrors<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await.unwrap_or_else(|error| {
            if let Some(advice) = error.advice() {
                request.warnings.add(advice);
            }
            let (headers, pretty) = (&request.parts().headers, request.query().get("pretty"));
            respond::from_error(
                &error,
                &Accept::for_errors(headers, pretty, request.app.features().enabled(Gate::CBORServingAndStorage)),
            )
        });
        request.move_response_headers(response.headers_mut());
        warnings::append(response.headers_mut(), &request.warnings.take());
        traces::end(request, response.status());
        response
    }
}
