//! The create verb (POST). Upstream: `createHandler`.

use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::{WriteOperation, WriteOptions};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::{DUPLICATE_OWNERS, dedup_owner_references, ensure_namespace_matches};
use kuorum_apiserver_state::objects::managed_fields;
use kuorum_apiserver_state::objects::{CurrentObject, decode};
use kuorum_apiserver_state::response::api_response;

use crate::write::kept_status::{self, KeptStatus};
use crate::write::{Write, WriteIntent};

pub async fn create(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    decode::body_format(request)?;
    let body = request.base.read_body(payload).await?;
    let options = WriteOptions::parse(request.query, WriteOperation::Create)?;
    let manager = managed_fields::manager_name(request.headers, &options);
    let decode = |_: Option<&CurrentObject>| {
        let mut object = decode::object(request, &body, options.field_validation)?;
        ensure_namespace_matches(request, &mut object)?;
        dedup_owner_references(request, &mut object, DUPLICATE_OWNERS);
        Ok(object)
    };

    let kept_status = if request.query.flag(kept_status::PARAMETER) {
        Some(Box::pin(KeptStatus::authorize(request, &decode(None)?)).await?)
    } else {
        None
    };

    let write = Write {
        manager: Some(&manager),
        kept_status: kept_status.as_ref(),
        ..Write::new(request, admission, &options, WriteIntent::Create)
    };
    let written = write.run(&decode).await?;
    api_response::object(request, written.code, written.json)
}
