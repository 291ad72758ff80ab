//! Validation of HorizontalPodAutoscaler in its storage version. Upstream: `pkg/apis/autoscaling/validation`.

use kuorum_schema::Value;
use kuorum_schema::api::autoscaling_v2::{
    ContainerResourceMetricSource, CrossVersionObjectReference, HPAScalingPolicy, HPAScalingRules,
    HorizontalPodAutoscaler as Hpa, HorizontalPodAutoscalerBehavior, HorizontalPodAutoscalerCondition,
    HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus, MetricIdentifier, MetricSpec, MetricTarget,
    ObjectMetricSource,
};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names::{validate_dns1123_label, validate_path_segment_name};
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError, Origin};
use crate::path::Path;
use crate::pod_template::resources::quantity;
use crate::pod_template::validate::validate_container_resource_name;
use crate::validators::{invalid_each, non_negative, one_of, optional_one_of};

/// Longest stabilization window and policy period, in seconds.
const WINDOW_SECONDS_MAX: i64 = 3600;
const PERIOD_SECONDS_MAX: i64 = 1800;
const METRIC_TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];
/// Each metric type and its source field, in upstream's validation order.
const METRIC_SOURCES: [(&str, Name); 5] = [
    ("Object", MetricSpec::OBJECT),
    ("External", MetricSpec::EXTERNAL),
    ("Pods", MetricSpec::PODS),
    ("Resource", MetricSpec::RESOURCE),
    ("ContainerResource", MetricSpec::CONTAINER_RESOURCE),
];

/// Validates a new autoscaler, or an update of `old`. Upstream: `validateHorizontalPodAutoscalerSpec`.
pub fn validate_autoscaler(hpa: &Hpa, old: Option<&Hpa>, features: Features) -> Errors {
    let mut errors = Errors::new();
    let spec = hpa.spec();
    let path = Path::SPEC;
    let min_replicas = spec.min_replicas();
    let max_replicas = spec.max_replicas();
    let may_be_zero =
        features.enabled(Gate::HPAScaleToZero) || old.is_some_and(|old| old.spec().min_replicas() == Some(0));
    let lowest = i64::from(!may_be_zero);

    if let Some(n) = min_replicas
        && n < lowest
    {
        let detail = format!("must be greater than or equal to {lowest}");
        errors.push(FieldError::invalid(path.child(HorizontalPodAutoscalerSpec::MIN_REPLICAS), &n.into(), &detail));
    }

    if max_replicas == 0 {
        errors.push(FieldError::required(
            path.child(HorizontalPodAutoscalerSpec::MAX_REPLICAS),
            "must be set and greater than 0",
        ));
    } else if max_replicas < 0 {
        let detail = "must be greater than or equal to 1";
        errors.push(FieldError::invalid(
            path.child(HorizontalPodAutoscalerSpec::MAX_REPLICAS),
            &max_replicas.into(),
            detail,
        ));
    }

    if min_replicas.is_some_and(|n| max_replicas < n) {
        let detail = "must be greater than or equal to `minReplicas`";
        let field = path.child(HorizontalPodAutoscalerSpec::MAX_REPLICAS);
        errors.push(FieldError::invalid(field, &max_replicas.into(), detail).with_origin(Origin::Relation));
    }

    let target = spec.scale_target_ref();
    let target_unchanged = |old: &Hpa| {
        let before = old.spec().scale_target_ref();
        target.kind() == before.kind() && target.api_version() == before.api_version()
    };
    let group = match () {
        () if old.is_some_and(target_unchanged) => ApiGroupRule::Any,
        // This is the only scalable kind in the core group.
        () if target.kind() == "ReplicationController" => ApiGroupRule::Optional,
        () => ApiGroupRule::Required,
    };
    validate_reference(target, &path.child(HorizontalPodAutoscalerSpec::SCALE_TARGET_REF), group, &mut errors);

    let mut old_metrics = old.into_iter().flat_map(|old| old.spec().metrics());
    let was_malformed = old_metrics.any(|metric| is_malformed(metric.object().described_object().api_version()));
    let group = if was_malformed { ApiGroupRule::Any } else { ApiGroupRule::Optional };
    validate_metrics(spec, group, &path.child(HorizontalPodAutoscalerSpec::METRICS), &mut errors);
    validate_behavior(spec.behavior(), &path.child(HorizontalPodAutoscalerSpec::BEHAVIOR), &mut errors);
    errors
}

