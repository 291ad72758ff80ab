//! The round-trip annotations that carry v2 fields through autoscaling/v1. Metrics and conditions use the JSON of the
//! v1 types, and behavior uses that of the internal type (Go field names). Fields keep Go's order.
//! The catalog lacks the v1 metric types, so their fields are named by strings.

use kuorum_schema::api::autoscaling_v2::{
    ContainerResourceMetricSource, HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior,
    MetricIdentifier, MetricSpec, MetricTarget, ObjectMetricSource,
};
use kuorum_schema::value::{Name, name};
use kuorum_schema::{Map, Value, json};

pub const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
pub const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
pub const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
pub const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

/// Builds a CPU utilization metric. `part` is `target` or `current`.
pub fn cpu_metric(part: Name, percent: &Value) -> Value {
    let mut value = json!({"averageUtilization": percent});
    if part == name::TARGET {
        MetricTarget::of_mut(&mut value).type_mut().set("Utilization");
    }
    json!({"type": "Resource", "resource": {"name": "cpu", part: value}})
}

/// Converts a v2 metric spec (`target`) or status (`current`) to its v1 form.
pub fn metric_to_v1(metric: &Value, part: Name) -> Value {
    convert_sources(metric, |field, source| source_to_v1(field, source, part))
}

/// Converts a v1 metric spec or status to its v2 form.
pub fn metric_to_v2(metric: &Value, part: Name) -> Value {
    convert_sources(metric, |field, source| source_to_v2(field, source, part))
}

/// Converts the sources that a metric has, whatever its type. The status of a metric that could not be read has none.
fn convert_sources(metric: &Value, convert: impl Fn(Name, &Value) -> Value) -> Value {
    let mut converted = json!({"type": MetricSpec::of(metric).r#type()});
    for field in [
        MetricSpec::OBJECT,
        MetricSpec::PODS,
        MetricSpec::RESOURCE,
        MetricSpec::CONTAINER_RESOURCE,
        MetricSpec::EXTERNAL,
    ] {
        if metric[field].is_object() {
            converted[field] = convert(field, &metric[field]);
        }
    }
    converted
}

fn source_to_v1(field: Name, source: &Value, part: Name) -> Value {
    let metric_value = &source[part];
    let mut body = Map::new();
    let mut put = |name: &str, value: &Value| {
        if !value.is_null() {
            body.insert(name, value.clone());
        }
    };

    // For example, `averageValue` becomes `targetAverageValue` or `currentAverageValue`.
    let named = |name: &str| format!("{part}{name}");
    let object = ObjectMetricSource::of(source);
    put("name", &source[ContainerResourceMetricSource::NAME]);
    put("container", &source[ContainerResourceMetricSource::CONTAINER]);
    put("metricName", &object.metric()[MetricIdentifier::NAME]);
    put(selector_key(field), object.metric().selector());
    put("target", object.described_object());
    put(&named("AverageUtilization"), &metric_value[MetricTarget::AVERAGE_UTILIZATION]);
    put(&named("Value"), &metric_value[MetricTarget::VALUE]);

    let average = if field == MetricSpec::OBJECT {
        "averageValue".to_owned()
    } else {
        named("AverageValue")
    };
    put(&average, &metric_value[MetricTarget::AVERAGE_VALUE]);
    body.into()
}

/// Returns the v1 name of a source's selector.
fn selector_key(field: Name) -> &'static str {
    if field == MetricSpec::EXTERNAL {
        "metricSelector"
    } else {
        "selector"
    }
}

fn source_to_v2(field: Name, source: &Value, part: Name) -> Value {
    let prefixed = |name: &str| source[format!("{part}{name}")].clone();
    let average = if field == MetricSpec::OBJECT {
        source["averageValue"].clone()
    } else {
        prefixed("AverageValue")
    };
    let plain = prefixed("Value");

    // The target of a v1 object metric always has a value, even if only the average applies.
    let is_average = part == name::TARGET && field == MetricSpec::OBJECT && !average.is_null();
    let plain = if is_average && plain == "0" { Value::Null } else { plain };
    let utilization = prefixed("AverageUtilization");
    let mut body = json!({});
    body[part] = json!({});

    let values = MetricTarget::of_mut(&mut body[part]);
    if part == name::TARGET {
        values.type_mut().set(match field {
            MetricSpec::RESOURCE | MetricSpec::CONTAINER_RESOURCE if !utilization.is_null() => "Utilization",
            MetricSpec::EXTERNAL if !plain.is_null() => "Value",
            MetricSpec::OBJECT if average.is_null() => "Value",
            _ => "AverageValue",
        });
    }

    values.average_utilization_mut().set(utilization);
    values.average_value_mut().set(average);
    values.value_mut().set(plain);

    if matches!(field, MetricSpec::RESOURCE | MetricSpec::CONTAINER_RESOURCE) {
        let resource = ContainerResourceMetricSource::of_mut(&mut body);
        resource.name_mut().copy_from(source);
        if field == MetricSpec::CONTAINER_RESOURCE {
            resource.container_mut().copy_from(source);
        }
    } else {
        let object = ObjectMetricSource::of_mut(&mut body);
        let metric = object.metric_mut().or_insert();
        metric.name_mut().set(source["metricName"].clone());
        metric.selector_mut().set(source[selector_key(field)].clone());
        if field == MetricSpec::OBJECT {
            object.described_object_mut().set(source["target"].clone());
        }
    }
    body
}

/// Serializes behavior with the internal Go type's field names. Unset fields are `null`.
pub fn behavior_to_text(behavior: &HorizontalPodAutoscalerBehavior) -> String {
    let rules = |rules: &HPAScalingRules| -> String {
        if !rules.is_object() {
            return "null".to_owned();
        }

        let policies: Vec<String> = rules
            .policies()
            .iter()
            .map(|p| {
                let [kind, value, period] =
                    [HPAScalingPolicy::TYPE, HPAScalingPolicy::VALUE, HPAScalingPolicy::PERIOD_SECONDS]
                        .map(|key| &p[key]);
                format!(r#"{{"Type":{kind},"Value":{value},"PeriodSeconds":{period}}}"#)
            })
            .collect();

        format!(
            "{{\"StabilizationWindowSeconds\":{},\"SelectPolicy\":{},\"Policies\":{},\"Tolerance\":{}}}",
            rules[HPAScalingRules::STABILIZATION_WINDOW_SECONDS],
            rules[HPAScalingRules::SELECT_POLICY],
            if rules.policies().raw().is_array() {
                format!("[{}]", policies.join(","))
            } else {
                "null".to_owned()
            },
            rules[HPAScalingRules::TOLERANCE],
        )
    };
    format!("{{\"ScaleUp\":{},\"ScaleDown\":{}}}", rules(behavior.scale_up()), rules(behavior.scale_down()))
}
