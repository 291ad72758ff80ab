//! Aggregation stage: proxies requests for the group versions of extension API servers.

use http::Method;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::target::Target;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::extension::forward;
use kuorum_apiserver_state::context::Request;

use super::{Stage, StageResult};

pub struct Aggregation<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Aggregation<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let info = request.info();
        let Some(extension) = request.app.extensions.serving(info.group, info.version) else {
            return self.0.run(request, payload).await;
        };
        check_unambiguous(request)?;
        Box::pin(forward(request, &extension, payload)).await
    }
}

/// Rejects paths that an extension API server might parse differently. The server parses the path again and may rely on
/// the authorization done here.
fn check_unambiguous(request: &Request) -> Result<(), ApiError> {
    let info = request.info();
    if matches!(info.target, Target::Malformed { .. }) || info.path.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(ApiError::no_such_path());
    }
    if info.legacy_watch && request.parts().method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }
    Ok(())
}
