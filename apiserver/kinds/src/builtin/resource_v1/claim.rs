//! ResourceClaim and ResourceClaimTemplate.

use serde_json::Value;

use super::{claim_status, validate};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::value::{equal, existing, flag, get, is_set, items, items_mut, set_default_int, set_default_text, text};

pub const CLAIM: Hooks = Hooks {
    default: Some(default_claim),
    namespace_label: Some(ADMIN_ACCESS),
    validate_first: Some(|new, old, context| match old {
        None => admin_access(get(new, "spec"), context),
        Some(old) => claim_status::admin_access(new, old, context),
    }),
    validate_create: Some(|claim, _| {
        let mut errors = Errors::new();
        validate::claim_spec(get(claim, "spec"), &Path::new("spec"), &mut errors);
        errors
    }),
    prepare_update: Some(prepare_update),
    validate_update: Some(claim_unchanged),
    table: Some(TABLE),
    update_passes: &[Pass::Create, Pass::Update],
    ..Hooks::NONE
};
pub const TEMPLATE: Hooks = Hooks {
    default: Some(default_template),
    namespace_label: Some(ADMIN_ACCESS),
    validate_first: Some(|new, old, context| match old {
        None => admin_access(get(new, "spec.spec"), context),
        // What a template asks for does not change.
        Some(_) => Errors::new(),
    }),
    validate_create: Some(|template, _| validate::template(template)),
    validate_update: Some(|new, old, _| template_unchanged(new, old)),
    table: Some(table::NAME_AND_AGE),
    update_passes: &[Pass::Create, Pass::Fields, Pass::Update],
    ..Hooks::NONE
};

/// Devices in use can be had too, for looking after them, where the namespace is for that.
const ADMIN_ACCESS: &str = "resource.kubernetes.io/admin-access";

fn admin_access(spec: &Value, context: &Context) -> Errors {
    let list = Path::new("spec.devices.requests");
    let asks = |request: &Value| flag(request, "exactly.adminAccess");
    let first = items(spec, "devices.requests").iter().position(asks);
    first.and_then(|i| refused_admin_access(&list.index(i), context)).into_iter().collect()
}

/// The complaint about an `adminAccess` in the field `path`, unless the namespace permits it.
pub fn refused_admin_access(path: &Path, context: &Context) -> Option<FieldError> {
    let detail =
        format!("admin access to devices requires the `{ADMIN_ACCESS}: true` label on the containing namespace");
    (!context.namespace_permits).then(|| FieldError::forbidden(path.child("adminAccess"), &detail))
}

const TABLE: TablePrinter = TablePrinter::new(
    &[NAME, table::own("State", "string", "A summary of the current state (allocated, pending, reserved, etc.)."), AGE],
    |claim, now| vec![table::name(claim), state(claim).into(), table::age(claim, now)],
);

fn state(claim: &Value) -> String {
    let deleted = is_set(claim, "metadata.deletionTimestamp");
    let mut states = Vec::new();
    if deleted {
        states.push("deleted");
    }
    if get(claim, "status.allocation").is_object() {
        states.push("allocated");
        if is_set(claim, "status.reservedFor") {
            states.push("reserved");
        }
    } else if !deleted {
        states.push("pending");
    }
    states.join(",")
}

fn default_claim(claim: &mut Value) {
    if let Some(spec) = existing(claim, "spec") {
        claim_spec(spec);
    }
}

fn default_template(template: &mut Value) {
    if let Some(spec) = existing(template, "spec").and_then(|spec| existing(spec, "spec")) {
        claim_spec(spec);
    }
}

fn claim_spec(spec: &mut Value) {
    let Some(devices) = existing(spec, "devices") else { return };
    for request in items_mut(devices, "requests") {
        if let Some(exactly) = existing(request, "exactly") {
            device_request(exactly);
        }
        for alternative in items_mut(request, "firstAvailable") {
            device_request(alternative);
        }
    }
}

fn device_request(request: &mut Value) {
    set_default_text(request, "allocationMode", "ExactCount");
    if text(request, "allocationMode") == "ExactCount" {
        set_default_int(request, "count", 1);
    }
    for toleration in items_mut(request, "tolerations") {
        set_default_text(toleration, "operator", "Equal");
    }
}

/// The template of claims is what it was when pods began to use it.
fn template_unchanged(new: &Value, old: &Value) -> Errors {
    spec_unchanged("ResourceClaimTemplateSpec", new, old)
}

fn claim_unchanged(new: &Value, old: &Value, context: &Context) -> Errors {
    if context.subresource == "status" {
        return claim_status::validate(new, old);
    }
    spec_unchanged("ResourceClaimSpec", new, old)
}

