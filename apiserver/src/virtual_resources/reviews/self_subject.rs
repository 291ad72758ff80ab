//! SelfSubjectReview, which returns the caller's identity.

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::api::authentication_v1::{SelfSubjectReviewStatus, UserInfo};
use kuorum_schema::{Value, json, object};

/// The status: the requesting user.
pub fn status(request: &ResourceRequest<'_>) -> Value {
    object!(SelfSubjectReviewStatus { USER_INFO: user_info(request.user) })
}

/// Builds a `UserInfo`, omitting empty fields.
pub fn user_info(user: &User) -> Value {
    let mut value = object!(UserInfo { USERNAME: user.name });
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
