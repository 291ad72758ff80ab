//! Helpers for the action subresources: binding, eviction and token.

use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::{WriteOperation, WriteOptions};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::{DUPLICATE_OWNERS, dedup_owner_references, ensure_namespace_matches};
use kuorum_apiserver_state::objects::{decode, fence, managed_fields};
use kuorum_schema::{Value, gated};

/// Decodes the body of an action, which must be in the request's namespace.
pub async fn decode_body(
    request: &ResourceRequest<'_>,
    payload: Payload,
    (group, version, kind): (&str, &str, &str),
    set_defaults: fn(&mut Value),
) -> Result<(Value, WriteOptions), ApiError> {
    let format = decode::body_format(request)?;
    let body = request.base.read_body(payload).await?;
    let options = WriteOptions::parse(request.query, WriteOperation::Create)?;
    let schema = kuorum_schema::catalog()
        .kind(group, version, kind)
        .ok_or_else(|| ApiError::internal(format!("the catalog has no {kind}")))?;
    let expected = decode::ExpectedKind { group, version, kind, schema: &schema };

    let served = request.app.kinds.load();
    let mut object =
        decode::typed(&served.registry, &body, format, expected, options.field_validation, request.warnings)?;
    gated::drop_disabled(&mut object, &schema, &Value::Null, request.app.features());
    ensure_namespace_matches(request, &mut object)?;
    set_defaults(&mut object);
    dedup_owner_references(request, &mut object, DUPLICATE_OWNERS);
    managed_fields::record_action(
        request,
        &mut object,
        &schema,
        &managed_fields::manager_name(request.headers, &options),
    );

    // Actions are admitted outside a transaction that could compare the admission epoch, so they need a fence.
    fence(request.app, request.deadline).await?;
    Ok((object, options))
}
