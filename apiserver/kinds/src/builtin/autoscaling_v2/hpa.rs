//! Defaulting and table printer for HorizontalPodAutoscaler in its storage version.

use kuorum_schema::{Value, json};

use super::validate;
use crate::hooks::{Column, Hooks, TablePrinter};
use crate::table::{self, AGE, NAME};
use crate::value::{child, existing, get, int, is_set, items, remove, set_default, set_default_if_empty, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    validate_create: Some(|hpa, _| validate::validate_autoscaler(hpa, None)),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => validate::validate_status(new),
        _ => validate::validate_autoscaler(new, Some(old)),
    }),
    table: Some(TABLE),
    ..Hooks::NONE
};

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

pub const TABLE: TablePrinter = TablePrinter::new(COLUMNS, cells);

/// Upstream: `printHorizontalPodAutoscaler`.
fn cells(hpa: &Value, now: i64) -> Vec<Value> {
    let reference = format!("{}/{}", text(hpa, "spec.scaleTargetRef.kind"), text(hpa, "spec.scaleTargetRef.name"));
    let min_replicas = int(hpa, "spec.minReplicas").map_or_else(|| "<unset>".to_owned(), |n| n.to_string());
    vec![
        table::name(hpa),
        reference.into(),
        format_metrics(hpa).into(),
        min_replicas.into(),
        table::count(hpa, "spec.maxReplicas"),
        table::count(hpa, "status.currentReplicas"),
        table::age(hpa, now),
    ]
}

/// Upstream: `formatHPAMetrics`.
fn format_metrics(hpa: &Value) -> String {
    let specs = items(hpa, "spec.metrics");
    let statuses = items(hpa, "status.currentMetrics");
    if specs.is_empty() {
        return "<none>".to_owned();
    }
    let rendered: Vec<String> = specs
        .iter()
        .enumerate()
        .take(TABLE_METRICS_MAX)
        .map(|(i, spec)| format_metric(spec, statuses.get(i).unwrap_or(&Value::Null)))
        .collect();
    let rendered = rendered.join(", ");
    match specs.len().saturating_sub(TABLE_METRICS_MAX) {
        0 => rendered,
        more => format!("{rendered} + {more} more..."),
    }
}

/// Formats one metric as `current/target`.
fn format_metric(spec: &Value, status: &Value) -> String {
    let (field, named) = match text(spec, "type") {
        "External" => ("external", false),
        "Pods" => ("pods", false),
        "Object" => ("object", false),
        "Resource" => ("resource", true),
        "ContainerResource" => ("containerResource", true),
        _ => return "<unknown type>".to_owned(),
    };
    let source = get(spec, field);
    let current = get(get(status, field), "current");
    let target = get(source, "target");
    let format_value = |value: &Value| if value.is_null() { "<unknown>".to_owned() } else { table::quantity(value) };
    if named {
        let name = text(source, "name");
        if is_set(target, "averageValue") {
            return format!(
                "{name}: {}/{}",
                format_value(get(current, "averageValue")),
                format_value(get(target, "averageValue"))
            );
        }
        let percent = |value: &Value, unset: &str| value.as_i64().map_or_else(|| unset.to_owned(), |n| format!("{n}%"));
        let now = percent(get(current, "averageUtilization"), "<unknown>");
        return format!("{name}: {now}/{}", percent(get(target, "averageUtilization"), "<auto>"));
    }
    let average = is_set(target, "averageValue");
    let key = if average { "averageValue" } else { "value" };
    let suffix = if average && field != "pods" { " (avg)" } else { "" };
    format!("{}/{}{suffix}", format_value(get(current, key)), format_value(get(target, key)))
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
pub fn drop_round_trip_annotations(hpa: &mut Value) {
    let Some(meta) = existing(hpa, "metadata") else { return };
    let Some(annotations) = existing(meta, "annotations") else { return };
    let mut dropped = false;
    for key in ROUND_TRIP_ANNOTATIONS {
        dropped |= remove(annotations, key).is_some();
    }
    if dropped && get(meta, "annotations").as_object().is_some_and(kuorum_schema::Map::is_empty) {
        remove(meta, "annotations");
    }
}

/// Upstream: `SetDefaults_HorizontalPodAutoscaler`.
pub fn default(hpa: &mut Value) {
    drop_round_trip_annotations(hpa);
    let Some(spec) = child(hpa, "spec") else { return };
    set_default(spec, "minReplicas", 1);
    set_default_if_empty(spec, "metrics", || {
        json!([{"type": "Resource", "resource": {
            "name": "cpu", "target": {"type": "Utilization", "averageUtilization": CPU_PERCENT}}}])
    });
    if let Some(behavior) = existing(spec, "behavior") {
        if let Some(up) = child(behavior, "scaleUp") {
            set_default(up, "selectPolicy", "Max");
            set_default(up, "stabilizationWindowSeconds", 0);
            let policies = json!([{"type": "Pods", "value": 4, "periodSeconds": 15},
                                  {"type": "Percent", "value": 100, "periodSeconds": 15}]);
            set_default(up, "policies", policies);
        }
        if let Some(down) = child(behavior, "scaleDown") {
            set_default(down, "selectPolicy", "Max");
            set_default(down, "policies", json!([{"type": "Percent", "value": 100, "periodSeconds": 15}]));
        }
    }
}
