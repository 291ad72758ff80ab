//! Defaulting, validation, strategy hooks and table printer for DaemonSet.

use kuorum_schema::Value;

use super::workload::{self, SPEC_PATH};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::defaults;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME};
use crate::validators::{int_or_percent_value, non_negative, validate_int_or_percent, validate_max_100_percent};
use crate::value::{child, deep_equal, get, set, set_default, set_default_text, text};

/// Annotation that counts template changes. It carries the `templateGeneration` field of extensions/v1beta1.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(|set| set_template_generation(set, 0)),
    table: Some(TABLE),
    pod_template: Some("spec.template"),
    template_revision: template_generation,
    ..Hooks::NONE
};

const STATUS: &str = "io.k8s.api.apps.v1.DaemonSetStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Desired", "integer", STATUS, "desiredNumberScheduled"),
        table::field("Current", "integer", STATUS, "currentNumberScheduled"),
        table::field("Ready", "integer", STATUS, "numberReady"),
        table::field("Up-to-date", "integer", STATUS, "updatedNumberScheduled"),
        table::field("Available", "integer", STATUS, "numberAvailable"),
        table::field("Node Selector", "string", "io.k8s.api.core.v1.PodSpec", "nodeSelector"),
        AGE,
        CONTAINERS,
        IMAGES,
        table::field("Selector", "string", "io.k8s.api.apps.v1.DaemonSetSpec", "selector").wide(),
    ],
    |set, now| {
        let [names, images] = table::containers(set, "spec.template.spec");
        vec![
            table::name(set),
            table::count(set, "status.desiredNumberScheduled"),
            table::count(set, "status.currentNumberScheduled"),
            table::count(set, "status.numberReady"),
            table::count(set, "status.updatedNumberScheduled"),
            table::count(set, "status.numberAvailable"),
            table::labels(set, "spec.template.spec.nodeSelector").into(),
            table::age(set, now),
            names,
            images,
            table::label_selector(set, "spec.selector").into(),
        ]
    },
);

/// Upstream: `SetDefaults_DaemonSet`.
fn default(daemon_set: &mut Value) {
    // Upstream's conversion always writes the annotation, so a missing value means 0.
    if get(daemon_set, "metadata.annotations").get(TEMPLATE_GENERATION).is_none() {
        set_template_generation(daemon_set, 0);
    }
    let Some(spec) = child(daemon_set, "spec") else { return };
    if let Some(strategy) = child(spec, "updateStrategy") {
        set_default_text(strategy, "type", "RollingUpdate");
        if text(strategy, "type") == "RollingUpdate"
            && let Some(rolling) = child(strategy, "rollingUpdate")
        {
            set_default(rolling, "maxUnavailable", 1);
            set_default(rolling, "maxSurge", 0);
        } else if let Some(rolling) = crate::value::existing(strategy, "rollingUpdate") {
            // These fields are not pointers in upstream's internal type, so unset values round-trip as zero.
            set_default(rolling, "maxUnavailable", 0);
            set_default(rolling, "maxSurge", 0);
        }
    }
    set_default(spec, "revisionHistoryLimit", 10);
    defaults::default_workload_template(spec);
}

fn template_generation(daemon_set: &Value) -> i64 {
    let annotation = get(daemon_set, "metadata.annotations").get(TEMPLATE_GENERATION);
    annotation.and_then(Value::as_str).and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn set_template_generation(daemon_set: &mut Value, generation: i64) {
    if let Some(meta) = child(daemon_set, "metadata")
        && let Some(annotations) = child(meta, "annotations")
    {
        set(annotations, TEMPLATE_GENERATION, generation.to_string());
    }
}

fn prepare_create(daemon_set: &mut Value, _: &Context) {
    set_template_generation(daemon_set, template_generation(daemon_set).max(1));
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    let changed = context.subresource.is_empty() && !deep_equal(get(new, "spec.template"), get(old, "spec.template"));
    set_template_generation(new, template_generation(old) + i64::from(changed));
}

/// Upstream: `ValidateDaemonSet`.
fn validate_create(set: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(set, &mut errors);
    errors
}

/// Upstream: `ValidateDaemonSetUpdate`, `ValidateDaemonSetStatusUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            "currentNumberScheduled",
            "numberMisscheduled",
            "desiredNumberScheduled",
            "numberReady",
            "observedGeneration",
            "updatedNumberScheduled",
            "numberAvailable",
            "numberUnavailable",
            "collisionCount",
        ];
        workload::validate_status_counters(new, &counters, &[], &mut errors);
        workload::validate_collision_count(new, old, &mut errors);
        return errors;
    }
    workload::validate_selector_unchanged(new, old, &mut errors);
    validate_spec(new, &mut errors);
    errors
}

/// Upstream: `ValidateDaemonSetSpec`.
fn validate_spec(set: &Value, errors: &mut Errors) {
    let spec = get(set, "spec");
    workload::validate_selector(set, "daemonset", false, errors);
    if crate::label_selector::is_valid(get(spec, "selector")) {
        workload::validate_template_labels(set, errors);
    }
    workload::validate_template(set, "DaemonSet", errors);
    non_negative(spec, "minReadySeconds", &SPEC_PATH, errors);
    validate_update_strategy(get(spec, "updateStrategy"), errors);
    non_negative(spec, "revisionHistoryLimit", &SPEC_PATH, errors);
}

/// Upstream: `ValidateDaemonSetUpdateStrategy`.
fn validate_update_strategy(strategy: &Value, errors: &mut Errors) {
    let path = SPEC_PATH.child("updateStrategy");
    match text(strategy, "type") {
        "OnDelete" => {}
        "RollingUpdate" => {
            let rolling = get(strategy, "rollingUpdate");
            let path = path.child("rollingUpdate");
            let (unavailable, surge) = (get(rolling, "maxUnavailable"), get(rolling, "maxSurge"));
            let (unavailable_path, surge_path) = (path.child("maxUnavailable"), path.child("maxSurge"));
            validate_int_or_percent(unavailable, unavailable_path, errors);
            validate_int_or_percent(surge, surge_path, errors);
            validate_max_100_percent(unavailable, unavailable_path, errors);
            validate_max_100_percent(surge, surge_path, errors);
            match (int_or_percent_value(unavailable), int_or_percent_value(surge)) {
                (0, 0) => errors.push(FieldError::required(unavailable_path, "cannot be 0 when maxSurge is 0")),
                (0, _) | (_, 0) => {}
                _ => {
                    let detail = "may not be set when maxUnavailable is non-zero";
                    errors.push(FieldError::invalid(surge_path, surge, detail));
                }
            }
        }
        _ => {
            let rendered = crate::internal::render("DaemonSetUpdateStrategy", strategy);
            errors.push(FieldError::not_supported_rendered(path, &rendered, &["RollingUpdate", "OnDelete"]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn invalid_selector_is_reported_once() {
        for (operator, fields) in [
            ("Is", vec!["spec.selector.matchExpressions[0].operator"]),
            ("DoesNotExist", vec!["spec.template.metadata.labels"]),
            ("Exists", vec![]),
        ] {
            let mut set = json!({"spec": {
                "selector": {"matchExpressions": [{"key": "a", "operator": operator}]},
                "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
            }});
            default(&mut set);
            let errors = validate_create(&set, &Context::default());
            assert_eq!(errors.iter().map(|error| &*error.field).collect::<Vec<_>>(), fields, "{errors:?}");
        }
    }
}
