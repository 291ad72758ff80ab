//! Validation of HorizontalPodAutoscaler in its storage version. Upstream: `pkg/apis/autoscaling/validation`.

use kuorum_schema::Value;
use kuorum_schema::names::{validate_dns1123_label, validate_path_segment_name};

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::quantity;
use crate::pod_template::validate::validate_resource_name;
use crate::validators::{invalid_each, non_negative, one_of, optional_one_of};
use crate::value::{get, int, is_set, items, text};

/// Longest stabilization window and policy period, in seconds.
const WINDOW_SECONDS_MAX: i64 = 3600;
const PERIOD_SECONDS_MAX: i64 = 1800;
const METRIC_TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];
/// Each metric type and its source field, in upstream's validation order.
const METRIC_SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];

/// Validates a new autoscaler, or an update of `old`. Upstream: `validateHorizontalPodAutoscalerSpec`.
pub fn validate_autoscaler(hpa: &Value, old: Option<&Value>) -> Errors {
    let mut errors = Errors::new();
    let spec = get(hpa, "spec");
    let path = Path::new("spec");
    let (min_replicas, max_replicas) = (int(spec, "minReplicas"), int(spec, "maxReplicas").unwrap_or(0));
    if let Some(n) = min_replicas
        && n < 1
    {
        let detail = "must be greater than or equal to 1";
        errors.push(FieldError::invalid(path.child("minReplicas"), &n.into(), detail));
    }
    if max_replicas < 1 {
        errors.push(FieldError::required(path.child("maxReplicas"), "must be set and greater than 0"));
    }
    if min_replicas.is_some_and(|n| max_replicas < n) {
        let detail = "must be greater than or equal to `minReplicas`";
        errors.push(FieldError::invalid(path.child("maxReplicas"), &max_replicas.into(), detail));
    }
    let target = get(spec, "scaleTargetRef");
    let target_unchanged = |old: &Value| {
        let before = get(old, "spec.scaleTargetRef");
        ["kind", "apiVersion"].iter().all(|key| text(target, key) == text(before, key))
    };
    let group = match () {
        () if old.is_some_and(target_unchanged) => ApiGroupRule::Any,
        // This is the only scalable kind in the core group.
        () if text(target, "kind") == "ReplicationController" => ApiGroupRule::Optional,
        () => ApiGroupRule::Required,
    };
    validate_reference(target, &path.child("scaleTargetRef"), group, &mut errors);
    validate_metrics(spec, &path.child("metrics"), &mut errors);
    validate_behavior(get(spec, "behavior"), &path.child("behavior"), &mut errors);
    errors
}

/// Upstream: `ValidateHorizontalPodAutoscalerStatusUpdate`.
pub fn validate_status(hpa: &Value) -> Errors {
    let mut errors = Errors::new();
    let path = Path::new("status");
    let conditions = path.child("conditions");
    for (i, condition) in items(hpa, "status.conditions").iter().enumerate() {
        non_negative(condition, "observedGeneration", &conditions.index(i), &mut errors);
    }
    for key in ["currentReplicas", "desiredReplicas"] {
        non_negative(get(hpa, "status"), key, &path, &mut errors);
    }
    errors
}

/// Whether a reference's `apiVersion` must include an API group.
enum ApiGroupRule {
    Required,
    Optional,
    /// The reference is unchanged, so any value is accepted.
    Any,
}

/// Upstream: `ValidateCrossVersionObjectReference`.
fn validate_reference(reference: &Value, path: &Path, group: ApiGroupRule, errors: &mut Errors) {
    for key in ["kind", "name"] {
        let value = text(reference, key);
        if value.is_empty() {
            errors.push(FieldError::required(path.child(key), ""));
        } else {
            invalid_each(path.child(key), value, validate_path_segment_name(value), errors);
        }
    }
    let version = text(reference, "apiVersion");
    let field_path = path.child("apiVersion");
    let has_group = version.split_once('/').is_some_and(|(group, _)| !group.is_empty());
    if matches!(group, ApiGroupRule::Any) {
        return;
    }
    if version.matches('/').count() > 1 {
        let detail = format!("unexpected GroupVersion string: {version}");
        errors.push(FieldError::invalid(field_path, &version.into(), &detail));
    } else if matches!(group, ApiGroupRule::Required) && !has_group {
        errors.push(FieldError::invalid(field_path, &version.into(), "apiVersion must specify API group"));
    }
}

