//! TokenReview, which authenticates a bearer token.

use kuorum_auth::authn::AuthnError;
use kuorum_schema::api::authentication_v1::TokenReview;
use kuorum_schema::{Value, json};

use super::self_subject::user_info;
use crate::auth::setup::audiences;
use crate::context::ResourceRequest;
use crate::status::ApiError;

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
        Ok(identity) => Ok(json!({
            "authenticated": true, "user": user_info(&identity.user), "audiences": identity.audiences,
        })),
        Err(AuthnError::Invalid(message)) => Ok(json!({"user": {}, "error": message})),
        Err(AuthnError::Unavailable(message)) => Err(ApiError::unavailable(message, 1)),
    }
}
