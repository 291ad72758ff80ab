//! SelfSubjectReview, which returns the caller's identity.

use kuorum_kinds::value as json;
use kuorum_schema::{Value, json};

use crate::auth::User;
use crate::context::ResourceRequest;

/// The status: the requesting user.
pub fn status(request: &ResourceRequest<'_>) -> Value {
    json!({"userInfo": user_info(request.user)})
}

/// Builds a `UserInfo`, omitting empty fields.
pub fn user_info(user: &User) -> Value {
    let mut info = json!({"username": user.name});
    if !user.uid.is_empty() {
        json::set(&mut info, "uid", user.uid.as_str());
    }
    if !user.groups.is_empty() {
        json::set(&mut info, "groups", user.groups.as_slice());
    }
    if !user.extra.is_empty() {
        json::set(&mut info, "extra", json!(user.extra));
    }
    info
}
