//! Compression stage: large answers go out as gzip.

use std::sync::Arc;

use super::Stage;
use crate::answer::compression::compress;
use crate::body::Payload;
use crate::call::{Received, Response};

pub struct Compression<N>(pub N);

impl<N: Stage<Arc<Received>, Response>> Stage<Arc<Received>, Response> for Compression<N> {
    async fn run(&self, request: &Arc<Received>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await;
        compress(&request.parts().headers, &mut response);
        response
    }
}