/// Upstream: `validateMetrics`.
fn validate_metrics(spec: &Value, path: &Path, errors: &mut Errors) {
    let list = items(spec, "metrics");
    for (i, metric) in list.iter().enumerate() {
        validate_metric_spec(metric, &path.index(i), errors);
    }
    let scales_to_zero = int(spec, "minReplicas") == Some(0);
    if scales_to_zero && !list.iter().any(|m| matches!(text(m, "type"), "Object" | "External")) {
        let detail = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(FieldError::forbidden(path, detail));
    }
}

/// Upstream: `validateMetricSpec`.
fn validate_metric_spec(metric: &Value, path: &Path, errors: &mut Errors) {
    let kind = text(metric, "type");
    let unknown = || FieldError::not_supported(path.child("type"), &kind.into(), &METRIC_TYPES);
    if kind.is_empty() {
        errors.push(FieldError::required(path.child("type"), "must specify a metric source type"));
    }
    if !METRIC_TYPES.contains(&kind) {
        errors.push(unknown());
    }
    let present: Vec<&str> =
        METRIC_SOURCES.iter().map(|(_, field)| *field).filter(|field| get(metric, field).is_object()).collect();
    if let Some(first) = present.first() {
        validate_source(get(metric, first), first, &path.child(first), errors);
    }
    let expected = METRIC_SOURCES.iter().find(|(name, _)| *name == kind).map(|(_, field)| *field);
    match expected {
        Some(field) if !present.contains(&field) => {
            let detail = "must populate information for the given metric source";
            errors.push(FieldError::required(path.child(field), detail));
        }
        Some(_) => {}
        // Upstream reports this twice: once for the type and once for the source.
        None => errors.push(unknown()),
    }
    if present.len() > 1 {
        for other in present.into_iter().filter(|field| Some(*field) != expected) {
            errors.push(FieldError::forbidden(path.child(other), "must populate the given metric source only"));
        }
    }
}

/// Upstream: `validateResourceSource`, `validateContainerResourceSource`, `validatePodsSource`, `validateObjectSource`,
/// `validateExternalSource`.
fn validate_source(source: &Value, field: &str, path: &Path, errors: &mut Errors) {
    let target = get(source, "target");
    let target_path = path.child("target");
    match field {
        "resource" | "containerResource" => {
            let (name, container) = (text(source, "name"), text(source, "container"));
            if name.is_empty() {
                errors.push(FieldError::required(path.child("name"), "must specify a resource name"));
            }
            if field == "containerResource" {
                if !name.is_empty() {
                    validate_resource_name(name, true, &path.child("name"), errors);
                }
                if container.is_empty() {
                    errors.push(FieldError::required(path.child("container"), "must specify a container"));
                } else {
                    invalid_each(path.child("container"), container, validate_dns1123_label(container), errors);
                }
            }
            validate_metric_target(target, &target_path, errors);
            let (average, percent) = (is_set(target, "averageValue"), !get(target, "averageUtilization").is_null());
            if average && percent {
                let detail = "may not set both a target raw value and a target utilization";
                errors.push(FieldError::forbidden(target_path.child("averageValue"), detail));
            } else if !average && !percent {
                let detail = "must set either a target raw value or a target utilization";
                errors.push(FieldError::required(target_path.child("averageUtilization"), detail));
            }
        }
        "pods" => {
            validate_metric_identifier(get(source, "metric"), &path.child("metric"), errors);
            validate_metric_target(target, &target_path, errors);
            if quantity(get(target, "averageValue")).is_none_or(|q| q.sign() <= 0) {
                let detail = "must specify a positive target averageValue";
                errors.push(FieldError::required(target_path.child("averageValue"), detail));
            }
        }
        "object" => {
            validate_reference(
                get(source, "describedObject"),
                &path.child("describedObject"),
                ApiGroupRule::Optional,
                errors,
            );
            validate_metric_identifier(get(source, "metric"), &path.child("metric"), errors);
            validate_metric_target(target, &target_path, errors);
            if !is_set(target, "value") && !is_set(target, "averageValue") {
                let detail = "must set either a target value or averageValue";
                errors.push(FieldError::required(target_path.child("averageValue"), detail));
            }
        }
        _ => {
            validate_metric_identifier(get(source, "metric"), &path.child("metric"), errors);
            validate_metric_target(target, &target_path, errors);
            let both = (is_set(target, "value"), is_set(target, "averageValue"));
            if both == (false, false) {
                let detail = "must set either a target value for metric or a per-pod target";
                errors.push(FieldError::required(target_path.child("averageValue"), detail));
            } else if both == (true, true) {
                let detail = "may not set both a target value for metric and a per-pod target";
                errors.push(FieldError::forbidden(target_path.child("value"), detail));
            }
        }
    }
}

