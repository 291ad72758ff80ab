//! Read-only stage: rejects what a copy of a cluster does not serve.

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::Request;
use kuorum_schema::Verb;
use kuorum_schema::request::Cause;

use super::{Stage, StageResult};

pub struct ReadOnly<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for ReadOnly<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let info = request.info();
        if request.app.config.is_read_only() && !only_reads_data(info) {
            let reason = "this server is a read-only copy of a cluster, and has no connection to its nodes";
            return Err(ApiError::forbidden(info.group, info.resource, info.name(), reason)
                .caused_by(Cause::Ordinary("a read-only copy refuses writes")));
        }
        self.0.run(request, payload).await
    }
}

fn only_reads_data(info: &RequestInfo<'_>) -> bool {
    let is_review = matches!(info.group, "authentication.k8s.io" | "authorization.k8s.io")
        && info.version == "v1"
        && info.resource.ends_with("reviews");
    let connects = info.is_long_running() && info.verb != Verb::Watch;
    (info.is_read_only() || is_review) && !connects
}
