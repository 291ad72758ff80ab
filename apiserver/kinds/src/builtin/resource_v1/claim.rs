//! Defaulting, strategy hooks and table printer for ResourceClaim and ResourceClaimTemplate.

use kuorum_schema::api::Struct;
use kuorum_schema::api::resource_v1::{
    DeviceConstraint, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec, ResourceClaimTemplate,
    ResourceClaimTemplateSpec,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};

use super::{claim_status, validate};
use crate::descriptor::ResourceDescriptor;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const CLAIM: Hooks<ResourceClaim> = Hooks {
    default: Some(default_claim),
    default_status: Some(default_status),
    namespace_label: Some(ADMIN_ACCESS),
    validate_first: Some(|new, old, context| match old {
        None => validate_admin_access(new.spec(), context),
        Some(old) => claim_status::validate_admin_access(new, old, context),
    }),
    validate_create: Some(|claim, context| {
        let mut errors = Errors::new();
        validate::validate_claim_spec(claim.spec(), context.features, &Path::SPEC, &mut errors);
        errors
    }),
    prepare_update: Some(|new, old, context| {
        prepare_update(new, old, context);
        drop_allocation_timestamp(new, old, context.features);
    }),
    validate_update: Some(validate_claim_update),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};
pub const TEMPLATE: Hooks<ResourceClaimTemplate> = Hooks {
    default: Some(default_template),
    namespace_label: Some(ADMIN_ACCESS),
    validate_first: Some(|new, old, context| match old {
        None => validate_admin_access(new.spec().spec(), context),
        // A template's spec is immutable.
        Some(_) => Errors::new(),
    }),
    validate_create: Some(|template, context| validate::validate_template(template, context.features)),
    validate_update: Some(validate_template_update),
    table: Some(table::name_and_age()),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.has(Change::CLAIM_FIELD_GATES) {
        descriptor.ungated_fields = &[ExactDeviceRequest::TOLERATIONS, DeviceConstraint::DISTINCT_ATTRIBUTE];
    }
    if features.has(Change::SINGLE_SLASH_IN_DEVICE_NAMES) {
        // A template's spec is immutable, and may predate the rule for the names of capacities.
        descriptor.hooks.revalidate = Some(|new, old, context| {
            let [mut errors, stored] = [new, old]
                .map(|template| validate::validate_template(ResourceClaimTemplate::of(template), context.features));
            errors.retain(|error| {
                !error.field.ends_with(".capacity.requests") || !stored.iter().any(|known| known == error)
            });
            errors
        });
    }
    if !features.has(Change::SINGLE_UPDATE_VALIDATION) {
        descriptor.hooks.update_passes =
            &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::ObjectCreate];
    }
}

fn drop_allocation_timestamp(new: &mut ResourceClaim, old: &ResourceClaim, features: Features) {
    if !features.has(Change::CLAIM_FIELD_GATES)
        && !features.enabled(Gate::DRADeviceBindingConditions)
        && old.status().allocation().allocation_timestamp().is_none()
        && let Some(allocation) = new
            .status_mut()
            .existing()
            .and_then(|status| status.allocation_mut().existing())
    {
        allocation.allocation_timestamp_mut().remove();
    }
}

/// The namespace label that permits admin access to devices that are already in use.
const ADMIN_ACCESS: &str = "resource.kubernetes.io/admin-access";

fn validate_admin_access(spec: &ResourceClaimSpec, context: &Context) -> Errors {
    let list = Path::new("spec.devices.requests");
    let wants_admin_access = |request: &DeviceRequest| request.exactly().admin_access().unwrap_or(false);
    let first = spec.devices().requests().iter().position(wants_admin_access);
    first
        .and_then(|i| admin_access_error(&list.index(i), context))
        .into_iter()
        .collect()
}

/// Returns an error for `adminAccess` under `path`, unless the namespace permits it.
pub fn admin_access_error(path: &Path, context: &Context) -> Option<FieldError> {
    let detail =
        format!("admin access to devices requires the `{ADMIN_ACCESS}: true` label on the containing namespace");
    (!context.namespace_permits).then(|| FieldError::forbidden(path.child("adminAccess"), &detail))
}

