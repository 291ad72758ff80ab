//! Authorizes a request and converts a denial into upstream's error response.

use std::time::Instant;

use kuorum_auth::authz::message::forbidden;

use crate::audit;
use crate::auth::User;
use crate::auth::authorizer::{Attributes, Authorization, Decision, Denial, Reason};
use crate::request::info::RequestInfo;
use crate::status::ApiError;

/// Authorizes a request. On success, returns the reason for the audit log.
pub async fn authorize_request(
    authorization: &Authorization,
    user: &User,
    info: &RequestInfo<'_>,
) -> Result<Reason, ApiError> {
    let attributes = info.attributes(user);
    let started = Instant::now();
    let decision = authorization.authorize(&attributes).await;
    authorization.metrics.record_decision(&decision, started.elapsed());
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
pub async fn authorize_verb(
    authorization: &Authorization,
    user: &User,
    info: &RequestInfo<'_>,
    verb: &str,
) -> Result<(), ApiError> {
    let attributes = Attributes { verb, ..info.attributes(user) };
    require_allowed(authorization, &attributes).await.map_err(|denial| denial_to_error(&attributes, &denial))
}

/// Like [`authorize_verb`], for checks made by a handler itself: the error contains only the authorizer's reason.
pub async fn authorize_in_handler(
    authorization: &Authorization,
    user: &User,
    info: &RequestInfo<'_>,
    verb: &str,
) -> Result<(), ApiError> {
    let result = require_allowed(authorization, &Attributes { verb, ..info.attributes(user) }).await;
    result.map_err(|denial| match denial.error {
        Some(error) => ApiError::plain_500(error.to_string()),
        None => ApiError::forbidden(info.group, info.resource, info.name(), denial.reason),
    })
}

async fn require_allowed(authorization: &Authorization, attributes: &Attributes<'_>) -> Result<(), Denial> {
    match authorization.authorize(attributes).await {
        Decision::Allow(_) => Ok(()),
        Decision::Deny(denial) | Decision::NoOpinion(denial) => Err(denial),
    }
}

/// Converts a denial to 403, or to 500 if an authorizer failed.
pub fn denial_to_error(attributes: &Attributes<'_>, denial: &Denial) -> ApiError {
    if let Some(error) = &denial.error {
        return ApiError::internal(error);
    }
    let message = forbidden(attributes, &denial.reason);
    let resource = if attributes.is_resource { attributes.resource } else { "" };
    let group = if attributes.is_resource { attributes.group } else { "" };
    ApiError::forbidden(group, resource, attributes.name, message)
}
