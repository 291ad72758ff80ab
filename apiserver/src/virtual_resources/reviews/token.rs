//! TokenReview, which authenticates a bearer token.

use kuorum_apiserver_core::auth::setup::audiences;
use kuorum_apiserver_core::context::ResourceRequest;
use kuorum_apiserver_core::status::ApiError;
use kuorum_auth::authn::AuthnError;
use kuorum_schema::api::authentication_v1::{TokenReview, TokenReviewStatus};
use kuorum_schema::{Value, object};

use super::self_subject::user_info;

/// Returns the status: the token's user and the audiences that it is valid for.
pub async fn status(request: &ResourceRequest<'_>, review: &Value) -> Result<Value, ApiError> {
    let token = TokenReview::of(review).spec().token();
    if token.is_empty() {
        return Err(ApiError::bad_request("token is required for TokenReview in authentication"));
    }
    let mut requested: Vec<String> = TokenReview::of(review).spec().audiences().iter().map(str::to_owned).collect();
    if requested.is_empty() {
        requested = audiences(&request.app.config).to_vec();
    }
    match request.app.authenticator.tokens.review(token, &requested).await {
        Ok(identity) => Ok(object!(TokenReviewStatus {
            AUTHENTICATED: true,
            USER: user_info(&identity.user),
            AUDIENCES: identity.audiences,
        })),
        Err(AuthnError::Invalid(message)) => Ok(object!(TokenReviewStatus { USER: {}, ERROR: message })),
        Err(AuthnError::Unavailable(message)) => Err(ApiError::unavailable(message, 1)),
    }
}
