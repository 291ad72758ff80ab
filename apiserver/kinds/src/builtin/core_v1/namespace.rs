//! Defaulting, validation and strategy hooks for Namespace: its name label, finalizer and phase.

use kuorum_schema::api::core_v1::{Namespace, NamespaceStatus};
use kuorum_schema::{Value, object};

use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::{Pass, STANDARD_FINALIZERS};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

/// The label that carries a namespace's own name, for selectors.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// The finalizer that blocks deletion until the namespace is empty.
const FINALIZER: &str = "kubernetes";

pub const HOOKS: Hooks<Namespace> = Hooks {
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

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "status.phase",
    value: |namespace| Namespace::of(namespace).status().phase().to_owned(),
}];

const TABLE: TablePrinter<Namespace> = TablePrinter::new(
    &[NAME, table::column("Status", "string", "The status of the namespace"), AGE],
    |namespace, now| vec![table::name(namespace), namespace.status().phase().into(), table::age(namespace, now)],
);

fn set_name_label(namespace: &mut Namespace) {
    let meta = namespace.metadata();
    if !meta.name().is_empty() && meta.labels().get(NAME_LABEL) != Some(meta.name()) {
        let name = Value::from(meta.name());
        namespace.metadata_mut().or_insert().labels_mut().insert(NAME_LABEL, name);
    }
}

/// Upstream: `SetDefaults_Namespace`, `SetDefaults_NamespaceStatus`.
fn default(namespace: &mut Namespace) {
    set_name_label(namespace);
    if namespace.status().phase().is_empty() {
        namespace.status_mut().or_insert().phase_mut().set("Active");
    }
}

fn prepare_create(namespace: &mut Namespace, _: &Context) {
    // A generated name was not yet known during defaulting. Upstream adds its label only after validation.
    if kuorum_schema::names::validate_label_value(namespace.metadata().name()).is_empty() {
        set_name_label(namespace);
    }

    namespace.status_mut().set(object!(NamespaceStatus { PHASE: "Active" }));
    if !namespace.spec().finalizers().contains(FINALIZER) {
        namespace.spec_mut().or_insert().finalizers_mut().push(FINALIZER);
    }
}

fn prepare_update(new: &mut Namespace, old: &Namespace, context: &Context) {
    match context.subresource {
        // Finalizers change through /finalize only.
        "" => new.spec_mut().or_insert().finalizers_mut().copy_from(old.spec()),
        "finalize" => new.status_mut().copy_from(old),
        _ => {}
    }
}

/// Upstream: `ValidateNamespaceStatusUpdate`, `ValidateNamespaceFinalizeUpdate`.
fn validate_update(new: &Namespace, _: &Namespace, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let phase = new.status().phase();
        let deleted = new.metadata().deletion_timestamp().is_some();
        let (wrong, detail) = if deleted {
            (phase != "Terminating", "may only be 'Terminating' if `deletionTimestamp` is not empty")
        } else {
            (phase != "Active", "may only be 'Active' if `deletionTimestamp` is empty")
        };
        if wrong {
            errors.push(FieldError::invalid_named("status.Phase", &phase.into(), detail));
        }
    }

    if context.subresource == "finalize" {
        for (i, finalizer) in new.spec().finalizers().iter().enumerate() {
            let list = Path::new("spec.finalizers");
            validate_finalizer_name(finalizer, list.index(i), &mut errors);
        }
    }
    errors
}

/// Upstream: `ValidateNamespace`.
fn validate_create(namespace: &Namespace) -> Errors {
    let mut errors = Errors::new();
    for finalizer in namespace.spec().finalizers() {
        validate_finalizer_name(finalizer, Path::new("spec.finalizers"), &mut errors);
    }
    errors
}

/// Upstream: `validateFinalizerName`.
fn validate_finalizer_name(name: &str, path: Path, errors: &mut Errors) {
    crate::validators::invalid_each(path, name, kuorum_schema::names::validate_qualified_name(name), errors);
    if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
        let detail = "name is neither a standard finalizer name nor is it fully qualified";
        errors.push(FieldError::invalid(path, &name.into(), detail));
    }
}
