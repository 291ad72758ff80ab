//! API Priority and Fairness, or the max-in-flight limits: a request waits for its seats, or gets 429.

pub(super) mod work;

use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use kuorum_apiserver_core::body::Payload;
use kuorum_apiserver_core::context::{Request, Response};
use kuorum_apiserver_core::overload::{Permit, SeatRequest};
use kuorum_apiserver_core::response::respond;
use kuorum_fairness::flow_metrics::FlowMetrics;

use super::{Stage, StageResult};

pub struct Overload<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Overload<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let (parts, info, deadline) = (request.parts(), request.info(), request.deadline);
        let work = |seats_max, metrics: &FlowMetrics| work::estimate(request, seats_max, metrics);
        let acquired = request
            .app
            .overload
            .acquire(&SeatRequest { parts, info, user: &request.user, deadline, work: &work })
            .await;
        if let Some(classified) = acquired.classification {
            classified.emit_headers(|name, value| request.add_response_header(name, value));
        }
        let mut permit = match acquired.result {
            Ok(permit) => permit,
            Err(overloaded) => {
                request.mark_terminated();
                return Ok(too_many_requests(overloaded.retry_after_seconds));
            }
        };
        let mut serving = std::pin::pin!(self.0.run(request, payload));
        let served = std::future::poll_fn(|cx| {
            let progress = serving.as_mut().poll(cx);
            if request.has_released_seats() {
                permit = Permit::NoSeats;
            }
            progress
        });
        let mut response = served.await?;
        permit.release_after(response.body_mut(), deadline);
        Ok(response)
    }
}

/// Builds a 429 in plain text, as kube-apiserver does.
fn too_many_requests(retry_after_seconds: u32) -> Response {
    let text = "Too many requests, please try again later.\n";
    let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, text);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(retry_after_seconds));
    response
}
