//! Defaulting, validation and table printer for IngressClass.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::TypedLocalObjectReference;
use kuorum_schema::api::networking_v1::{IngressClass, IngressClassParametersReference, IngressClassSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::descriptor::ResourceDescriptor;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, plain_one_of, validate_domain_prefixed_path};

pub const HOOKS: Hooks<IngressClass> = Hooks {
    default: Some(default),
    validate_create: Some(|class, _| validate(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    update_passes: &[Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter<IngressClass> = TablePrinter::new(
    &[
        NAME,
        table::column("Controller", "string", "Controller that is responsible for handling this class"),
        table::column("Parameters", "string", "A reference to a resource with additional parameters"),
        AGE,
    ],
    |class, now| cells(class, false, now),
);

/// Marks the default class in tables, in the releases that do.
pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::DEFAULT_INGRESS_CLASS_MARK) {
        descriptor.hooks.table = Some(TablePrinter::new(TABLE.columns, |class, now| {
            let class = IngressClass::of(class);
            let annotation = class
                .metadata()
                .annotations()
                .get("ingressclass.kubernetes.io/is-default-class");
            cells(class, annotation == Some("true"), now)
        }));
    }
}

/// Upstream: `printIngressClass`.
fn cells(class: &IngressClass, is_default: bool, now: i64) -> Vec<Value> {
    vec![
        table::class_name(class, is_default),
        class.spec().controller().into(),
        format_parameters(class).into(),
        table::age(class, now),
    ]
}

fn format_parameters(class: &IngressClass) -> String {
    let reference = class.spec().parameters();
    match reference.api_group().unwrap_or_default() {
        _ if !reference.is_object() => "<none>".to_owned(),
        "" => format!("{}/{}", reference.kind(), reference.name()),
        group => format!("{}.{group}/{}", reference.kind(), reference.name()),
    }
}

/// Upstream: `SetDefaults_IngressClass`.
fn default(class: &mut IngressClass) {
    if let Some(reference) = class.spec_mut().existing().and_then(|spec| spec.parameters_mut().existing()) {
        reference.scope_mut().set_default("Cluster");
    }
}

/// Maximum length of the controller name.
const CONTROLLER_BYTES_MAX: usize = 250;

/// Upstream: `validateIngressClassSpec`.
fn validate(class: &IngressClass) -> Errors {
    let mut errors = Errors::new();
    let path = Path::SPEC;
    let controller = class.spec().controller();
    let field_path = path.child(IngressClassSpec::CONTROLLER);
    if controller.len() > CONTROLLER_BYTES_MAX {
        errors.push(FieldError::too_long(field_path, CONTROLLER_BYTES_MAX));
    }

    validate_domain_prefixed_path(field_path, controller, &mut errors);
    validate_parameters(class.spec().parameters(), &path.child(IngressClassSpec::PARAMETERS), &mut errors);
    errors
}

/// Upstream: `validateIngressClassParametersReference`.
fn validate_parameters(reference: &IngressClassParametersReference, path: &Path, errors: &mut Errors) {
    if !reference.is_object() {
        return;
    }

    super::ingress::validate_typed_reference(TypedLocalObjectReference::of(reference), path, errors);
    plain_one_of(reference, IngressClassParametersReference::SCOPE, &["Cluster", "Namespace"], path, errors);
    match (reference.scope(), reference.namespace()) {
        (Some("Namespace"), None) => {
            let detail = "`parameters.scope` is set to 'Namespace'";
            errors.push(FieldError::required(path.child(IngressClassParametersReference::NAMESPACE), detail));
        }
        (Some("Namespace"), Some(name)) => {
            invalid_each(
                path.child(IngressClassParametersReference::NAMESPACE),
                name,
                kuorum_schema::names::validate_dns1123_label(name),
                errors,
            );
        }
        (Some("Cluster"), Some(_)) => {
            let detail = "`parameters.scope` is set to 'Cluster'";
            errors.push(FieldError::forbidden(path.child(IngressClassParametersReference::NAMESPACE), detail));
        }
        _ => {}
    }
}

/// Upstream: `ValidateIngressClassUpdate`.
fn validate_update(new: &IngressClass, old: &IngressClass) -> Errors {
    let mut errors = Errors::new();
    if new.spec().controller() != old.spec().controller() {
        errors.push(FieldError::invalid("spec.controller", &new.spec().controller().into(), "field is immutable"));
    }
    errors
}
