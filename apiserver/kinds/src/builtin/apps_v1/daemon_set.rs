//! Defaulting, validation, strategy hooks and table printer for DaemonSet.

use kuorum_schema::api::apps_v1::{
    DaemonSet, DaemonSetSpec, DaemonSetStatus, DaemonSetUpdateStrategy, RollingUpdateDaemonSet,
};

use super::workload;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::label_selector::{self, AllowedValues};
use crate::path::Path;
use crate::pod_template::defaults;
use crate::pod_template::validate::Options;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME, TablePrinter};
use crate::validators::{
    int_or_percent_value, non_negative, parse_int, validate_int_or_percent, validate_max_100_percent,
};

/// Annotation that counts template changes. It carries the `templateGeneration` field of extensions/v1beta1.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

pub const HOOKS: Hooks<DaemonSet> = Hooks {
    default: Some(default_template_generation),
    default_spec: Some(default_spec),
    conversion_error: Some(|set| parse_int(set.metadata().annotations().get(TEMPLATE_GENERATION)?).err()),
    hidden_annotation: Some(TEMPLATE_GENERATION),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(|set| set_template_generation(set, 0)),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    template_revision: Some(template_generation),
    ..Hooks::NONE
};

const STATUS: &str = "io.k8s.api.apps.v1.DaemonSetStatus";

const TABLE: TablePrinter<DaemonSet> = TablePrinter::new(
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
        let status = set.status();
        let [names, images] = table::containers(set.spec().template());
        vec![
            table::name(set),
            status.desired_number_scheduled().into(),
            status.current_number_scheduled().into(),
            status.number_ready().into(),
            status.updated_number_scheduled().into(),
            status.number_available().into(),
            table::labels(set.spec().template().spec().node_selector()).into(),
            table::age(set, now),
            names,
            images,
            table::label_selector(set.spec().selector()).into(),
        ]
    },
);

/// Upstream's conversion always writes the annotation, in canonical form. A missing value means 0.
fn default_template_generation(daemon_set: &mut DaemonSet) {
    set_template_generation(daemon_set, template_generation(daemon_set));
}

/// Upstream: `SetDefaults_DaemonSet`.
fn default_spec(daemon_set: &mut DaemonSet) {
    let spec = daemon_set.spec_mut().or_insert();
    let strategy = spec.update_strategy_mut().or_insert();
    strategy.type_mut().set_default("RollingUpdate");
    if strategy.r#type() == "RollingUpdate" {
        strategy.rolling_update_mut().or_insert().max_unavailable_mut().set_default(1);
    }

    if let Some(rolling) = strategy.rolling_update_mut().existing() {
        // These fields are not pointers in upstream's internal type, so unset values round-trip as zero.
        rolling.max_unavailable_mut().set_default(0);
        rolling.max_surge_mut().set_default(0);
    }
    spec.revision_history_limit_mut().set_default(10);
    defaults::default_template(spec.template_mut().or_insert());
}

fn template_generation(daemon_set: &DaemonSet) -> i64 {
    let annotation = daemon_set.metadata().annotations().get(TEMPLATE_GENERATION);
    annotation.and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn set_template_generation(daemon_set: &mut DaemonSet, generation: i64) {
    daemon_set
        .metadata_mut()
        .or_insert()
        .annotations_mut()
        .insert(TEMPLATE_GENERATION, generation.to_string());
}

fn prepare_create(daemon_set: &mut DaemonSet, _: &Context) {
    set_template_generation(daemon_set, template_generation(daemon_set).max(1));
}

fn prepare_update(new: &mut DaemonSet, old: &DaemonSet, context: &Context) {
    let changed = context.subresource.is_empty() && !equal(new.spec().template(), old.spec().template());
    set_template_generation(new, template_generation(old).saturating_add(changed.into()));
}

/// Upstream: `ValidateDaemonSet`.
fn validate_create(set: &DaemonSet, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(set, AllowedValues::Labels, &context.pod_options(None), &mut errors);
    errors
}

/// Upstream: `ValidateDaemonSetUpdate`, `ValidateDaemonSetStatusUpdate`.
fn validate_update(new: &DaemonSet, old: &DaemonSet, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            DaemonSetStatus::CURRENT_NUMBER_SCHEDULED,
            DaemonSetStatus::NUMBER_MISSCHEDULED,
            DaemonSetStatus::DESIRED_NUMBER_SCHEDULED,
            DaemonSetStatus::NUMBER_READY,
            DaemonSetStatus::OBSERVED_GENERATION,
            DaemonSetStatus::UPDATED_NUMBER_SCHEDULED,
            DaemonSetStatus::NUMBER_AVAILABLE,
            DaemonSetStatus::NUMBER_UNAVAILABLE,
            DaemonSetStatus::COLLISION_COUNT,
        ];

        let status = new.status();
        workload::validate_status_counters(status, &counters, &[], &mut errors);
        workload::validate_collision_count(status.collision_count(), old.status().collision_count(), &mut errors);
        return errors;
    }

    workload::validate_selector_unchanged(new.spec().selector(), old.spec().selector(), &mut errors);
    let allowed_values = AllowedValues::replacing([old.spec().selector()]);
    validate_spec(new, allowed_values, &context.pod_options(Some(old.spec().template())), &mut errors);
    errors
}

/// Upstream: `ValidateDaemonSetSpec`.
fn validate_spec(set: &DaemonSet, allowed_values: AllowedValues, options: &Options, errors: &mut Errors) {
    let spec = set.spec();
    label_selector::validate_with(spec.selector(), allowed_values, &Path::new("spec.selector"), errors);
    workload::validate_selector_not_empty(spec.selector(), "daemonset", errors);
    if label_selector::is_valid(spec.selector()) {
        workload::validate_template_labels(spec.selector(), spec.template(), errors);
    }

    workload::validate_template(spec.template(), "DaemonSet", options, errors);
    non_negative(spec, DaemonSetSpec::MIN_READY_SECONDS, &Path::SPEC, errors);
    validate_update_strategy(spec.update_strategy(), errors);
    non_negative(spec, DaemonSetSpec::REVISION_HISTORY_LIMIT, &Path::SPEC, errors);
}

/// Upstream: `ValidateDaemonSetUpdateStrategy`.
fn validate_update_strategy(strategy: &DaemonSetUpdateStrategy, errors: &mut Errors) {
    let path = Path::SPEC.child(DaemonSetSpec::UPDATE_STRATEGY);
    match strategy.r#type() {
        "OnDelete" => {}
        "RollingUpdate" => {
            let rolling = strategy.rolling_update();
            let path = path.child(DaemonSetUpdateStrategy::ROLLING_UPDATE);
            let unavailable = rolling.max_unavailable();
            let surge = rolling.max_surge();
            let unavailable_path = path.child(RollingUpdateDaemonSet::MAX_UNAVAILABLE);
            let surge_path = path.child(RollingUpdateDaemonSet::MAX_SURGE);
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
            crate::hooks::untyped!(HOOKS).apply_defaults(&mut set);
            let errors = validate_create(DaemonSet::of(&set), &Context::default());
            assert_eq!(errors.iter().map(|error| &*error.field).collect::<Vec<_>>(), fields, "{errors:?}");
        }
    }
}