/// Upstream: `validateMetricTarget`.
fn validate_metric_target(target: &Value, path: &Path, errors: &mut Errors) {
    let kind = text(target, "type");
    if kind.is_empty() {
        errors.push(FieldError::required(path.child("type"), "must specify a metric target type"));
    }
    if !matches!(kind, "Utilization" | "Value" | "AverageValue") {
        let detail = "must be either Utilization, Value, or AverageValue";
        errors.push(FieldError::invalid(path.child("type"), &kind.into(), detail));
    }
    for key in ["value", "averageValue"] {
        if let Some(value) = quantity(get(target, key))
            && value.sign() <= 0
        {
            errors.push(FieldError::invalid(path.child(key), &value.to_string().into(), "must be positive"));
        }
    }
    if let Some(percent) = int(target, "averageUtilization")
        && percent < 1
    {
        let detail = "must be greater than 0";
        errors.push(FieldError::invalid(path.child("averageUtilization"), &percent.into(), detail));
    }
}

/// Upstream: `validateMetricIdentifier`.
fn validate_metric_identifier(metric: &Value, path: &Path, errors: &mut Errors) {
    let name = text(metric, "name");
    if name.is_empty() {
        errors.push(FieldError::required(path.child("name"), "must specify a metric name"));
    } else {
        invalid_each(path.child("name"), name, validate_path_segment_name(name), errors);
    }
}

/// Upstream: `validateBehavior`.
fn validate_behavior(behavior: &Value, path: &Path, errors: &mut Errors) {
    for direction in ["scaleUp", "scaleDown"] {
        let rules = get(behavior, direction);
        if rules.is_object() {
            validate_scaling_rules(rules, &path.child(direction), errors);
        }
    }
}

/// Upstream: `validateScalingRules`.
fn validate_scaling_rules(rules: &Value, path: &Path, errors: &mut Errors) {
    if let Some(seconds) = int(rules, "stabilizationWindowSeconds") {
        let field_path = path.child("stabilizationWindowSeconds");
        if seconds < 0 {
            errors.push(FieldError::invalid(field_path, &seconds.into(), "must be greater than or equal to zero"));
        } else if seconds > WINDOW_SECONDS_MAX {
            let detail = format!("must be less than or equal to {WINDOW_SECONDS_MAX}");
            errors.push(FieldError::invalid(field_path, &seconds.into(), &detail));
        }
    }
    optional_one_of(rules, "selectPolicy", &["Disabled", "Max", "Min"], path, errors);
    let list = path.child("policies");
    let policies = items(rules, "policies");
    if policies.is_empty() {
        errors.push(FieldError::required(list, "must specify at least one Policy"));
    }
    for (i, policy) in policies.iter().enumerate() {
        let path = list.index(i);
        one_of(policy, "type", &["Percent", "Pods"], &path, errors);
        for key in ["value", "periodSeconds"] {
            let n = int(policy, key).unwrap_or(0);
            if n <= 0 {
                errors.push(FieldError::invalid(path.child(key), &n.into(), "must be greater than zero"));
            } else if key == "periodSeconds" && n > PERIOD_SECONDS_MAX {
                let detail = format!("must be less than or equal to {PERIOD_SECONDS_MAX}");
                errors.push(FieldError::invalid(path.child(key), &n.into(), &detail));
            }
        }
    }
    if let Some(tolerance) = quantity(get(rules, "tolerance"))
        && tolerance.sign() < 0
    {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(path.child("tolerance"), &tolerance.to_string().into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn empty_values_are_not_treated_as_unset() {
        let policies = json!([{"type": "Pods", "value": 1, "periodSeconds": 1}]);
        for (rules, fields) in [
            (json!({"policies": policies}), vec![]),
            (json!({"policies": policies, "selectPolicy": ""}), vec!["r.selectPolicy"]),
            (json!({"policies": []}), vec!["r.policies"]),
        ] {
            let mut errors = Errors::new();
            validate_scaling_rules(&rules, &Path::new("r"), &mut errors);
            assert_eq!(errors.iter().map(|error| &*error.field).collect::<Vec<_>>(), fields, "{rules}");
        }
    }
}
