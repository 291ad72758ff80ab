//! CPU isolation stage: charges the CPU time of a request to its user, and moves a request with a large input off the
//! runtime's worker thread.

use http_body::Body as _;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_overload::cpu_isolation::{self, LARGE_INPUT_BYTES};
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;

use super::{Stage, StageResult};

/// A query beyond this size holds selectors with hundreds of terms.
const QUERY_BYTES_MAX: usize = 2 << 10;

pub struct CpuIsolation<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for CpuIsolation<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        // A probe must not queue behind other requests of the same user.
        let is_probe = health::is_probe(request.info().path);
        let _permit = if is_probe {
            None
        } else {
            request.app.executor.charge_to(request.owner()).await
        };
        if !is_probe && has_large_input(request, &payload) {
            cpu_isolation::offload().await;
        }

        self.0.run(request, payload).await
    }
}

/// A body of unknown length counts as large.
fn has_large_input(request: &Request, payload: &Payload) -> bool {
    let body_bytes = payload.0.size_hint().upper();
    body_bytes.is_none_or(|bytes| bytes > LARGE_INPUT_BYTES as u64)
        || request.parts().uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX)
        || written_object_bytes(request).is_some_and(|bytes| bytes > LARGE_INPUT_BYTES)
}

/// The size of the stored object that a request changes or deletes.
fn written_object_bytes(request: &Request) -> Option<usize> {
    let info = request.info();
    if info.is_read_only() || info.name().is_empty() {
        return None;
    }
    let resource = super::overload::work::resource(request)?;
    let namespace = if resource.spec().namespaced { info.namespace } else { "" };
    let object = resource.view().ok()?.peek(namespace, info.name())?;
    Some(object.json_len())
}
