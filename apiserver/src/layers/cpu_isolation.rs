//! CPU isolation stage: charges the CPU time of a request to its user, and tells the executor the size of its input.

use http_body::Body as _;
use kuorum_apiserver_core::app::health;
use kuorum_apiserver_core::body::Payload;
use kuorum_apiserver_core::context::Request;
use kuorum_apiserver_core::overload::cpu_isolation::LARGE_INPUT_BYTES;

use super::{Stage, StageResult};

/// A query beyond this size holds selectors with hundreds of terms.
const QUERY_BYTES_MAX: usize = 2 << 10;

pub struct CpuIsolation<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for CpuIsolation<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        // A probe must not queue behind other requests of the same user.
        let _permit = match health::is_probe(request.info().path) {
            true => None,
            false => {
                request
                    .app
                    .executor
                    .charge_to(request.owner(), input_bytes(request, &payload))
                    .await
            }
        };
        self.0.run(request, payload).await
    }
}

/// Returns the size of the body or of the stored object, whichever is larger, or `None` if the work cannot be estimated.
fn input_bytes(request: &Request, payload: &Payload) -> Option<usize> {
    if request.parts().uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX) {
        return None;
    }

    let body_bytes = usize::try_from(payload.0.size_hint().upper()?).ok()?;
    let bytes = body_bytes.max(written_object_bytes(request).unwrap_or(0));
    // The data of these kinds is opaque. In others, a large input may have schemas or expressions to compile.
    let is_opaque = || matches!((request.info().group, request.info().resource), ("", "secrets" | "configmaps"));
    (bytes <= LARGE_INPUT_BYTES || is_opaque()).then_some(bytes)
}

/// The size of the stored object that a request changes or deletes.
fn written_object_bytes(request: &Request) -> Option<usize> {
    let info = request.info();
    if info.is_read_only() || info.name().is_empty() {
        return None;
    }
    let resource = super::overload::work::resource(request)?;
    let namespace = if resource.spec().namespaced { info.namespace } else { "" };
    Some(resource.peek(namespace, info.name())?.json_len())
}
