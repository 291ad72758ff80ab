//! Impersonation stage: authorizes the impersonation headers and continues as the impersonated user.

use std::sync::Arc;

use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::permission::impersonation::{LastModes, impersonate};

use super::{Stage, StageResult};

pub struct Impersonation<N> {
    last_modes: LastModes,
    next: N,
}

impl<N> Impersonation<N> {
    pub fn new(next: N) -> Self {
        Impersonation { last_modes: LastModes::default(), next }
    }

    async fn impersonated_request(&self, request: &Request) -> Result<Option<Request>, ApiError> {
        let permitted = impersonate(request, &self.last_modes).await;
        let Some(impersonated) = permitted.inspect_err(|_| request.forbid_sniffing())? else {
            return Ok(None);
        };
        audit::record_impersonation(&impersonated.user, impersonated.constraint);
        let user = request.record.impersonated_user.get_or_init(|| Arc::new(impersonated.user));
        Ok(Some(Request { user: user.clone(), ..request.clone() }))
    }
}

impl<N: Stage<Request>> Stage<Request> for Impersonation<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let impersonated = if request.credentials.impersonation().is_none() {
            None
        } else {
            Box::pin(self.impersonated_request(request)).await?
        };
        self.next.run(impersonated.as_ref().unwrap_or(request), payload).await
    }
}
