//! Defaulting, validation and table printer for IngressClass.

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::validators::{invalid_each, optional_one_of, validate_domain_prefixed_path};
use crate::value::{existing, get, set_default, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    validate_create: Some(|class, _| validate(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    update_passes: &[Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Controller", "string", "Controller that is responsible for handling this class"),
        table::column("Parameters", "string", "A reference to a resource with additional parameters"),
        AGE,
    ],
    |class, now| {
        vec![
            table::name(class),
            text(class, "spec.controller").into(),
            format_parameters(class).into(),
            table::age(class, now),
        ]
    },
);

fn format_parameters(class: &Value) -> String {
    let reference = get(class, "spec.parameters");
    match text(reference, "apiGroup") {
        _ if !reference.is_object() => "<none>".to_owned(),
        "" => format!("{}/{}", text(reference, "kind"), text(reference, "name")),
        group => format!("{}.{group}/{}", text(reference, "kind"), text(reference, "name")),
    }
}

/// Upstream: `SetDefaults_IngressClass`.
fn default(class: &mut Value) {
    if let Some(reference) = existing(class, "spec").and_then(|spec| existing(spec, "parameters")) {
        set_default(reference, "scope", "Cluster");
    }
}

/// Maximum length of the controller name.
const CONTROLLER_BYTES_MAX: usize = 250;

/// Upstream: `validateIngressClassSpec`.
fn validate(class: &Value) -> Errors {
    let mut errors = Errors::new();
    let path = Path::new("spec");
    let controller = text(class, "spec.controller");
    let field_path = path.child("controller");
    if controller.len() > CONTROLLER_BYTES_MAX {
        errors.push(FieldError::too_long(field_path, CONTROLLER_BYTES_MAX));
    }
    validate_domain_prefixed_path(field_path, controller, &mut errors);
    validate_parameters(get(class, "spec.parameters"), &path.child("parameters"), &mut errors);
    errors
}

/// Upstream: `validateIngressClassParametersReference`.
fn validate_parameters(reference: &Value, path: &Path, errors: &mut Errors) {
    if !reference.is_object() {
        return;
    }
    if let Some(group) = get(reference, "apiGroup").as_str() {
        invalid_each(path.child("apiGroup"), group, kuorum_schema::names::validate_dns1123_subdomain(group), errors);
    }
    for key in ["kind", "name"] {
        let value = text(reference, key);
        if value.is_empty() {
            errors.push(FieldError::required(path.child(key), ""));
        } else {
            invalid_each(path.child(key), value, kuorum_schema::names::validate_path_segment_name(value), errors);
        }
    }
    optional_one_of(reference, "scope", &["Cluster", "Namespace"], path, errors);
    let namespace = get(reference, "namespace");
    match text(reference, "scope") {
        "Namespace" if namespace.is_null() => {
            let detail = "`parameters.scope` is set to 'Namespace'";
            errors.push(FieldError::required(path.child("namespace"), detail));
        }
        "Namespace" => {
            let name = namespace.as_str().unwrap_or("");
            invalid_each(path.child("namespace"), name, kuorum_schema::names::validate_dns1123_label(name), errors);
        }
        "Cluster" if !namespace.is_null() => {
            let detail = "`parameters.scope` is set to 'Cluster'";
            errors.push(FieldError::forbidden(path.child("namespace"), detail));
        }
        _ => {}
    }
}

/// Upstream: `ValidateIngressClassUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    if text(new, "spec.controller") != text(old, "spec.controller") {
        errors.push(FieldError::invalid("spec.controller", get(new, "spec.controller"), "field is immutable"));
    }
    errors
}
