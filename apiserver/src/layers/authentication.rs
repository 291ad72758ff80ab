//! Authentication stage: determines the user and the deadline of a request, and ends its stream if the client
//! certificate is revoked.

use std::sync::Arc;

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::{ReceivedRequest, Request};
use kuorum_diagnostics::steps::Step;
use tokio::time::timeout_at;

use super::{Stage, StageResult, audit, deadline, overload, traces};

pub struct Authentication<N>(pub N);

impl<N: Stage<Request>> Stage<Arc<ReceivedRequest>> for Authentication<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> StageResult {
        // If the certificate is revoked already, only a token can authenticate the request.
        let is_revocable = request.info().is_long_running()
            && request.app.authenticator.is_revoked(&request.connection) == Some(false);

        match authenticate(request).await {
            Ok(request) => {
                let mut response = self.0.run(&request, payload).await?;
                if is_revocable {
                    let app = request.app.clone();
                    let connection = request.connection.clone();
                    response
                        .body_mut()
                        .end_after(async move { app.authenticator.revoked(&connection).await });
                }
                Ok(response)
            }
            Err(error) => {
                traces::start(request, None);
                Box::pin(overload::pace_rejection(request)).await;
                Box::pin(audit::record_early_rejection(request, &error)).await;
                Err(error)
            }
        }
    }
}

async fn authenticate(request: &Arc<ReceivedRequest>) -> Result<Request, ApiError> {
    let app = &request.app;
    let info = request.info();
    let deadline = deadline::deadline(info, request.query(), app.config.request_timeout)?;
    let step = Step::Authentication.begin();
    let caller = timeout_at(
        deadline,
        app.authenticator
            .authenticate(&request.connection, &request.credentials, info.path),
    );
    let caller = caller.await.map_err(|_| ApiError::deadline_exceeded())??;
    drop(step);

    request.record.user.get_or_init(|| caller.user.clone());
    traces::start(request, Some(&caller.user));
    if let Some(warning) = caller.warning {
        request.warnings.add(warning);
    }

    if app.auditor.get().is_some() {
        caller
            .annotations
            .iter()
            .for_each(|(key, value)| request.annotations.add(key.to_string(), value));
    }

    Ok(Request {
        received: request.clone(),
        user: caller.user.clone(),
        deadline,
        collection_worker: None,
    })
}
