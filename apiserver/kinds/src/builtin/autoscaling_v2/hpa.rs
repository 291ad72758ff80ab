//! Defaulting and table printer for HorizontalPodAutoscaler in its storage version.

use kuorum_schema::api::autoscaling_v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler as Hpa, MetricSpec, MetricStatus, MetricTarget,
    ResourceMetricSource,
};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::{Value, json, object};

use super::validate;
use crate::descriptor::ResourceDescriptor;
use crate::hooks::Hooks;
use crate::metadata::remove_annotation;
use crate::table::{self, AGE, Column, NAME, TablePrinter};

pub const HOOKS: Hooks<Hpa> = Hooks {
    default: Some(default),
    validate_create: Some(|hpa, context| validate::validate_autoscaler(hpa, None, context.features)),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => validate::validate_status(new),
        _ => validate::validate_autoscaler(new, Some(old), context.features),
    }),
    table: Some(TABLE),
    ..Hooks::NONE
};

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    descriptor.generation = features.enabled(Gate::HPAGeneration);
}

/// Default target CPU utilization, in percent, for an autoscaler without metrics.
pub const CPU_PERCENT: i64 = 80;
/// Maximum number of metrics in a table cell.
const TABLE_METRICS_MAX: usize = 2;

const SPEC: &str = "io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerSpec";

const COLUMNS: &[Column] = &[
    NAME,
    table::field("Reference", "string", SPEC, "scaleTargetRef"),
    table::field("Targets", "string", SPEC, "metrics"),
    table::field("MinPods", "string", SPEC, "minReplicas"),
    table::field("MaxPods", "string", SPEC, "maxReplicas"),
    table::field("Replicas", "string", "io.k8s.api.autoscaling.v2.HorizontalPodAutoscalerStatus", "currentReplicas"),
    AGE,
];

const TABLE: TablePrinter<Hpa> = TablePrinter::new(COLUMNS, cells);

/// Upstream: `printHorizontalPodAutoscaler`.
fn cells(hpa: &Hpa, now: i64) -> Vec<Value> {
    let reference = format!("{}/{}", hpa.spec().scale_target_ref().kind(), hpa.spec().scale_target_ref().name());
    let min_replicas = hpa
        .spec()
        .min_replicas()
        .map_or_else(|| "<unset>".to_owned(), |n| n.to_string());

    vec![
        table::name(hpa),
        reference.into(),
        format_metrics(hpa).into(),
        min_replicas.into(),
        hpa.spec().max_replicas().into(),
        hpa.status().current_replicas().into(),
        table::age(hpa, now),
    ]
}

/// Whether `status` has the source that `spec` names, even if that holds no value.
fn is_reported(spec: &MetricSpec, status: &MetricStatus) -> bool {
    match spec.r#type() {
        "External" => status.external().is_object(),
        "Pods" => status.pods().is_object(),
        "Object" => status.object().is_object(),
        "Resource" => status.resource().is_object(),
        _ => status.container_resource().is_object(),
    }
}

/// Upstream: `formatHPAMetrics`.
fn format_metrics(hpa: &Hpa) -> String {
    let specs = hpa.spec().metrics();
    let statuses = hpa.status().current_metrics();
    if specs.is_empty() {
        return "<none>".to_owned();
    }

    let rendered: Vec<String> = specs
        .iter()
        .enumerate()
        .take(TABLE_METRICS_MAX)
        .map(|(i, spec)| format_metric(spec, statuses.get(i).unwrap_or(MetricStatus::of(&Value::Null))))
        .collect();
    let rendered = rendered.join(", ");
    match specs.len().saturating_sub(TABLE_METRICS_MAX) {
        0 => rendered,
        more => format!("{rendered} + {more} more..."),
    }
}

