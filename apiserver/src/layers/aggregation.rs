//! Aggregation stage: a request for the group version of an extension server goes there, not to the router.

use super::{Outcome, Stage};
use crate::backends::extension::forward;
use crate::body::Payload;
use crate::call::Request;

pub struct Aggregation<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Aggregation<N> {
    async fn run(&self, request: &Request, payload: Payload) -> Outcome {
        match request.app.extensions.serving(request.info().path) {
            Some(extension) => Box::pin(forward(request, &extension, payload)).await,
            None => self.0.run(request, payload).await,
        }
    }
}
