//! Asks the authorizers about a request, and refuses in Kubernetes' words.

use std::time::Instant;

use kuorum_auth::authz::message::forbidden;

use crate::audit;
use crate::auth::User;
use crate::auth::authorizer::{Attributes, Authorization, Decision, Reason, Refusal};
use crate::request::info::RequestInfo;
use crate::status::ApiError;

/// Passes what is allowed, with the reason, which the audit log wants.
pub async fn check(authorization: &Authorization, user: &User, info: &RequestInfo<'_>) -> Result<Reason, ApiError> {
    let attributes = info.attributes(user);
    let started = Instant::now();
    let decision = authorization.authorize(&attributes).await;
    authorization.figures.decided(&decision, started.elapsed());
    let refusal = match decision {
        Decision::Allow(reason) => {
            audit::authorized("allow", &reason);
            return Ok(reason);
        }
        Decision::Deny(refusal) | Decision::NoOpinion(refusal) => refusal,
    };
    if refusal.error.is_none() {
        audit::authorized("forbid", &refusal.reason);
    }
    Err(refused(&attributes, &refusal))
}

/// Passes a request that also needs the right to another verb on what it names.
pub async fn check_verb(
    authorization: &Authorization,
    user: &User,
    info: &RequestInfo<'_>,
    verb: &str,
) -> Result<(), ApiError> {
    let attributes = Attributes { verb, ..info.attributes(user) };
    ask(authorization, &attributes).await.map_err(|refusal| refused(&attributes, &refusal))
}

/// As [`check_verb`], for what the route itself asks: the refusal has nothing but the authorizers' own words.
pub async fn check_also(
    authorization: &Authorization,
    user: &User,
    info: &RequestInfo<'_>,
    verb: &str,
) -> Result<(), ApiError> {
    let asked = ask(authorization, &Attributes { verb, ..info.attributes(user) }).await;
    asked.map_err(|refusal| match refusal.error {
        Some(error) => ApiError::plain_500(error.to_string()),
        None => ApiError::forbidden(info.group, info.resource, info.name(), refusal.reason),
    })
}

async fn ask(authorization: &Authorization, attributes: &Attributes<'_>) -> Result<(), Refusal> {
    match authorization.authorize(attributes).await {
        Decision::Allow(_) => Ok(()),
        Decision::Deny(refusal) | Decision::NoOpinion(refusal) => Err(refusal),
    }
}

/// The answer to what is not allowed: 403, or 500 where an authorizer could not decide.
pub fn refused(attributes: &Attributes<'_>, refusal: &Refusal) -> ApiError {
    if let Some(error) = &refusal.error {
        return ApiError::internal(error);
    }
    let why = forbidden(attributes, &refusal.reason);
    let resource = if attributes.is_resource { attributes.resource } else { "" };
    let group = if attributes.is_resource { attributes.group } else { "" };
    ApiError::forbidden(group, resource, attributes.name, why)
}