/// Upstream: `ValidateHorizontalPodAutoscalerStatusUpdate`.
pub fn validate_status(hpa: &Hpa) -> Errors {
    let mut errors = Errors::new();
    let path = Path::STATUS;
    let conditions = path.child(HorizontalPodAutoscalerStatus::CONDITIONS);
    for (i, condition) in hpa.status().conditions().iter().enumerate() {
        non_negative(
            condition,
            HorizontalPodAutoscalerCondition::OBSERVED_GENERATION,
            &conditions.index(i),
            &mut errors,
        );
    }

    for key in [HorizontalPodAutoscalerStatus::CURRENT_REPLICAS, HorizontalPodAutoscalerStatus::DESIRED_REPLICAS] {
        non_negative(hpa.status(), key, &path, &mut errors);
    }
    errors
}

/// Whether a reference's `apiVersion` must include an API group.
#[derive(Clone, Copy)]
enum ApiGroupRule {
    Required,
    Optional,
    /// Any value is accepted, because the old object may predate the rule.
    Any,
}

/// Upstream: `ValidateCrossVersionObjectReference`.
fn validate_reference(reference: &CrossVersionObjectReference, path: &Path, group: ApiGroupRule, errors: &mut Errors) {
    for (key, value) in [("kind", reference.kind()), ("name", reference.name())] {
        if value.is_empty() {
            errors.push(FieldError::required(path.child(key), ""));
        } else {
            invalid_each(path.child(key), value, validate_path_segment_name(value), errors);
        }
    }

    let version = reference.api_version();
    let field_path = path.child(CrossVersionObjectReference::API_VERSION);
    let has_group = version.split_once('/').is_some_and(|(group, _)| !group.is_empty());
    if matches!(group, ApiGroupRule::Any) {
        return;
    }

    if is_malformed(version) {
        let detail = format!("unexpected GroupVersion string: {version}");
        errors.push(FieldError::invalid(field_path, &version.into(), &detail));
    } else if matches!(group, ApiGroupRule::Required) && !has_group {
        errors.push(FieldError::invalid(field_path, &version.into(), "apiVersion must specify API group"));
    }
}

fn is_malformed(api_version: &str) -> bool {
    api_version.matches('/').count() > 1
}

