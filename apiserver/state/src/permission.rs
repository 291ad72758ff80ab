//! Authorizes a request and converts a denial into upstream's error response.

pub mod impersonation;

use std::time::Instant;

use kuorum_apiserver_access::auth::authorizer::{Attributes, Decision, Denial, Reason};
use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::status::ApiError;
use kuorum_auth::authz::message::forbidden;
use kuorum_schema::request::{Cause, Undecided};

use crate::context::{Request, ResourceRequest};

/// Authorizes a request. On success, returns the reason for the audit log.
pub async fn authorize_request(request: &Request) -> Result<Reason, ApiError> {
    let attributes = request.info().attributes(&request.user);
    let started = Instant::now();
    let decision = request.authorize(&attributes).await?;
    request.app.authorization.metrics.record_decision(&decision, started.elapsed());

    let denial = match decision {
        Decision::Allow(reason) => {
            audit::record_authorization("allow", &reason);
            return Ok(reason);
        }
        Decision::Deny(denial) | Decision::NoOpinion(denial) => denial,
    };
    if denial.error.is_none() {
        audit::record_authorization("forbid", &denial.reason);
    }
    Err(denial_to_error(&attributes, &denial))
}

/// Authorizes an additional verb on the request's resource.
pub async fn authorize_verb(request: &Request, verb: &str) -> Result<(), ApiError> {
    let attributes = Attributes { verb, ..request.info().attributes(&request.user) };
    denial(request, &attributes)
        .await?
        .map_or(Ok(()), |denial| Err(denial_to_error(&attributes, &denial)))
}

/// Like [`authorize_verb`], for checks made by a handler itself: the error contains only the authorizer's reason.
pub async fn authorize_in_handler(request: &Request, verb: &str) -> Result<(), ApiError> {
    let info = request.info();
    match denial(request, &Attributes { verb, ..info.attributes(&request.user) }).await? {
        None => Ok(()),
        Some(Denial { error: Some(error), failed_webhook, .. }) => {
            Err(ApiError::plain_500(error).caused_by(failed_webhook.map_or(Cause::Unforeseen, Cause::from)))
        }
        Some(denial) => Err(ApiError::forbidden(info.group, info.resource, info.name(), denial.reason)),
    }
}

impl ResourceRequest<'_> {
    /// Returns the authorizer's error or its reason, which may be empty, if `attributes` are not allowed.
    pub async fn denial(&self, attributes: &Attributes<'_>) -> Result<Option<String>, Undecided> {
        Ok(denial(self.base, attributes)
            .await?
            .map(|denial| denial.error.unwrap_or(denial.reason)))
    }
}

/// Returns why `attributes` are not allowed, or `None` if they are.
async fn denial(request: &Request, attributes: &Attributes<'_>) -> Result<Option<Denial>, Undecided> {
    Ok(match request.authorize(attributes).await? {
        Decision::Allow(_) => None,
        Decision::Deny(denial) | Decision::NoOpinion(denial) => Some(denial),
    })
}

/// Converts a denial to 403, or to 500 if an authorizer failed.
fn denial_to_error(attributes: &Attributes<'_>, denial: &Denial) -> ApiError {
    if let Some(error) = &denial.error {
        return ApiError::internal(error)
            .caused_by(denial.failed_webhook.clone().map_or(Cause::Unforeseen, Cause::from));
    }
    let message = forbidden(attributes, &denial.reason);
    let resource = if attributes.is_resource { attributes.resource } else { "" };
    let group = if attributes.is_resource { attributes.group } else { "" };
    ApiError::forbidden(group, resource, attributes.name, message)
}