fn spec_unchanged(kind: &'static str, new: &Value, old: &Value) -> Errors {
    let spec = get(new, "spec");
    if equal(spec, get(old, "spec")) {
        return Errors::new();
    }
    FieldError::invalid_shown("spec", &crate::internal::show(kind, spec), "field is immutable").into()
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    if context.subresource == "status" {
        crate::metadata::keep_for_status(new, old);
        claim_status::forget_returned(new, old);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_asked_for_stays() {
        let claim = |requests: Value| json!({"spec": {"devices": {"requests": requests}}});
        let old = claim(json!([{"name": "r", "exactly": {"deviceClassName": "c", "count": 1}}]));
        assert_eq!(claim_unchanged(&old, &old, &Context::default()), Errors::new());
        let found = claim_unchanged(&claim(Value::Null), &old, &Context::default());
        assert_eq!(
            found.iter().map(FieldError::full).collect::<Vec<_>>(),
            [
                r#"spec: Invalid value: {"Devices":{"Requests":null,"Constraints":null,"Config":null}}: field is immutable"#
            ]
        );
        let other = claim(json!([{"name": "r", "exactly": {"deviceClassName": "d",
            "selectors": [{"cel": {"expression": "true"}}]}}]));
        let found = claim_unchanged(&other, &old, &Context::default());
        let want = concat!(
            r#"{"Name":"r","Exactly":{"DeviceClassName":"d","Selectors":[{"CEL":{"Expression":"true"}}],"#,
            r#""AllocationMode":"","Count":0,"AdminAccess":null,"Tolerations":null,"Capacity":null},"FirstAvailable":null}"#
        );
        assert!(found[0].message.contains(want), "{found:?}");
    }

    #[test]
    fn admin_access_is_for_some_namespaces() {
        let request = |admin: bool| json!({"name": "r", "exactly": {"deviceClassName": "c", "adminAccess": admin}});
        let requests = json!({"devices": {"requests": [request(false), request(true), request(true)]}});
        let given = |admin: &[bool]| {
            let results: Vec<Value> = admin.iter().map(|admin| json!({"adminAccess": admin})).collect();
            json!({"spec": requests, "status": {"allocation": {"devices": {"results": results}}}})
        };
        let (in_request, in_result) =
            (Some("spec.devices.requests[1].adminAccess"), Some("status.allocation.devices.results[0].adminAccess"));
        for (hooks, new, old, subresource, refused) in [
            (CLAIM, json!({"spec": requests}), None, "", in_request),
            (TEMPLATE, json!({"spec": {"spec": requests}}), None, "", in_request),
            (TEMPLATE, json!({"spec": {"spec": requests}}), Some(json!({})), "", None),
            (CLAIM, given(&[true]), Some(given(&[])), "", None),
            (CLAIM, given(&[true]), Some(given(&[])), "status", in_result),
            (CLAIM, given(&[true]), Some(given(&[false, true])), "status", None),
            (CLAIM, given(&[false]), Some(given(&[])), "status", None),
        ] {
            for permitted in [false, true] {
                let context = Context { subresource, namespace_permits: permitted, ..Context::default() };
                let found = hooks.validate_first.unwrap()(&new, old.as_ref(), &context);
                let fields: Vec<&str> = found.iter().map(|error| error.field.as_str()).collect();
                assert_eq!(fields, Vec::from_iter(refused.filter(|_| !permitted)), "{new} {old:?} {subresource}");
            }
        }
    }

    #[test]
    fn drivers_words_of_returned_devices_go_with_them() {
        let id = |name: &str| json!({"driver": "d.io", "pool": "p", "device": name});
        let claim = |given: &[&str], told: &[&str]| {
            let [given, told] = [given, told].map(|names| names.iter().map(|name| id(name)).collect::<Vec<_>>());
            json!({"status": {"allocation": {"devices": {"results": given}}, "devices": told}})
        };
        for (new, left) in [
            (claim(&["a", "b"], &["a", "b"]), json!([id("a"), id("b")])),
            (claim(&["a"], &["a", "b"]), json!([id("a")])),
            (claim(&[], &["a", "b"]), Value::Null),
            (claim(&[], &["c"]), json!([id("c")])),
        ] {
            let mut new = new;
            let context = Context { subresource: "status", ..Context::default() };
            prepare_update(&mut new, &claim(&["a", "b"], &[]), &context);
            assert_eq!(*get(&new, "status.devices"), left);
        }
    }
}
