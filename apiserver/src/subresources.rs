//! Dispatches subresource requests. Status and similar subresources use the normal verbs; scale and actions have their
//! own handlers.

mod action;
pub mod binding;
pub mod connect;
mod eviction;
mod scale;
mod token_request;

use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_kinds::descriptor::{Subresource, SubresourceRole};
use kuorum_schema::Verb;

use crate::verbs::{patch, update};

/// Handles a request whose subresource and verb the kind supports.
pub async fn handle(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    subresource: &Subresource,
    verb: Verb,
    payload: Payload,
) -> Result<Response, ApiError> {
    match (subresource.role, verb) {
        (SubresourceRole::Scale, _) => scale::handle(request, admission, verb, payload).await,
        (SubresourceRole::Status | SubresourceRole::PartialUpdate, Verb::Get) => crate::verbs::get::get(request).await,
        (SubresourceRole::Status | SubresourceRole::PartialUpdate, Verb::Update) => {
            update::update(request, admission, payload).await
        }
        (SubresourceRole::Status | SubresourceRole::PartialUpdate, Verb::Patch) => {
            patch::patch(request, admission, payload).await
        }
        (SubresourceRole::Action, Verb::Create) => match subresource.name {
            "binding" => binding::bind(request, admission, payload).await,
            "eviction" => eviction::evict(request, admission, payload).await,
            "token" => token_request::create(request, admission, payload).await,
            _ => Err(ApiError::no_such_path()),
        },
        _ => Err(ApiError::method_not_allowed()),
    }
}
