//! Encodes errors in the client's format, and adds the warnings and headers that later stages have collected.

use std::sync::Arc;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::body::delivery::SendLimits;
use kuorum_apiserver_http::redact::{status_without_values, without_foreign_text};
use kuorum_apiserver_http::request::negotiate::Accept;
use kuorum_apiserver_http::response::{Response, respond, warnings};
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_apiserver_state::loopback::Loopback;
use kuorum_diagnostics::foreign_text::Reader;
use kuorum_schema::features::Gate;
use tokio::time::Instant;

use super::{Stage, traces};

pub struct EncodeErrors<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>>> Stage<Arc<ReceivedRequest>, Response> for EncodeErrors<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await.unwrap_or_else(|mut error| {
            if let Some(cause) = error.cause() {
                let redacted = || status_without_values(&error, request.info(), Reader::Reports).message;
                request
                    .record
                    .fail(cause.clone(), error.explanation().map_or_else(redacted, str::to_owned));
            }

            // The built-in controllers copy their errors into the log, into problems and into the status of objects.
            if request.parts().extensions.get::<Loopback>().is_some() {
                error = without_foreign_text(&error, Reader::Reports).unwrap_or(error);
            }

            let headers = &request.parts().headers;
            let pretty = request.query().get("pretty");
            let offers_cbor = request.app.features().enabled(Gate::CBORServingAndStorage);
            let accept = Accept::for_errors(headers, pretty, offers_cbor);

            let mut response = respond::from_error(&error, &accept);
            if let Some(advice) = error.advice() {
                request.warnings.add(advice.0);
                response.extensions_mut().insert(advice);
            }
            if let Some(limits) = response.extensions_mut().get_mut::<SendLimits>() {
                limits.deadline = Some(Instant::now() + request.app.config.request_timeout);
            }
            response
        });

        request.move_response_headers(response.headers_mut());
        warnings::append(response.headers_mut(), &request.warnings.take());
        traces::end(request, response.status());
        response
    }
}
