//! TokenReview, which authenticates a bearer token.

use kuorum_apiserver_access::auth::setup::audiences;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_auth::authn::AuthnError;
use kuorum_schema::api::authentication_v1::{TokenReview, TokenReviewStatus};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, json};

use super::self_subject::user_info;

/// Returns the status: the token's user and the audiences that it is valid for. As in kube-apiserver, the fields that
/// the outcome does not set stay as they were sent.
pub async fn status(request: &ResourceRequest<'_>, review: &Value) -> Result<Value, ApiError> {
    let token = TokenReview::of(review).spec().token();
    if token.is_empty() {
        return Err(ApiError::bad_request("token is required for TokenReview in authentication"));
    }

    let mut requested: Vec<String> = TokenReview::of(review).spec().audiences().iter().map(str::to_owned).collect();
    if requested.is_empty() {
        requested = audiences(&request.app.config).to_vec();
    }

    let mut value = TokenReview::of(review)
        .status()
        .present()
        .map_or_else(|| json!({}), ToValue::to_value);
    let status = TokenReviewStatus::of_mut(&mut value);
    status.authenticated_mut().remove();

    // For a blank token, upstream reports the anonymous user as authenticated. Callers take that for a valid token.
    let Some(token) = as_bearer_token(token) else { return Ok(value) };
    let tokens = &request.app.authenticator.tokens;
    match tokens.review(token, &requested, &request.user.name).await {
        Ok(identity) => {
            status.authenticated_mut().set(true);
            status.user_mut().set(user_info(&identity.user));
            status.audiences_mut().set(identity.audiences);
        }
        Err(AuthnError::Invalid(_, message)) => status.error_mut().set(message),
        Err(AuthnError::Undecided(undecided)) => return Err(undecided.into()),
    }
    Ok(value)
}

/// kube-apiserver passes the token through an `Authorization` header, in which it ends at the first space.
fn as_bearer_token(token: &str) -> Option<&str> {
    token.trim_end().split(' ').next().filter(|token| !token.is_empty())
}
