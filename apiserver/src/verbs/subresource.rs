//! Subresources: status and named parts go through the object's own verbs, scale and actions have their own files.

use kuorum_kinds::row::{Subresource, SubresourceRole};
use kuorum_schema::Verb;

use super::{binding, eviction, patch, scale, token_request, update};
use crate::admission::Chain;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::status::ApiError;

/// Answers a request for a subresource that the kind has, in a verb that it has.
pub async fn handle(
    call: &Call<'_>,
    admission: &Chain,
    subresource: &Subresource,
    verb: Verb,
    payload: Payload,
) -> Result<Response, ApiError> {
    match (subresource.role, verb) {
        (SubresourceRole::Scale, _) => scale::handle(call, admission, verb, payload).await,
        (SubresourceRole::Status | SubresourceRole::Part, Verb::Get) => super::get::get(call).await,
        (SubresourceRole::Status | SubresourceRole::Part, Verb::Update) => {
            update::update(call, admission, payload).await
        }
        (SubresourceRole::Status | SubresourceRole::Part, Verb::Patch) => patch::patch(call, admission, payload).await,
        (SubresourceRole::Action, Verb::Create) => match subresource.name {
            "binding" => binding::bind(call, admission, payload).await,
            "eviction" => eviction::evict(call, admission, payload).await,
            "token" => token_request::create(call, admission, payload).await,
            _ => Err(ApiError::no_such_path()),
        },
        _ => Err(ApiError::method_not_allowed()),
    }
}
