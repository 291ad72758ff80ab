//! The resources that are served but not stored.

pub mod component_status;
mod reviews;

use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::{WriteOperation, WriteOptions};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::decode;
use kuorum_apiserver_state::objects::identity::{DUPLICATE_OWNERS, dedup_owner_references};
use kuorum_apiserver_state::objects::managed_fields::{self, FieldManager};
use kuorum_kinds::descriptor::Backend;

use crate::subresources::binding;

/// Handles the POST of a Binding or a review.
pub async fn create(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    decode::body_format(request)?;
    let body = request.base.read_body(payload).await?;
    let options = WriteOptions::parse(request.query, WriteOperation::Create)?;
    let mut object = decode::object(request, &body, options.field_validation)?;
    if !matches!(request.kind.descriptor.backend, Backend::Binding) {
        reviews::clear_system_metadata(&mut object);
    }

    dedup_owner_references(request, &mut object, DUPLICATE_OWNERS);
    FieldManager::new(request, "").update(None, &mut object, &managed_fields::manager_name(request.headers, &options));
    match request.kind.descriptor.backend {
        Backend::Binding => binding::bind_object(request, admission, object).await,
        _ => reviews::create(request, admission, object, options.dry_run).await,
    }
}
