//! Turns a panic or a reported [`bug`] in a request handler into a 500 response.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::negotiate::Accept;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_apiserver_state::tasks::panic_message;
use kuorum_schema::bug;
use kuorum_schema::request::Cause;

use super::Stage;

pub struct PanicGuard<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for PanicGuard<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        guard(std::pin::pin!(self.0.run(request, payload)))
            .await
            .unwrap_or_else(|error| {
                request.record.fail(Cause::Unforeseen, error.to_string());
                respond::from_error(&error, &Accept::default())
            })
    }
}

/// Runs `work`. A panic is logged and becomes a 500.
async fn guard(work: impl Future<Output = Response>) -> Result<Response, ApiError> {
    // Unwind safety: partial state does not outlive the request. Shared state has its own locks, and parking_lot's
    // locks are not poisoned.
    match AssertUnwindSafe(bug::detect_in(work)).catch_unwind().await {
        Ok(outcome) => outcome.map_err(ApiError::internal),
        Err(panic) => {
            tracing::error!(panic = panic_message(&*panic), "request handler panicked; responding with 500");
            metrics::counter!("apiserver_request_panics_total").increment(1);
            Err(ApiError::plain_500("This request caused apiserver to panic. Look in the logs for details."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_a_500() {
        let outcome = guard(async { panic!("deliberate test panic") }).await;
        assert!(outcome.is_err_and(|error| error.code() == 500));
    }

    #[tokio::test]
    async fn a_response_that_follows_a_bug_is_a_500() {
        let work = async {
            bug::simulate();
            Response::new(kuorum_apiserver_http::body::Body::full("{}"))
        };
        assert!(guard(work).await.is_err_and(|error| error.code() == 500));
    }
}