/// Upstream: `validateMetrics`.
fn validate_metrics(spec: &HorizontalPodAutoscalerSpec, group: ApiGroupRule, path: &Path, errors: &mut Errors) {
    let list = spec.metrics();
    for (i, metric) in list.iter().enumerate() {
        validate_metric_spec(metric, group, &path.index(i), errors);
    }

    let scales_to_zero = spec.min_replicas() == Some(0);
    if scales_to_zero && !list.iter().any(|m| matches!(m.r#type(), "Object" | "External")) {
        let detail = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(FieldError::forbidden(path, detail));
    }
}

/// Upstream: `validateMetricSpec`.
fn validate_metric_spec(metric: &MetricSpec, group: ApiGroupRule, path: &Path, errors: &mut Errors) {
    let kind = metric.r#type();
    let unknown = || FieldError::not_supported(path.child(MetricSpec::TYPE), &kind.into(), &METRIC_TYPES);
    if kind.is_empty() {
        errors.push(FieldError::required(path.child(MetricSpec::TYPE), "must specify a metric source type"));
    }
    if !METRIC_TYPES.contains(&kind) {
        errors.push(unknown());
    }

    let present: Vec<Name> = METRIC_SOURCES
        .iter()
        .map(|(_, field)| *field)
        .filter(|field| metric[field].is_object())
        .collect();
    if let Some(first) = present.first() {
        validate_source(&metric[first], *first, group, &path.child(first), errors);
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
fn validate_source(source: &Value, field: Name, group: ApiGroupRule, path: &Path, errors: &mut Errors) {
    // Each source has a subset of the fields of an object source or a container resource source.
    let object = ObjectMetricSource::of(source);
    let resource = ContainerResourceMetricSource::of(source);
    let target = object.target();
    let target_path = path.child(ObjectMetricSource::TARGET);

    match field {
        MetricSpec::RESOURCE | MetricSpec::CONTAINER_RESOURCE => {
            let name = resource.name();
            let container = resource.container();
            if name.is_empty() {
                errors.push(FieldError::required(
                    path.child(ContainerResourceMetricSource::NAME),
                    "must specify a resource name",
                ));
            }

            if field == MetricSpec::CONTAINER_RESOURCE {
                if !name.is_empty() {
                    validate_container_resource_name(name, &path.child(ContainerResourceMetricSource::NAME), errors);
                }

                if container.is_empty() {
                    errors.push(FieldError::required(
                        path.child(ContainerResourceMetricSource::CONTAINER),
                        "must specify a container",
                    ));
                } else {
                    invalid_each(
                        path.child(ContainerResourceMetricSource::CONTAINER),
                        container,
                        validate_dns1123_label(container),
                        errors,
                    );
                }
            }

            validate_metric_target(target, &target_path, errors);
            let average = target.average_value().is_some();
            let percent = target.average_utilization().is_some();
            if average && percent {
                let detail = "may not set both a target raw value and a target utilization";
                errors.push(FieldError::forbidden(target_path.child(MetricTarget::AVERAGE_VALUE), detail));
            } else if !average && !percent {
                let detail = "must set either a target raw value or a target utilization";
                errors.push(FieldError::required(target_path.child(MetricTarget::AVERAGE_UTILIZATION), detail));
            }
        }
        MetricSpec::PODS => {
            validate_metric_identifier(object.metric(), &path.child(ObjectMetricSource::METRIC), errors);
            validate_metric_target(target, &target_path, errors);
            if target.average_value().is_none() {
                let detail = "must specify a positive target averageValue";
                errors.push(FieldError::required(target_path.child(MetricTarget::AVERAGE_VALUE), detail));
            }
        }
        MetricSpec::OBJECT => {
            validate_reference(
                object.described_object(),
                &path.child(ObjectMetricSource::DESCRIBED_OBJECT),
                group,
                errors,
            );
            validate_metric_identifier(object.metric(), &path.child(ObjectMetricSource::METRIC), errors);
            validate_metric_target(target, &target_path, errors);

            if target.value().is_none() && target.average_value().is_none() {
                let detail = "must set either a target value or averageValue";
                errors.push(FieldError::required(target_path.child(MetricTarget::AVERAGE_VALUE), detail));
            }
        }
        _ => {
            validate_metric_identifier(object.metric(), &path.child(ObjectMetricSource::METRIC), errors);
            validate_metric_target(target, &target_path, errors);
            let both = (target.value().is_some(), target.average_value().is_some());
            if both == (false, false) {
                let detail = "must set either a target value for metric or a per-pod target";
                errors.push(FieldError::required(target_path.child(MetricTarget::AVERAGE_VALUE), detail));
            } else if both == (true, true) {
                let detail = "may not set both a target value for metric and a per-pod target";
                errors.push(FieldError::forbidden(target_path.child(MetricTarget::VALUE), detail));
            }
        }
    }
}

/// Upstream: `validateMetricTarget`.
fn validate_metric_target(target: &MetricTarget, path: &Path, errors: &mut Errors) {
    let kind = target.r#type();
    if kind.is_empty() {
        errors.push(FieldError::required(path.child(MetricTarget::TYPE), "must specify a metric target type"));
    }
    if !matches!(kind, "Utilization" | "Value" | "AverageValue") {
        let detail = "must be either Utilization, Value, or AverageValue";
        errors.push(FieldError::invalid_named(path.child(MetricTarget::TYPE), &kind.into(), detail));
    }

    for key in [MetricTarget::VALUE, MetricTarget::AVERAGE_VALUE] {
        if let Some(value) = quantity(&target[key])
            && value.sign() <= 0
        {
            errors.push(FieldError::invalid(path.child(key), &value.to_string().into(), "must be positive"));
        }
    }

    if let Some(percent) = target.average_utilization()
        && percent < 1
    {
        let detail = "must be greater than 0";
        errors.push(FieldError::invalid(path.child(MetricTarget::AVERAGE_UTILIZATION), &percent.into(), detail));
    }
}

/// Upstream: `validateMetricIdentifier`.
fn validate_metric_identifier(metric: &MetricIdentifier, path: &Path, errors: &mut Errors) {
    let name = metric.name();
    if name.is_empty() {
        errors.push(FieldError::required(path.child(MetricIdentifier::NAME), "must specify a metric name"));
    } else {
        invalid_each(path.child(MetricIdentifier::NAME), name, validate_path_segment_name(name), errors);
    }
}

/// Upstream: `validateBehavior`.
fn validate_behavior(behavior: &HorizontalPodAutoscalerBehavior, path: &Path, errors: &mut Errors) {
    for (direction, rules) in [("scaleUp", behavior.scale_up()), ("scaleDown", behavior.scale_down())] {
        if rules.is_object() {
            validate_scaling_rules(rules, &path.child(direction), errors);
        }
    }
}

/// Upstream: `validateScalingRules`.
fn validate_scaling_rules(rules: &HPAScalingRules, path: &Path, errors: &mut Errors) {
    if let Some(seconds) = rules.stabilization_window_seconds() {
        let field_path = path.child(HPAScalingRules::STABILIZATION_WINDOW_SECONDS);
        if seconds < 0 {
            errors.push(FieldError::invalid(field_path, &seconds.into(), "must be greater than or equal to zero"));
        } else if seconds > WINDOW_SECONDS_MAX {
            let detail = format!("must be less than or equal to {WINDOW_SECONDS_MAX}");
            errors.push(FieldError::invalid(field_path, &seconds.into(), &detail));
        }
    }

    optional_one_of(rules, HPAScalingRules::SELECT_POLICY, &["Disabled", "Max", "Min"], path, errors);
    let list = path.child(HPAScalingRules::POLICIES);
    let policies = rules.policies();
    if policies.is_empty() {
        errors.push(FieldError::required(list, "must specify at least one Policy"));
    }

    for (i, policy) in policies.iter().enumerate() {
        let path = list.index(i);
        one_of(policy, HPAScalingPolicy::TYPE, &["Percent", "Pods"], &path, errors);
        for (key, n) in [("value", policy.value()), ("periodSeconds", policy.period_seconds())] {
            if n <= 0 {
                errors.push(FieldError::invalid(path.child(key), &n.into(), "must be greater than zero"));
            } else if key == "periodSeconds" && n > PERIOD_SECONDS_MAX {
                let detail = format!("must be less than or equal to {PERIOD_SECONDS_MAX}");
                errors.push(FieldError::invalid(path.child(key), &n.into(), &detail));
            }
        }
    }

    if let Some(tolerance) = quantity(&rules[HPAScalingRules::TOLERANCE])
        && tolerance.sign() < 0
    {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(path.child(HPAScalingRules::TOLERANCE), &tolerance.to_string().into(), detail));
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
            validate_scaling_rules(HPAScalingRules::of(&rules), &Path::new("r"), &mut errors);
            assert_eq!(errors.iter().map(|error| &*error.field).collect::<Vec<_>>(), fields, "{rules}");
        }
    }
}
