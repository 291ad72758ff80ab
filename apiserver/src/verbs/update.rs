//! The update verb (PUT), for an object or a subresource that takes the same kind. Upstream: `UpdateResource`.

use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::{WriteOperation, WriteOptions};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::{
    DUPLICATE_OWNERS, check_name, dedup_owner_references, ensure_namespace_matches, uid_of,
};
use kuorum_apiserver_state::objects::{ObjectStorage, decode, managed_fields};
use kuorum_apiserver_state::response::api_response;
use kuorum_schema::Value;

use crate::write::{Write, WriteIntent};

pub async fn update(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let body = request.base.read_body(payload).await?;
    let options = WriteOptions::parse(request.query, WriteOperation::Update)?;
    let mut object = decode::replacement(request, &body, options.field_validation, &cached_object(request))?;
    managed_fields::preserve_reset_from_body(request.kind, &body, &mut object);
    ensure_namespace_matches(request, &mut object)?;
    check_name(request, &object)?;
    dedup_owner_references(request, &mut object, DUPLICATE_OWNERS);

    let uid = uid_of(&object).map(str::to_owned);
    let manager = managed_fields::manager_name(request.headers, &options);
    let intent = if request.kind.descriptor.create_on_update {
        WriteIntent::CreateOrUpdate
    } else {
        WriteIntent::Update
    };

    let write = Write {
        uid: uid.as_deref(),
        manager: Some(&manager),
        ..Write::new(request, admission, &options, intent)
    };
    let written = write.run(&|_| Ok(object.clone())).await?;
    api_response::object(request, written.code, written.json)
}

/// Returns the object that the request probably replaces, or `Null`. It only saves decoding, so it may be stale.
fn cached_object(request: &ResourceRequest<'_>) -> Value {
    if let Ok(objects) = ObjectStorage::new(request)
        && let Some(cached) = objects.cached(request.info.name())
        && objects.reads_as_stored(&cached)
        && let Ok(current) = objects.decode(cached)
    {
        return current.value;
    }
    Value::Null
}
