//! Defaulting, validation and strategy hooks for Namespace: its name label, finalizer and phase.

use kuorum_schema::{Value, json};

use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::metadata::{Pass, STANDARD_FINALIZERS};
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::value::{child, copy_field, get, is_set, items, set, text};

/// The label that carries a namespace's own name, for selectors.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// The finalizer that blocks deletion until the namespace is empty.
const FINALIZER: &str = "kubernetes";

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_update: Some(validate_update),
    validate_create: Some(|namespace, _| validate_create(namespace)),
    table: Some(TABLE),
    validate_name: crate::field::name_is_dns_label,
    update_passes: &[Pass::MetadataCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] =
    &[SelectableField { name: "status.phase", value: |namespace| text(namespace, "status.phase").to_owned() }];

const TABLE: TablePrinter = TablePrinter::new(
    &[NAME, table::column("Status", "string", "The status of the namespace"), AGE],
    |namespace, now| vec![table::name(namespace), text(namespace, "status.phase").into(), table::age(namespace, now)],
);

fn set_name_label(namespace: &mut Value) {
    let name = text(namespace, "metadata.name").to_owned();
    if !name.is_empty()
        && let Some(meta) = child(namespace, "metadata")
        && let Some(labels) = child(meta, "labels")
        && labels.get(NAME_LABEL).and_then(Value::as_str) != Some(&name)
    {
        set(labels, NAME_LABEL, name);
    }
}

/// Upstream: `SetDefaults_Namespace`, `SetDefaults_NamespaceStatus`.
fn default(namespace: &mut Value) {
    set_name_label(namespace);
    if !is_set(namespace, "status.phase")
        && let Some(status) = child(namespace, "status")
    {
        set(status, "phase", "Active");
    }
}

fn prepare_create(namespace: &mut Value, _: &Context) {
    // A generated name was not yet known during defaulting.
    set_name_label(namespace);
    set(namespace, "status", json!({"phase": "Active"}));
    if let Some(spec) = child(namespace, "spec") {
        let mut finalizers = items(spec, "finalizers").to_vec();
        if !finalizers.iter().any(|f| f == FINALIZER) {
            finalizers.push(FINALIZER.into());
        }
        set(spec, "finalizers", finalizers);
    }
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    match context.subresource {
        "" => {
            // Finalizers change through /finalize only.
            if let Some(spec) = child(new, "spec") {
                copy_field(spec, get(old, "spec"), "finalizers");
            }
        }
        "finalize" => copy_field(new, old, "status"),
        _ => {}
    }
}

/// Upstream: `ValidateNamespaceStatusUpdate`, `ValidateNamespaceFinalizeUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let phase = text(new, "status.phase");
        let deleted = is_set(old, "metadata.deletionTimestamp");
        let (wrong, detail) = if deleted {
            (phase != "Terminating", "may only be 'Terminating' if `deletionTimestamp` is not empty")
        } else {
            (phase != "Active", "may only be 'Active' if `deletionTimestamp` is empty")
        };
        if wrong {
            errors.push(FieldError::invalid("status.Phase", &phase.into(), detail));
        }
    }
    if context.subresource == "finalize" {
        for (i, finalizer) in items(new, "spec.finalizers").iter().enumerate() {
            let list = Path::new("spec.finalizers");
            validate_finalizer_name(finalizer, list.index(i), &mut errors);
        }
    }
    errors
}

/// Upstream: `ValidateNamespace`.
fn validate_create(namespace: &Value) -> Errors {
    let mut errors = Errors::new();
    for finalizer in items(namespace, "spec.finalizers") {
        validate_finalizer_name(finalizer, Path::new("spec.finalizers"), &mut errors);
    }
    errors
}

/// Upstream: `validateFinalizerName`.
fn validate_finalizer_name(finalizer: &Value, path: Path, errors: &mut Errors) {
    let name = finalizer.as_str().unwrap_or("");
    crate::validators::invalid_each(path, name, kuorum_schema::names::validate_qualified_name(name), errors);
    if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
        let detail = "name is neither a standard finalizer name nor is it fully qualified";
        errors.push(FieldError::invalid(path, finalizer, detail));
    }
}
