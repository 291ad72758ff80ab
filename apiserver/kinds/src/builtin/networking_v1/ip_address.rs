//! Validation and table printer for IPAddress.

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, NAME};
use crate::validators::invalid_each;
use crate::value::{get, text};

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(|address, _| validate(address)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    table: Some(TABLE),
    // An IPAddress is named by the address.
    validate_name: |name, _| kuorum_schema::names::validate_ip_canonical(name),
    ..Hooks::NONE
};

/// kube-apiserver also declares two columns but returns three cells. Clients ignore the third.
const TABLE: TablePrinter = TablePrinter::new(
    &[NAME, table::field("ParentRef", "string", "io.k8s.api.networking.v1.IPAddressSpec", "parentRef")],
    |address, now| vec![table::name(address), format_parent(address).into(), table::age(address, now)],
);

fn format_parent(address: &Value) -> String {
    let reference = get(address, "spec.parentRef");
    if !reference.is_object() {
        return "<none>".to_owned();
    }
    let mut rendered = text(reference, "resource").to_owned();
    for part in [text(reference, "group")].into_iter().filter(|p| !p.is_empty()) {
        rendered = format!("{rendered}.{part}");
    }
    for part in [text(reference, "namespace"), text(reference, "name")].into_iter().filter(|p| !p.is_empty()) {
        rendered = format!("{rendered}/{part}");
    }
    rendered
}

/// Upstream: `validateIPAddressParentReference`.
fn validate(address: &Value) -> Errors {
    let mut errors = Errors::new();
    let reference = get(address, "spec.parentRef");
    let path = Path::new("spec.parentRef");
    if !reference.is_object() {
        errors.push(FieldError::required(path, ""));
        return errors;
    }
    let group = text(reference, "group");
    if !group.is_empty() {
        invalid_each(path.child("group"), group, kuorum_schema::names::validate_dns1123_subdomain(group), &mut errors);
    }
    for key in ["resource", "name", "namespace"] {
        let part = text(reference, key);
        if part.is_empty() && key != "namespace" {
            errors.push(FieldError::required(path.child(key), ""));
        } else {
            invalid_each(path.child(key), part, kuorum_schema::names::validate_path_segment_name(part), &mut errors);
        }
    }
    errors
}

/// Upstream: `ValidateIPAddressUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    let reference = get(new, "spec.parentRef");
    if !crate::value::equal(reference, get(old, "spec.parentRef")) {
        let quoted = |key: &str| Value::from(text(reference, key));
        let rendered = format!(
            "{{\"Group\":{},\"Resource\":{},\"Namespace\":{},\"Name\":{}}}",
            quoted("group"),
            quoted("resource"),
            quoted("namespace"),
            quoted("name"),
        );
        errors.push(FieldError::invalid_rendered("spec.parentRef", &rendered, "field is immutable"));
    }
    errors
}
