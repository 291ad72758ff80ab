//! Validation and table printer for IPAddress.

use kuorum_schema::api::networking_v1::{IPAddress, ParentReference};

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, NAME, TablePrinter};
use crate::validators::invalid_each;

pub const HOOKS: Hooks<IPAddress> = Hooks {
    validate_create: Some(|address, _| validate(address)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    table: Some(TABLE),
    // An IPAddress is named by the address.
    validate_name: |name, _| kuorum_schema::names::validate_ip_canonical(name),
    generates_name_suffix: false,
    ..Hooks::NONE
};

/// kube-apiserver also declares two columns but returns three cells. Clients ignore the third.
const TABLE: TablePrinter<IPAddress> = TablePrinter::new(
    &[NAME, table::field("ParentRef", "string", "io.k8s.api.networking.v1.IPAddressSpec", "parentRef")],
    |address, now| vec![table::name(address), format_parent(address).into(), table::age(address, now)],
);

fn format_parent(address: &IPAddress) -> String {
    let reference = address.spec().parent_ref();
    if !reference.is_object() {
        return "<none>".to_owned();
    }

    let resource = match reference.group() {
        "" => reference.resource().to_lowercase(),
        group => format!("{}.{group}", reference.resource()).to_lowercase(),
    };
    match reference.namespace() {
        "" => format!("{resource}/{}", reference.name()),
        namespace => format!("{resource}/{namespace}/{}", reference.name()),
    }
}

/// Upstream: `validateIPAddressParentReference`.
fn validate(address: &IPAddress) -> Errors {
    let mut errors = Errors::new();
    let reference = address.spec().parent_ref();
    let path = Path::new("spec.parentRef");
    if !reference.is_object() {
        errors.push(FieldError::required(path, ""));
        return errors;
    }

    let group = reference.group();
    if !group.is_empty() {
        invalid_each(
            path.child(ParentReference::GROUP),
            group,
            kuorum_schema::names::validate_dns1123_subdomain(group),
            &mut errors,
        );
    }

    for (key, part) in
        [("resource", reference.resource()), ("name", reference.name()), ("namespace", reference.namespace())]
    {
        if part.is_empty() && key != "namespace" {
            errors.push(FieldError::required(path.child(key), ""));
        } else {
            invalid_each(path.child(key), part, kuorum_schema::names::validate_path_segment_name(part), &mut errors);
        }
    }
    errors
}

/// Upstream: `ValidateIPAddressUpdate`.
fn validate_update(new: &IPAddress, old: &IPAddress) -> Errors {
    let mut errors = Errors::new();
    let reference = new.spec().parent_ref();
    if !crate::equality::equal(new.spec(), old.spec()) {
        let rendered = crate::internal::render("ParentReference", reference);
        errors.push(FieldError::invalid_rendered("spec.parentRef", &rendered, "field is immutable"));
    }
    errors
}
