//! Defaulting, validation, strategy hooks and table printer for Deployment.

use kuorum_schema::Value;

use super::workload::{self, SPEC_PATH};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::defaults;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME};
use crate::validators::{int_or_percent_value, non_negative, validate_int_or_percent, validate_max_100_percent};
use crate::value::{child, copy_field, deep_equal, equal, get, int, set_default, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_update: Some(|new, old, context: &Context| {
        // A status update cannot change a Deployment's labels.
        if context.subresource == "status"
            && let Some(meta) = child(new, "metadata")
        {
            copy_field(meta, get(old, "metadata"), "labels");
        }
    }),
    desired_state_changed: Some(desired_state_changed),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(workload::zero_replicas),
    table: Some(TABLE),
    pod_template: Some("spec.template"),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

const STATUS: &str = "io.k8s.api.apps.v1.DeploymentStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Ready", "string", "Number of the pod with ready state"),
        table::field("Up-to-date", "string", STATUS, "updatedReplicas"),
        table::field("Available", "string", STATUS, "availableReplicas"),
        AGE,
        CONTAINERS,
        IMAGES,
        table::field("Selector", "string", "io.k8s.api.apps.v1.DeploymentSpec", "selector").wide(),
    ],
    |deployment, now| {
        let [names, images] = table::containers(deployment, "spec.template.spec");
        let ready = int(deployment, "status.readyReplicas").unwrap_or(0);
        let desired = int(deployment, "spec.replicas").unwrap_or(0);
        vec![
            table::name(deployment),
            format!("{ready}/{desired}").into(),
            table::count(deployment, "status.updatedReplicas"),
            table::count(deployment, "status.availableReplicas"),
            table::age(deployment, now),
            names,
            images,
            table::label_selector(deployment, "spec.selector").into(),
        ]
    },
);

/// Upstream: `SetDefaults_Deployment`.
fn default(deployment: &mut Value) {
    let Some(spec) = child(deployment, "spec") else { return };
    set_default(spec, "replicas", 1);
    if let Some(strategy) = child(spec, "strategy") {
        set_default_text(strategy, "type", "RollingUpdate");
        if text(strategy, "type") == "RollingUpdate"
            && let Some(rolling) = child(strategy, "rollingUpdate")
        {
            set_default(rolling, "maxUnavailable", "25%");
            set_default(rolling, "maxSurge", "25%");
        }
    }
    set_default(spec, "revisionHistoryLimit", 10);
    set_default(spec, "progressDeadlineSeconds", 600);
    defaults::default_workload_template(spec);
}

/// Annotation changes also bump the generation, because the controller copies annotations to ReplicaSets.
fn desired_state_changed(new: &Value, old: &Value) -> bool {
    !deep_equal(get(new, "spec"), get(old, "spec"))
        || !equal(get(new, "metadata.annotations"), get(old, "metadata.annotations"))
}

/// Upstream: `ValidateDeployment`.
fn validate_create(deployment: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(deployment, &mut errors);
    errors
}

/// Upstream: `ValidateDeploymentUpdate`, `ValidateDeploymentStatusUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            "observedGeneration",
            "replicas",
            "updatedReplicas",
            "readyReplicas",
            "availableReplicas",
            "unavailableReplicas",
            "terminatingReplicas",
            "collisionCount",
        ];
        let capped = ["updatedReplicas", "readyReplicas", "availableReplicas"];
        workload::validate_status_counters(new, &counters, &capped, &mut errors);
        workload::validate_available_replicas(new, "cannot be greater than readyReplicas", &mut errors);
        workload::validate_collision_count(new, old, &mut errors);
        return errors;
    }
    validate_spec(new, &mut errors);
    workload::validate_selector_unchanged(new, old, &mut errors);
    errors
}

/// Upstream: `ValidateDeploymentSpec`.
fn validate_spec(deployment: &Value, errors: &mut Errors) {
    let spec = get(deployment, "spec");
    non_negative(spec, "replicas", &SPEC_PATH, errors);
    workload::validate_selector(deployment, "deployment", true, errors);
    if !workload::report_invalid_selector(deployment, "invalid label selector", errors) {
        workload::validate_template_labels(deployment, errors);
        workload::validate_template(deployment, "ReplicaSet", errors);
    }
    validate_strategy(get(spec, "strategy"), errors);
    for key in ["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"] {
        non_negative(spec, key, &SPEC_PATH, errors);
    }
    if let Some(deadline) = int(spec, "progressDeadlineSeconds")
        && deadline <= int(spec, "minReadySeconds").unwrap_or(0)
    {
        let detail = "must be greater than minReadySeconds";
        errors.push(FieldError::invalid(SPEC_PATH.child("progressDeadlineSeconds"), &deadline.into(), detail));
    }
}

/// Upstream: `ValidateDeploymentStrategy`.
fn validate_strategy(strategy: &Value, errors: &mut Errors) {
    let path = SPEC_PATH.child("strategy");
    let rolling = get(strategy, "rollingUpdate");
    match text(strategy, "type") {
        "Recreate" => {
            if rolling.is_object() {
                let detail = "may not be specified when strategy `type` is 'Recreate'";
                errors.push(FieldError::forbidden(path.child("rollingUpdate"), detail));
            }
        }
        "RollingUpdate" => {
            let path = path.child("rollingUpdate");
            let (unavailable, surge) = (get(rolling, "maxUnavailable"), get(rolling, "maxSurge"));
            validate_int_or_percent(unavailable, path.child("maxUnavailable"), errors);
            validate_int_or_percent(surge, path.child("maxSurge"), errors);
            if int_or_percent_value(unavailable) == 0 && int_or_percent_value(surge) == 0 {
                let detail = "may not be 0 when `maxSurge` is 0";
                errors.push(FieldError::invalid(path.child("maxUnavailable"), unavailable, detail));
            }
            validate_max_100_percent(unavailable, path.child("maxUnavailable"), errors);
        }
        _ => {
            let rendered = crate::internal::render("DeploymentStrategy", strategy);
            errors.push(FieldError::not_supported_rendered(path, &rendered, &["Recreate", "RollingUpdate"]));
        }
    }
}
