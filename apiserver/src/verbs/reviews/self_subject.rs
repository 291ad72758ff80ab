//! SelfSubjectReview, which returns the caller's identity.

use kuorum_schema::api::authentication_v1::UserInfo;
use kuorum_schema::{Value, json};

use crate::auth::User;
use crate::context::ResourceRequest;

/// The status: the requesting user.
pub fn status(request: &ResourceRequest<'_>) -> Value {
    json!({"userInfo": user_info(request.user)})
}

/// Builds a `UserInfo`, omitting empty fields.
pub fn user_info(user: &User) -> Value {
    let mut value = json!({"username": user.name});
    let info = UserInfo::of_mut(&mut value);
    if !user.uid.is_empty() {
        info.uid_mut().set(user.uid.as_str());
    }
    if !user.groups.is_empty() {
        info.groups_mut().set(user.groups.as_slice());
    }
    if !user.extra.is_empty() {
        info.extra_mut().set(json!(user.extra));
    }
    value
}
