//! Hooks for ReplicationController, the predecessor of ReplicaSet, whose selector is a plain map.

use kuorum_schema::api::apps_v1::ReplicaSet;
use kuorum_schema::api::core_v1::{ReplicationController, ReplicationControllerSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::ToValue;

use crate::builtin::apps_v1::replica_set;
use crate::builtin::apps_v1::workload;
use crate::descriptor::{ResourceDescriptor, SelectableField};
use crate::field::{Errors, FieldError, name_is_long_name};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::validate::Options;
use crate::pod_template::{defaults, warnings};
use crate::table;
use crate::table::TablePrinter;
use crate::validators::non_negative;

pub const HOOKS: Hooks<ReplicationController> = Hooks {
    default: Some(default),
    prepare_create: Some(|new, context| replica_set::prepare_create(ReplicaSet::of_mut(new), context)),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    // The template is reported only on create, and by `update_warnings` afterwards.
    template_revision: Some(|_| 0),
    warnings: Some(update_warnings),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "status.replicas",
    value: |controller| ReplicationController::of(controller).status().replicas().to_string(),
}];

const SPEC: &str = "io.k8s.api.core.v1.ReplicationControllerSpec";
const STATUS: &str = "io.k8s.api.core.v1.ReplicationControllerStatus";

const TABLE: TablePrinter<ReplicationController> =
    TablePrinter::new(&replica_set::columns(SPEC, STATUS), |controller, now| {
        replica_set::cells(ReplicaSet::of(controller), now, table::labels(controller.spec().selector()))
    });

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::UNCHECKED_GENERATE_NAME) {
        descriptor.hooks.validate_name = name_is_long_name;
    }
    if !features.has(Change::SINGLE_UPDATE_VALIDATION) {
        descriptor.hooks.update_passes =
            &[Pass::MetadataCreate, Pass::ObjectUpdate, Pass::MetadataUpdate, Pass::ObjectUpdate];
    }
}

/// Upstream swaps two arguments, and so warns about the template that an update replaces.
fn update_warnings(new: &ReplicationController, old: Option<&ReplicationController>) -> Vec<String> {
    let replaced = old.filter(|old| old.metadata().generation() != new.metadata().generation());
    replaced.map_or_else(Vec::new, |old| warnings::for_template(old.spec().template(), &Path::new("spec.template")))
}

/// Upstream: `SetDefaults_ReplicationController`.
fn default(controller: &mut ReplicationController) {
    let labels = controller.spec().template().metadata().labels().to_value();
    let spec = controller.spec_mut().or_insert();
    spec.replicas_mut().set_default(1);
    if let Some(template) = spec.template_mut().existing() {
        defaults::default_template(template);
    }
    if labels.is_set() {
        spec.selector_mut().set_default(labels.clone());
        controller.metadata_mut().or_insert().labels_mut().set_default(labels);
    }
}

/// Upstream: `ValidateReplicationController`.
fn validate_create(controller: &ReplicationController, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(controller, &context.pod_options(None), &mut errors);
    errors
}

/// Upstream: `ValidateReplicationControllerUpdate`, `ValidateReplicationControllerStatusUpdate`.
fn validate_update(new: &ReplicationController, old: &ReplicationController, context: &Context) -> Errors {
    if context.subresource == "status" {
        return replica_set::validate_status(ReplicaSet::of(new).status());
    }
    let mut errors = Errors::new();
    validate_spec(new, &context.pod_options(Some(old.spec().template())), &mut errors);
    validate_non_convertible(new, old, &mut errors);
    errors
}

/// Annotations name the fields that were lost when the controller was converted from a ReplicaSet.
fn validate_non_convertible(new: &ReplicationController, old: &ReplicationController, errors: &mut Errors) {
    for (key, value) in old.metadata().annotations().iter() {
        let Some((_, field)) = key
            .strip_prefix("non-convertible.kubernetes.io")
            .and_then(|rest| rest.split_once('/'))
        else {
            continue;
        };

        if !field.contains("selector") {
            errors.push(FieldError::not_found_with_detail(field, &value.into(), "unknown non-convertible field"));
        } else if new.spec().selector() != old.spec().selector() && !errors.is_full() {
            errors.push(FieldError::invalid(
                "spec.selector",
                new.spec().selector().raw(),
                "cannot update non-convertible selector",
            ));
        }
    }
}

/// Upstream: `ValidateReplicationControllerSpec`.
fn validate_spec(controller: &ReplicationController, options: &Options, errors: &mut Errors) {
    let spec = controller.spec();
    non_negative(spec, ReplicationControllerSpec::MIN_READY_SECONDS, &Path::SPEC, errors);
    if spec.selector().is_empty() {
        errors.push(FieldError::required("spec.selector", ""));
    }

    non_negative(spec, ReplicationControllerSpec::REPLICAS, &Path::SPEC, errors);
    if !spec.template().is_object() {
        errors.push(FieldError::required("spec.template", ""));
        return;
    }

    let labels = spec.template().metadata().labels();
    let matched = spec.selector().iter().all(|(key, value)| labels.get(key) == Some(value));
    if !matched {
        errors.push(workload::unselected_template(spec.template()));
    }
    workload::validate_template(spec.template(), "ReplicationController", options, errors);
}
