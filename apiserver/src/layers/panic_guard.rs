//! A panic while a request is worked on becomes a 500, and the process lives.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;

use super::Stage;
use crate::answer::respond;
use crate::body::Payload;
use crate::call::{Received, Response};
use crate::request::negotiate::Accept;
use crate::status::ApiError;
use crate::tasks::panic_text;

pub struct PanicGuard<N>(pub N);

impl<N: Stage<Arc<Received>, Response>> Stage<Arc<Received>, Response> for PanicGuard<N> {
    async fn run(&self, request: &Arc<Received>, payload: Payload) -> Response {
        guard(std::pin::pin!(self.0.run(request, payload))).await
    }
}

/// Runs `work`; a panic in it is logged and answered.
async fn guard(work: impl Future<Output = Response>) -> Response {
    // Nothing that a panic may leave half-done outlives the request: shared state is behind its own locks, and
    // parking_lot's do not poison.
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(response) => response,
        Err(panic) => {
            tracing::error!(panic = panic_text(&*panic), "request handler panicked; answering 500");
            metrics::counter!("apiserver_request_panics_total").increment(1);
            let error = ApiError::plain_500("This request caused apiserver to panic. Look in the logs for details.");
            respond::refusal(&error, &Accept::default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_a_500() {
        let response = guard(async { panic!("of this test") }).await;
        assert_eq!(response.status(), 500);
    }
}
