//! The round-trip annotations that carry v2 fields through autoscaling/v1. Metrics and conditions use the JSON of the
//! v1 types, and behavior uses that of the internal type (Go field names). Fields keep Go's order.

use kuorum_schema::{Map, Value, json};

use crate::value::{get, items, text};

pub const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
pub const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
pub const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
pub const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

/// Builds a CPU utilization metric. `part` is `target` or `current`.
pub fn cpu_metric(part: &str, percent: &Value) -> Value {
    let mut value = json!({"averageUtilization": percent});
    if part == "target" {
        value["type"] = "Utilization".into();
    }
    json!({"type": "Resource", "resource": {"name": "cpu", part: value}})
}

/// Converts a v2 metric spec (`target`) or status (`current`) to its v1 form.
pub fn metric_to_v1(metric: &Value, part: &str) -> Value {
    convert_sources(metric, |field, source| source_to_v1(field, source, part))
}

/// Converts a v1 metric spec or status to its v2 form.
pub fn metric_to_v2(metric: &Value, part: &str) -> Value {
    convert_sources(metric, |field, source| source_to_v2(field, source, part))
}

/// Converts the sources that a metric has, whatever its type. The status of a metric that could not be read has none.
fn convert_sources(metric: &Value, convert: impl Fn(&str, &Value) -> Value) -> Value {
    let mut converted = json!({"type": text(metric, "type")});
    for field in ["object", "pods", "resource", "containerResource", "external"] {
        if get(metric, field).is_object() {
            converted[field] = convert(field, get(metric, field));
        }
    }
    converted
}

fn source_to_v1(field: &str, source: &Value, part: &str) -> Value {
    let metric_value = get(source, part);
    let mut body = Map::new();
    let mut put = |name: &str, value: &Value| {
        if !value.is_null() {
            body.insert(name.to_owned(), value.clone());
        }
    };
    // For example, `averageValue` becomes `targetAverageValue` or `currentAverageValue`.
    let named = |name: &str| format!("{part}{name}");
    put("name", get(source, "name"));
    put("container", get(source, "container"));
    put("metricName", get(source, "metric.name"));
    put(if field == "external" { "metricSelector" } else { "selector" }, get(source, "metric.selector"));
    put("target", get(source, "describedObject"));
    put(&named("AverageUtilization"), get(metric_value, "averageUtilization"));
    put(&named("Value"), get(metric_value, "value"));
    let average = if field == "object" { "averageValue".to_owned() } else { named("AverageValue") };
    put(&average, get(metric_value, "averageValue"));
    body.into()
}

fn source_to_v2(field: &str, source: &Value, part: &str) -> Value {
    let prefixed = |name: &str| get(source, &format!("{part}{name}")).clone();
    let average = if field == "object" { get(source, "averageValue").clone() } else { prefixed("AverageValue") };
    // v1 always has a current value, even if only the utilization is known.
    let average = if !prefixed("AverageUtilization").is_null() && average == "0" { Value::Null } else { average };
    let plain = prefixed("Value");
    // A v1 object metric always has a value, even if only the average applies.
    let plain = if field == "object" && !average.is_null() && plain == "0" { Value::Null } else { plain };
    let metric_values =
        [("averageUtilization", prefixed("AverageUtilization")), ("averageValue", average), ("value", plain)];
    let mut metric_value = json!({});
    for (key, value) in &metric_values {
        if !value.is_null() {
            metric_value[*key] = value.clone();
        }
    }
    if part == "target" {
        let [utilization, average, plain] = metric_values.map(|(_, metric_value)| !metric_value.is_null());
        metric_value["type"] = match field {
            "resource" | "containerResource" if utilization => "Utilization",
            "external" if plain => "Value",
            "object" if !average => "Value",
            _ => "AverageValue",
        }
        .into();
    }
    let mut body = json!({part: metric_value});
    match field {
        "resource" | "containerResource" => {
            body["name"] = get(source, "name").clone();
            if field == "containerResource" {
                body["container"] = get(source, "container").clone();
            }
        }
        _ => {
            let selector_key = if field == "external" { "metricSelector" } else { "selector" };
            body["metric"] = json!({"name": get(source, "metricName")});
            if get(source, selector_key).is_object() {
                body["metric"]["selector"] = get(source, selector_key).clone();
            }
            if field == "object" {
                body["describedObject"] = get(source, "target").clone();
            }
        }
    }
    body
}

/// Serializes behavior with the internal Go type's field names. Unset fields are `null`.
pub fn behavior_to_text(behavior: &Value) -> String {
    let rules = |key: &str| -> String {
        let rules = get(behavior, key);
        if !rules.is_object() {
            return "null".to_owned();
        }
        let policies: Vec<String> = items(rules, "policies")
            .iter()
            .map(|p| {
                let field = |key: &str| get(p, key);
                format!(
                    r#"{{"Type":{},"Value":{},"PeriodSeconds":{}}}"#,
                    field("type"),
                    field("value"),
                    field("periodSeconds")
                )
            })
            .collect();
        format!(
            "{{\"StabilizationWindowSeconds\":{},\"SelectPolicy\":{},\"Policies\":{},\"Tolerance\":{}}}",
            get(rules, "stabilizationWindowSeconds"),
            get(rules, "selectPolicy"),
            if get(rules, "policies").is_array() { format!("[{}]", policies.join(",")) } else { "null".to_owned() },
            get(rules, "tolerance"),
        )
    };
    format!("{{\"ScaleUp\":{},\"ScaleDown\":{}}}", rules("scaleUp"), rules("scaleDown"))
}
