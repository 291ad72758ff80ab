//! Impersonation stage: goes on as the user that the caller may and wants to be.

use std::sync::Arc;

use super::{Outcome, Stage};
use crate::audit;
use crate::auth::impersonation::{LastModes, impersonate};
use crate::body::Payload;
use crate::call::Request;
use crate::status::ApiError;

pub struct Impersonation<N> {
    last_modes: LastModes,
    next: N,
}

impl<N> Impersonation<N> {
    pub fn new(next: N) -> Self {
        Impersonation { last_modes: LastModes::default(), next }
    }

    async fn as_wanted(&self, request: &Request) -> Result<Option<Request>, ApiError> {
        let wanted = request.credentials.impersonation();
        let permitted =
            impersonate(&request.app.authorization, &self.last_modes, &request.user, &wanted, request.info()).await;
        let Some(other) = permitted.inspect_err(|_| request.forbid_sniffing())? else { return Ok(None) };
        audit::impersonated(&other.user, other.constraint);
        Ok(Some(Request { user: Arc::new(other.user), ..request.clone() }))
    }
}

impl<N: Stage<Request>> Stage<Request> for Impersonation<N> {
    async fn run(&self, request: &Request, payload: Payload) -> Outcome {
        let other = if request.credentials.impersonation().is_none() {
            None
        } else {
            Box::pin(self.as_wanted(request)).await?
        };
        self.next.run(other.as_ref().unwrap_or(request), payload).await
    }
}
