//! Helpers for the action subresources: binding, eviction and token.

use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::value::name::CONDITIONS;
use kuorum_schema::{Value, gated};

use crate::body::Payload;
use crate::clock::now;
use crate::context::ResourceRequest;
use crate::objects::identity::ensure_namespace_matches;
use crate::objects::{decode, fence, managed_fields};
use crate::request::options::{WriteOperation, WriteOptions};
use crate::status::ApiError;

/// Decodes the body of an action, which must be in the request's namespace.
pub async fn decode_body(
    request: &ResourceRequest<'_>,
    payload: Payload,
    (group, version, kind): (&str, &str, &str),
    set_defaults: fn(&mut Value),
) -> Result<(Value, WriteOptions), ApiError> {
    let format = decode::body_format(request)?;
    let body = payload.read().await?;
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

/// Replaces or adds a condition. `lastTransitionTime` only changes if the condition's status does.
pub fn set_condition(status: &mut Value, mut condition: Value) {
    let mut conditions = status[CONDITIONS].as_array().cloned().unwrap_or_default();
    let new = Condition::of_mut(&mut condition);
    new.last_transition_time_mut().set(now());
    match conditions.iter_mut().find(|old| Condition::of(old).r#type() == new.r#type()) {
        Some(old) => {
            if Condition::of(old).status() == new.status() {
                new.last_transition_time_mut().copy_from(old);
            }
            *old = condition;
        }
        None => conditions.push(condition),
    }
    status[CONDITIONS] = conditions.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn condition_keeps_its_position_and_transition_time() {
        let time = "2024-05-01T10:00:00Z";
        let mut status = json!({"conditions": [
            {"type": "A", "status": "True", "reason": "Old", "lastTransitionTime": time}, {"type": "B", "status": "True"},
        ]});
        set_condition(&mut status, json!({"type": "A", "status": "True"}));
        assert_eq!(status["conditions"][0], json!({"type": "A", "status": "True", "lastTransitionTime": time}));
        set_condition(&mut status, json!({"type": "A", "status": "False"}));
        assert_ne!(status["conditions"][0]["lastTransitionTime"], time);
        set_condition(&mut status, json!({"type": "C", "status": "True"}));
        let types: Vec<&Value> =
            status["conditions"].as_array().map_or(&[][..], Vec::as_slice).iter().map(|c| &c["type"]).collect();
        assert_eq!(types, ["A", "B", "C"]);
    }
}