/// Formats one metric as `current/target`.
fn format_metric(spec: &MetricSpec, status: &MetricStatus) -> String {
    let (name, target, current) = match spec.r#type() {
        "External" => (None, spec.external().target(), status.external().current()),
        "Pods" => (None, spec.pods().target(), status.pods().current()),
        "Object" => (None, spec.object().target(), status.object().current()),
        "Resource" => (Some(spec.resource().name()), spec.resource().target(), status.resource().current()),
        "ContainerResource" => {
            let source = spec.container_resource();
            (Some(source.name()), source.target(), status.container_resource().current())
        }
        _ => return "<unknown type>".to_owned(),
    };

    let format_value = |value: &Value| {
        if value.is_null() {
            "<nil>".to_owned()
        } else {
            table::quantity(value)
        }
    };

    let average = target.average_value().is_some() || spec.r#type() == "Pods";
    let is_marked = average && matches!(spec.r#type(), "External" | "Object");
    let key = if average {
        MetricTarget::AVERAGE_VALUE
    } else {
        MetricTarget::VALUE
    };
    let is_unknown = !is_reported(spec, status) || is_marked && current[key].is_null();
    let measured = if is_unknown {
        "<unknown>".to_owned()
    } else {
        format_value(&current[key])
    };

    let values = format!("{measured}/{}", format_value(&target[key]));
    match name {
        Some(name) if average => format!("{name}: {values}"),
        Some(name) => {
            let percent = |value: Option<i64>, unset: &str| value.map_or_else(|| unset.to_owned(), |n| format!("{n}%"));
            let now = percent(current.average_utilization(), "<unknown>");
            format!("{name}: {now}/{}", percent(target.average_utilization(), "<auto>"))
        }
        None if is_marked => format!("{values} (avg)"),
        None => values,
    }
}

/// Annotations in which older versions carry the fields they lack. v2 needs none of them.
const ROUND_TRIP_ANNOTATIONS: [&str; 6] = [
    "autoscaling.alpha.kubernetes.io/behavior",
    "autoscaling.alpha.kubernetes.io/conditions",
    "autoscaling.alpha.kubernetes.io/current-metrics",
    "autoscaling.alpha.kubernetes.io/metrics",
    "autoscaling.alpha.kubernetes.io/scale-down-tolerance",
    "autoscaling.alpha.kubernetes.io/scale-up-tolerance",
];

/// Upstream: `DropRoundTripHorizontalPodAutoscalerAnnotations`.
pub fn drop_round_trip_annotations(hpa: &mut Hpa) {
    let Some(meta) = hpa.metadata_mut().existing() else { return };
    for key in ROUND_TRIP_ANNOTATIONS {
        remove_annotation(meta, key);
    }
}

/// Upstream: `SetDefaults_HorizontalPodAutoscaler`.
pub fn default(hpa: &mut Hpa) {
    drop_round_trip_annotations(hpa);
    let spec = hpa.spec_mut().or_insert();
    spec.min_replicas_mut().set_default(1);

    if spec.metrics().is_empty() {
        spec.metrics_mut().set(json!([object!(MetricSpec {
            TYPE: "Resource",
            RESOURCE: ResourceMetricSource {
                NAME: "cpu",
                TARGET: MetricTarget { TYPE: "Utilization", AVERAGE_UTILIZATION: CPU_PERCENT },
            },
        })]));
    }

    if let Some(behavior) = spec.behavior_mut().existing() {
        let percent = object!(HPAScalingPolicy { TYPE: "Percent", VALUE: 100, PERIOD_SECONDS: 15 });
        let up = behavior.scale_up_mut().or_insert();
        up.stabilization_window_seconds_mut().set_default(0);
        default_scaling_rules(
            up,
            json!([object!(HPAScalingPolicy { TYPE: "Pods", VALUE: 4, PERIOD_SECONDS: 15 }), percent]),
        );
        default_scaling_rules(behavior.scale_down_mut().or_insert(), json!([percent]));
    }
}

fn default_scaling_rules(rules: &mut HPAScalingRules, policies: Value) {
    rules.select_policy_mut().set_default("Max");
    // An empty list is kept, and fails validation.
    if rules.as_sent(HPAScalingRules::POLICIES).is_null() {
        rules.policies_mut().set(policies);
    }
}