const TABLE: TablePrinter<ResourceClaim> = TablePrinter::new(
    &[
        NAME,
        table::column("State", "string", "A summary of the current state (allocated, pending, reserved, etc.)."),
        AGE,
    ],
    |claim, now| vec![table::name(claim), format_state(claim).into(), table::age(claim, now)],
);

fn format_state(claim: &ResourceClaim) -> String {
    let deleted = claim.metadata().deletion_timestamp().is_some();
    let mut states = Vec::new();
    if deleted {
        states.push("deleted");
    }

    if claim.status().allocation().is_object() {
        states.push("allocated");
        if !claim.status().reserved_for().is_empty() {
            states.push("reserved");
        }
    } else if !deleted {
        states.push("pending");
    }
    states.join(",")
}

fn default_claim(claim: &mut ResourceClaim) {
    if let Some(spec) = claim.spec_mut().existing() {
        default_claim_spec(spec);
    }
}

fn default_status(claim: &mut ResourceClaim) {
    let allocation = claim
        .status_mut()
        .existing()
        .and_then(|status| status.allocation_mut().existing());
    let Some(devices) = allocation.and_then(|allocation| allocation.devices_mut().existing()) else {
        return;
    };

    for toleration in devices
        .results_mut()
        .items()
        .flat_map(|result| result.tolerations_mut().items())
    {
        toleration.operator_mut().set_default("Equal");
    }
}

fn default_template(template: &mut ResourceClaimTemplate) {
    if let Some(spec) = template.spec_mut().existing().and_then(|spec| spec.spec_mut().existing()) {
        default_claim_spec(spec);
    }
}

fn default_claim_spec(spec: &mut ResourceClaimSpec) {
    let Some(devices) = spec.devices_mut().existing() else { return };
    for request in devices.requests_mut().items() {
        if let Some(exactly) = request.exactly_mut().existing() {
            default_device_request(exactly);
        }
        for alternative in request.first_available_mut().items() {
            default_device_request(ExactDeviceRequest::of_mut(alternative));
        }
    }
}

/// Upstream: `SetDefaults_ExactDeviceRequest`, `SetDefaults_DeviceSubRequest`.
fn default_device_request(request: &mut ExactDeviceRequest) {
    request.allocation_mode_mut().set_default("ExactCount");
    if request.allocation_mode() == "ExactCount" {
        request.count_mut().set_default(1);
    }
    for toleration in request.tolerations_mut().items() {
        toleration.operator_mut().set_default("Equal");
    }
}

/// The spec is immutable, because pods may already use it. Upstream: `ValidateResourceClaimTemplateUpdate`.
fn validate_template_update(new: &ResourceClaimTemplate, old: &ResourceClaimTemplate, context: &Context) -> Errors {
    validate_spec_unchanged(
        "ResourceClaimTemplateSpec",
        ResourceClaimTemplateSpec::of(new.as_sent(ResourceClaimTemplate::SPEC)),
        old.spec(),
        context,
    )
}

/// Upstream: `ValidateResourceClaimUpdate`.
fn validate_claim_update(new: &ResourceClaim, old: &ResourceClaim, context: &Context) -> Errors {
    if context.subresource == "status" {
        return claim_status::validate(new, old, context);
    }
    validate_spec_unchanged(
        "ResourceClaimSpec",
        ResourceClaimSpec::of(new.as_sent(ResourceClaim::SPEC)),
        old.spec(),
        context,
    )
}

fn validate_spec_unchanged<T: Struct>(kind: &'static str, spec: &T, old: &T, context: &Context) -> Errors {
    if equal(spec, old) {
        return Errors::new();
    }
    let rendered = crate::internal::render_struct_in(context.features.release(), kind, spec);
    FieldError::invalid_rendered("spec", &rendered, "field is immutable").into()
}

