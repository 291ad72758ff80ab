//! Compression stage: compresses large responses with gzip.

use std::sync::Arc;

use kuorum_schema::features::Gate;

use super::Stage;
use crate::body::Payload;
use crate::context::{ReceivedRequest, Response};
use crate::response::compression::compress;

pub struct Compression<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for Compression<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await;
        if request.app.features().enabled(Gate::APIResponseCompression) {
            compress(&request.parts().headers, &mut response);
        }
        response
    }
}
