//! Authorizes references to admission policy parameters. A policy can reveal its parameters in a message, so a user who
//! references them in a policy or binding must be allowed to read them.

use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::custom;
use kuorum_apiserver_state::objects::fence;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::admissionregistration_v1::{
    ParamKind, ValidatingAdmissionPolicyBindingSpec, ValidatingAdmissionPolicySpec,
};
use kuorum_schema::request::Attributes;
use kuorum_schema::value::name::{PARAM_KIND, PARAM_REF, POLICY_NAME, SPEC};
use kuorum_schema::{Value, Verb};

pub async fn check(request: &ResourceRequest<'_>, object: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let spec = &object[SPEC];
    let unchanged = old.is_some_and(|old| {
        [PARAM_KIND, PARAM_REF, POLICY_NAME]
            .iter()
            .all(|field| old[SPEC][field] == spec[field])
    });
    if unchanged || !request.info.subresource().is_empty() {
        return Ok(());
    }

    let user = &request.user.name;
    let error = if let Some(kind) = ValidatingAdmissionPolicySpec::of(spec).param_kind().present() {
        if may_read(request, Verb::Get, kind, "*", "*").await? {
            return Ok(());
        }

        let name = kind.kind();
        let version = kind.api_version();
        let detail = format!(
            "user {user} must have \"get\" permission on all objects of the referenced paramKind (kind={name}, apiVersion={version})"
        );
        FieldError::forbidden("spec.paramKind", &detail)
    } else if let Some(reference) = ValidatingAdmissionPolicyBindingSpec::of(spec).param_ref().present() {
        let kind = param_kind_of_policy(request, ValidatingAdmissionPolicyBindingSpec::of(spec).policy_name()).await?;
        let namespace = reference.namespace();
        let name = reference.name();
        // A selector reveals objects whose names the user does not know.
        let verb = if name.is_empty() { Verb::List } else { Verb::Get };
        if may_read(request, verb, ParamKind::of(&kind), namespace, name).await? {
            return Ok(());
        }

        let detail =
            format!("user {user} does not have {:?} permission on the object referenced by paramRef", verb.as_str());
        FieldError::forbidden("spec.paramRef", &detail)
    } else {
        return Ok(());
    };

    Err(ApiError::invalid(
        request.kind.descriptor.group,
        request.kind.descriptor.kind,
        object_meta(object).name(),
        &[error],
    ))
}

/// Returns the policy's `paramKind`, or null if the policy does not exist, since it could later name any kind.
async fn param_kind_of_policy(request: &ResourceRequest<'_>, name: &str) -> Result<Value, ApiError> {
    let descriptor = &request.kind.descriptor;
    let (_, policies) =
        request
            .app
            .resource_named(descriptor.group, "v1", &descriptor.plural.replace("policybindings", "policies"))?;
    fence(request.app, request.deadline).await?;
    Ok(policies
        .view()?
        .get("", name)
        .map(|policy| policy.value()[SPEC][PARAM_KIND].clone())
        .unwrap_or_default())
}

/// Checks read access. An unknown group, version or resource is checked as `*`.
async fn may_read(
    request: &ResourceRequest<'_>,
    verb: Verb,
    kind: &ParamKind,
    namespace: &str,
    name: &str,
) -> Result<bool, ApiError> {
    let (group, version) = kind[ParamKind::API_VERSION]
        .as_str()
        .and_then(group_version)
        .unwrap_or(("*", "*"));
    let found = custom::find_kind(request.base, group, version, kind.kind()).await?;
    let resource = found.map_or("*", |kind| kind.descriptor.plural);

    let attributes = Attributes {
        version,
        namespace,
        name,
        ..Attributes::for_resource(request.user, verb.as_str(), group, resource)
    };
    Ok(request.base.authorize(&attributes).await?.is_allowed())
}