fn prepare_update(new: &mut ResourceClaim, old: &ResourceClaim, context: &Context) {
    if context.subresource == "status" {
        crate::metadata::reset_for_status(new, old);
        claim_status::drop_deallocated_devices(new, old);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hooks::untyped;
    use kuorum_schema::{Value, json};

    #[test]
    fn claim_spec_is_immutable() {
        let claim = |requests: Value| json!({"spec": {"devices": {"requests": requests}}});
        let old = claim(json!([{"name": "r", "exactly": {"deviceClassName": "c", "count": 1}}]));
        assert_eq!(
            validate_claim_update(ResourceClaim::of(&old), ResourceClaim::of(&old), &Context::default()),
            Errors::new()
        );

        let actual =
            validate_claim_update(ResourceClaim::of(&claim(Value::Null)), ResourceClaim::of(&old), &Context::default());
        assert_eq!(
            actual.iter().map(FieldError::full_message).collect::<Vec<_>>(),
            [
                r#"spec: Invalid value: {"Devices":{"Requests":null,"Constraints":null,"Config":null}}: field is immutable"#
            ]
        );

        let other = claim(json!([{"name": "r", "exactly": {"deviceClassName": "d",
            "selectors": [{"cel": {"expression": "true"}}]}}]));
        let actual = validate_claim_update(ResourceClaim::of(&other), ResourceClaim::of(&old), &Context::default());
        let expected = concat!(
            r#"{"Name":"r","Exactly":{"DeviceClassName":"d","Selectors":[{"CEL":{"Expression":"true"}}],"#,
            r#""AllocationMode":"","Count":0,"AdminAccess":null,"Tolerations":null,"Capacity":null},"FirstAvailable":null}"#
        );
        assert!(actual[0].message.contains(expected), "{actual:?}");
    }

    #[test]
    fn admin_access_requires_the_namespace_label() {
        let request = |admin: bool| json!({"name": "r", "exactly": {"deviceClassName": "c", "adminAccess": admin}});
        let requests = json!({"devices": {"requests": [request(false), request(true), request(true)]}});
        let given = |admin: &[bool]| {
            let results: Vec<Value> = admin.iter().map(|admin| json!({"adminAccess": admin})).collect();
            json!({"spec": requests, "status": {"allocation": {"devices": {"results": results}}}})
        };

        let in_request = Some("spec.devices.requests[1].adminAccess");
        let in_result = Some("status.allocation.devices.results[0].adminAccess");
        let claims = untyped!(CLAIM);
        let templates = untyped!(TEMPLATE);

        for (hooks, new, old, subresource, rejected) in [
            (claims, json!({"spec": requests}), None, "", in_request),
            (templates, json!({"spec": {"spec": requests}}), None, "", in_request),
            (templates, json!({"spec": {"spec": requests}}), Some(json!({})), "", None),
            (claims, given(&[true]), Some(given(&[])), "", None),
            (claims, given(&[true]), Some(given(&[])), "status", in_result),
            (claims, given(&[true]), Some(given(&[false, true])), "status", None),
            (claims, given(&[false]), Some(given(&[])), "status", None),
        ] {
            for permitted in [false, true] {
                let context = Context {
                    subresource,
                    namespace_permits: permitted,
                    ..Context::default()
                };
                let actual = hooks.validate_first.unwrap()(&new, old.as_ref(), &context);
                let fields: Vec<&str> = actual.iter().map(|error| error.field.as_str()).collect();
                let expected = if permitted { None } else { rejected };
                assert_eq!(fields, Vec::from_iter(expected), "{new} {old:?} {subresource}");
            }
        }
    }

    #[test]
    fn status_of_deallocated_devices_is_dropped() {
        let id = |name: &str| json!({"driver": "d.io", "pool": "p", "device": name});
        let claim = |given: &[&str], reported: &[&str]| {
            let [given, reported] =
                [given, reported].map(|names| names.iter().map(|name| id(name)).collect::<Vec<_>>());
            json!({"status": {"allocation": {"devices": {"results": given}}, "devices": reported}})
        };

        for (new, remaining) in [
            (claim(&["a", "b"], &["a", "b"]), json!([id("a"), id("b")])),
            (claim(&["a"], &["a", "b"]), json!([id("a")])),
            (claim(&[], &["a", "b"]), Value::Null),
            (claim(&[], &["c"]), json!([id("c")])),
        ] {
            let mut new = new;
            let context = Context { subresource: "status", ..Context::default() };
            prepare_update(ResourceClaim::of_mut(&mut new), ResourceClaim::of(&claim(&["a", "b"], &[])), &context);
            assert_eq!(new["status"]["devices"], remaining);
        }
    }
}
