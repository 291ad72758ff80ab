//! Hooks for ReplicationController, the predecessor of ReplicaSet, whose selector is a plain map.

use kuorum_schema::api::apps_v1::ReplicaSet;
use kuorum_schema::api::core_v1::{ReplicationController, ReplicationControllerSpec};
use kuorum_schema::value::ToValue;

use crate::builtin::apps_v1::replica_set;
use crate::builtin::apps_v1::workload;
use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::pod_template::defaults;
use crate::pod_template::validate::Options;
use crate::table;
use crate::table::TablePrinter;
use crate::validators::{non_negative, render_labels};

pub const HOOKS: Hooks<ReplicationController> = Hooks {
    default: Some(default),
    prepare_create: Some(|new, context| replica_set::prepare_create(ReplicaSet::of_mut(new), context)),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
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
    validate_spec(controller, &Options::for_create(context.features), &mut errors);
    errors
}

/// Upstream: `ValidateReplicationControllerUpdate`, `ValidateReplicationControllerStatusUpdate`.
fn validate_update(new: &ReplicationController, old: &ReplicationController, context: &Context) -> Errors {
    if context.subresource == "status" {
        return replica_set::validate_status(ReplicaSet::of(new).status());
    }
    let mut errors = Errors::new();
    validate_spec(new, &Options::for_update(context.features, old.spec().template()), &mut errors);
    errors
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
    if !spec.selector().is_empty() && !matched {
        let detail = "`selector` does not match template `labels`";
        errors.push(FieldError::invalid_rendered(
            "spec.template.metadata.labels",
            &render_labels(labels.raw()),
            detail,
        ));
    }
    workload::validate_template(spec.template(), "ReplicationController", options, errors);
}
