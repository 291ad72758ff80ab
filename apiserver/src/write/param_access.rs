//! A policy can print its parameters in a message. So whoever names them, in a policy or a binding, must be allowed to read
//! them.

use kuorum_kinds::field::FieldError;
use kuorum_kinds::value as json;
use kuorum_request::Attributes;
use kuorum_schema::Verb;
use serde_json::Value;

use crate::call::Call;
use crate::objects::fence;
use crate::request::info::group_version;
use crate::status::ApiError;

pub async fn check(call: &Call<'_>, object: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let spec = &object["spec"];
    let unchanged =
        old.is_some_and(|old| ["paramKind", "paramRef", "policyName"].iter().all(|key| old["spec"][key] == spec[key]));
    if unchanged || !call.info.subresource().is_empty() {
        return Ok(());
    }
    let user = &call.user.name;
    let error = if let Some(kind) = spec.get("paramKind") {
        if may_get(call, kind, &Value::Null).await {
            return Ok(());
        }
        let (name, version) = (json::text(kind, "kind"), json::text(kind, "apiVersion"));
        let why = format!(
            "user {user} must have \"get\" permission on all objects of the referenced paramKind (kind={name}, apiVersion={version})"
        );
        FieldError::forbidden("spec.paramKind", &why)
    } else if let Some(reference) = spec.get("paramRef") {
        if may_get(call, &param_kind_of_policy(call, json::text(spec, "policyName")).await?, reference).await {
            return Ok(());
        }
        FieldError::forbidden(
            "spec.paramRef",
            &format!("user {user} does not have \"get\" permission on the object referenced by paramRef"),
        )
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(call.kind.row.group, call.kind.row.kind, json::text(object, "metadata.name"), &[error]))
}

/// Null where the policy is unknown: it could come to name any kind.
async fn param_kind_of_policy(call: &Call<'_>, name: &str) -> Result<Value, ApiError> {
    let row = &call.kind.row;
    let (_, policies) =
        call.app.resource_named(row.group, row.version, &row.plural.replace("policybindings", "policies"))?;
    fence(call.app, call.deadline).await?;
    Ok(policies.get("", name).map(|policy| policy.value()["spec"]["paramKind"].clone()).unwrap_or_default())
}

/// What is not known is asked for as `*`.
async fn may_get(call: &Call<'_>, kind: &Value, reference: &Value) -> bool {
    let (group, version) = kind["apiVersion"].as_str().and_then(group_version).unwrap_or(("*", "*"));
    let resource = call
        .app
        .kinds
        .load()
        .registry
        .kind(group, version, json::text(kind, "kind"))
        .map_or("*", |kind| kind.row.plural);
    let named = |key: &str| reference[key].as_str().filter(|text| !text.is_empty()).unwrap_or("*");
    let attributes = Attributes {
        version,
        namespace: named("namespace"),
        name: named("name"),
        ..Attributes::of_resource(call.user, Verb::Get.as_str(), group, resource)
    };
    call.app.authorization.authorize(&attributes).await.is_allowed()
}
