//! Compression stage: compresses large responses with gzip.

use std::sync::Arc;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_apiserver_state::response::compression::compress;
use kuorum_schema::features::Gate;

use super::Stage;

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
