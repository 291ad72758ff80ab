//! Overload stage: a request waits for its seats, or gets 429.

pub(super) mod work;

use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use kuorum_fairness::figures::FlowFigures;

use super::{Outcome, Stage};
use crate::answer::respond;
use crate::body::Payload;
use crate::call::{Request, Response};
use crate::overload::Entering;

pub struct Overload<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Overload<N> {
    async fn run(&self, request: &Request, payload: Payload) -> Outcome {
        let (parts, info, deadline) = (request.parts(), request.info(), request.deadline);
        let work = |seats_max, figures: &FlowFigures| work::estimate(request, seats_max, figures);
        let entered =
            request.app.overload.enter(&Entering { parts, info, user: &request.user, deadline, work: &work }).await;
        if let Some(classified) = entered.classified {
            classified.tell(|name, value| request.answer_header(name, value));
        }
        let mut permit = match entered.outcome {
            Ok(permit) => permit,
            Err(busy) => {
                request.mark_terminated();
                return Ok(too_many_requests(busy.retry_after_seconds));
            }
        };
        let mut serving = std::pin::pin!(self.0.run(request, payload));
        let served = std::future::poll_fn(|cx| {
            let progress = serving.as_mut().poll(cx);
            if request.has_given_up_seats() {
                permit = crate::overload::Permit::Free;
            }
            progress
        });
        let mut response = served.await?;
        permit.answered(response.body_mut(), deadline);
        Ok(response)
    }
}

/// 429, in plain text as kube-apiserver's.
fn too_many_requests(retry_after_seconds: u32) -> Response {
    let text = "Too many requests, please try again later.\n";
    let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, text);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(retry_after_seconds));
    response
}
