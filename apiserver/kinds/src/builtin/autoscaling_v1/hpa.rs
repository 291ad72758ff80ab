//! The autoscaling/v1 view of HorizontalPodAutoscaler. CPU utilization is a field, and all newer features are
//! annotations.

use kuorum_schema::api::autoscaling_v1::{
    HorizontalPodAutoscalerSpec as V1Spec, HorizontalPodAutoscalerStatus as V1Status,
};
use kuorum_schema::api::autoscaling_v2::{
    HorizontalPodAutoscaler as Hpa, HorizontalPodAutoscalerBehavior as Behavior, MetricSpec, MetricStatus,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::name;
use kuorum_schema::{Value, catalog, gated, json};

use super::annotations;
use super::go_json::{self, GoType};
use crate::builtin::autoscaling_v2::{hpa as v2, validate};
use crate::equality::equal;
use crate::field::Errors;
use crate::hooks::{Context, Hooks, Written, untyped};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    desired_state_changed: Some(|new, old| !equal(Hpa::of(&as_stored(new)).spec(), Hpa::of(&as_stored(old)).spec())),
    from_storage: Some(from_v2),
    to_storage: Some(convert_to_v2),
    default_stored: Some(|hpa| v2::default(Hpa::of_mut(hpa))),
    restore_stored: Some(restore_stored),
    validate_create: Some(|hpa, context| validate_spec(hpa, None, context.features)),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => validate::validate_status(Hpa::of(&as_stored(new))),
        _ => validate_spec(new, Some(Hpa::of(&as_stored(old))), context.features),
    }),
    table: untyped!(v2::HOOKS).table,
    ..Hooks::NONE
};

/// Converts to the storage version (v2) without defaulting it. Validation runs on this form and reports its field
/// paths.
fn as_stored(hpa: &Value) -> Value {
    let mut stored = hpa.clone();
    convert_to_v2(&mut stored);
    stored
}

fn validate_spec(hpa: &Value, old: Option<&Hpa>, features: Features) -> Errors {
    let mut stored = as_stored(hpa);
    if !features.has(Change::OPTIONAL_OBJECT_METRIC_VALUE) {
        let metrics = Hpa::of_mut(&mut stored).spec_mut().or_insert().metrics_mut().items();
        for source in metrics.filter_map(|metric| metric.object_mut().existing()) {
            source.target_mut().or_insert().value_mut().set_default("0");
        }
    }
    validate::validate_autoscaler(Hpa::of(&stored), old, features)
}

/// A round trip through v1 reorders the metrics and loses some of their values, so what the request may not change is
/// taken from the stored object.
fn restore_stored(new: &mut Value, old: &Value, written: Option<Written<'_>>) {
    let written_part = written.map(|written| written.part);
    for part in [Hpa::SPEC, Hpa::STATUS].into_iter().filter(|part| Some(*part) != written_part) {
        new.set_member(part, old[part].clone());
    }

    // If a utilization comes without an annotation, its zero value stems from the one that `default` adds.
    if written.is_some_and(|written| written.part == Hpa::STATUS && !annotates_current_metrics(written.undefaulted))
        && let Some(status) = Hpa::of_mut(new).status_mut().existing()
        && let [metric] = status.current_metrics().as_slice()
        && let current = MetricStatus::of(metric).resource().current()
        && let (true, Some(percent), Some("0")) =
            (is_cpu(metric), current.average_utilization(), current.average_value())
    {
        status
            .current_metrics_mut()
            .set(vec![annotations::cpu_metric(name::CURRENT, &percent.into())]);
    }
}

fn annotates_current_metrics(hpa: &Value) -> bool {
    let annotation = Hpa::of(hpa).metadata().annotations().raw().get(annotations::CURRENT_METRICS);
    let metrics = annotation.and_then(|text| go_json::decode(text.as_str()?, &go_json::METRIC_STATUSES));
    matches!(metrics, Some(Value::Array(_)))
}

/// Also round-trips through v2, as every read does, so that the generated annotations get a field manager.
fn default(hpa: &mut Value) {
    Hpa::of_mut(hpa).spec_mut().or_insert().min_replicas_mut().set_default(1);
    convert_to_v2(hpa);
    from_v2(hpa);
}

/// Clears the part of the status that annotations hold.
fn prepare_create(hpa: &mut Value, context: &Context) {
    convert_to_v2(hpa);
    hpa.set_member(Hpa::STATUS, Value::Null);
    drop_disabled(hpa, &Value::Null, context.features);
    from_v2(hpa);
}

/// Drops the disabled fields of an autoscaler in v2. The schema of v1 does not show those that annotations carry.
fn drop_disabled(hpa: &mut Value, old: &Value, features: Features) {
    if let Some(schema) = catalog().kind("autoscaling", "v2", "HorizontalPodAutoscaler") {
        gated::drop_disabled(hpa, &schema, old, features);
    }
}

/// Restores the part that the request may not change, which is partly held in annotations that the client may have
/// omitted.
fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    let kept = if context.subresource == "status" { Hpa::SPEC } else { Hpa::STATUS };
    convert_to_v2(new);
    let old = as_stored(old);
    new.set_member(kept, old[kept].clone());
    drop_disabled(new, &old, context.features);
    from_v2(new);
}

fn is_cpu(metric: &Value) -> bool {
    let metric = MetricSpec::of(metric);
    metric.r#type() == "Resource" && metric.resource().name() == "cpu"
}

/// Upstream: `Convert_autoscaling_HorizontalPodAutoscaler_To_v1_HorizontalPodAutoscaler`.
fn from_v2(hpa: &mut Value) {
    let hpa = Hpa::of_mut(hpa);
    hpa.api_version_mut().set("autoscaling/v1");
    let mut annotation_values: Vec<(&str, String)> = Vec::new();

    if let Some(spec) = hpa.spec_mut().existing() {
        if let Some(Value::Array(metrics)) = spec.metrics_mut().remove() {
            // Only CPU utilization has a v1 field. An absolute CPU value is annotated like any other metric.
            let utilization = |metric: &Value| MetricSpec::of(metric).resource().target().average_utilization();
            let has_field = |metric: &&Value| is_cpu(metric) && utilization(metric).is_some();
            if let Some(metric) = metrics.iter().find(has_field) {
                V1Spec::of_mut(spec)
                    .target_cpu_utilization_percentage_mut()
                    .set(utilization(metric));
            }

            let others = metrics.iter().filter(|metric| !has_field(metric));
            let others: Vec<Value> = others.map(|metric| annotations::metric_to_v1(metric, name::TARGET)).collect();
            if !others.is_empty() {
                annotation_values.push((annotations::METRICS, go_json::encode(&others.into(), &go_json::METRIC_SPECS)));
            }
        }

        if let Some(behavior) = spec.behavior_mut().remove() {
            annotation_values.push((annotations::BEHAVIOR, annotations::behavior_to_text(Behavior::of(&behavior))));
        }
    }

    if let Some(status) = hpa.status_mut().existing() {
        if let Some(Value::Array(metrics)) = status.current_metrics_mut().remove() {
            let cpu = metrics.iter().filter(|metric| is_cpu(metric));
            let mut percent =
                cpu.filter_map(|metric| MetricStatus::of(metric).resource().current().average_utilization());
            if let Some(percent) = percent.next_back() {
                V1Status::of_mut(status).current_cpu_utilization_percentage_mut().set(percent);
            }

            // CPU is included, because the v1 field holds the utilization but not the raw value.
            if !metrics.is_empty() {
                let all: Value = metrics
                    .iter()
                    .map(|metric| annotations::metric_to_v1(metric, name::CURRENT))
                    .collect();
                annotation_values
                    .push((annotations::CURRENT_METRICS, go_json::encode(&all, &go_json::METRIC_STATUSES)));
            }
        }

        if let Some(Value::Array(conditions)) = status.conditions_mut().remove()
            && !conditions.is_empty()
        {
            annotation_values
                .push((annotations::CONDITIONS, go_json::encode(&Value::Array(conditions), &go_json::CONDITIONS)));
        }
    }

    for (key, text) in annotation_values {
        hpa.metadata_mut().or_insert().annotations_mut().insert(key, text);
    }
}

/// Converts without defaulting. Upstream: `Convert_v1_HorizontalPodAutoscaler_To_autoscaling_HorizontalPodAutoscaler`.
pub fn convert_to_v2(hpa: &mut Value) {
    let hpa = Hpa::of_mut(hpa);
    hpa.api_version_mut().set("autoscaling/v2");
    let annotation_values = hpa.metadata().annotations().raw().clone();
    let decode_annotation =
        |key: &str, go_type: &GoType| go_json::decode(annotation_values.get(key)?.as_str()?, go_type);

    if let Some(spec) = hpa.spec_mut().existing() {
        let mut metrics = Vec::new();
        if let Some(Value::Array(others)) = decode_annotation(annotations::METRICS, &go_json::METRIC_SPECS) {
            metrics.extend(others.iter().map(|m| annotations::metric_to_v2(m, name::TARGET)));
        }

        if let Some(percent) = V1Spec::of_mut(spec)
            .target_cpu_utilization_percentage_mut()
            .remove()
            .filter(|p| !p.is_null())
        {
            metrics.push(annotations::cpu_metric(name::TARGET, &percent));
        }

        if metrics.is_empty() {
            // The v1 default is applied here, where all metrics are known.
            metrics.push(annotations::cpu_metric(name::TARGET, &v2::CPU_PERCENT.into()));
        }

        spec.metrics_mut().set(metrics);
        let behavior = decode_annotation(annotations::BEHAVIOR, &go_json::BEHAVIOR);
        if let Some(behavior) = behavior.filter(|behavior| behavior != &json!({})) {
            spec.behavior_mut().set(behavior);
        }
    }

    // A status without counters may consist of its annotations alone.
    if [annotations::CURRENT_METRICS, annotations::CONDITIONS]
        .iter()
        .any(|key| annotation_values.get(*key).is_some())
    {
        hpa.status_mut().or_insert();
    }

    if let Some(status) = hpa.status_mut().existing() {
        let percent = V1Status::of_mut(status)
            .current_cpu_utilization_percentage_mut()
            .remove()
            .filter(|p| !p.is_null());

        // The annotation is complete, so it takes precedence over the field.
        let metrics: Vec<Value> = match decode_annotation(annotations::CURRENT_METRICS, &go_json::METRIC_STATUSES) {
            Some(Value::Array(all)) => all.iter().map(|m| annotations::metric_to_v2(m, name::CURRENT)).collect(),
            _ => percent
                .iter()
                .map(|percent| annotations::cpu_metric(name::CURRENT, percent))
                .collect(),
        };
        if !metrics.is_empty() {
            status.current_metrics_mut().set(metrics);
        }

        if let Some(conditions) = decode_annotation(annotations::CONDITIONS, &go_json::CONDITIONS) {
            status.conditions_mut().set(conditions);
        }
    }
    v2::drop_round_trip_annotations(hpa);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_v2(hpa: &mut Value) {
        convert_to_v2(hpa);
        v2::default(Hpa::of_mut(hpa));
    }

    #[test]
    fn omitted_annotations_do_not_clear_preserved_fields() {
        let status = json!({"currentReplicas": 1, "desiredReplicas": 1, "conditions": [{"type": "AbleToScale", "status": "True"}],
            "currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 5}}}]});
        let behavior = json!({"scaleUp": {"selectPolicy": "Min", "policies": [{"type": "Pods", "value": 2, "periodSeconds": 30}]}});
        let mut old = json!({"metadata": {}, "spec": {"minReplicas": 1, "maxReplicas": 2, "behavior": behavior}, "status": status});
        from_v2(&mut old);

        for (subresource, kept, value) in
            [("status", "/spec/behavior", &behavior), ("", "/status/conditions", &status["conditions"])]
        {
            let mut new = old.clone();
            Hpa::of_mut(&mut new).metadata_mut().remove();
            prepare_update(&mut new, &old, &Context { subresource, ..Context::default() });
            assert_eq!(as_stored(&new).pointer(kept), Some(value), "{new}");
        }
    }

    #[test]
    fn cpu_utilization_and_cpu_value_coexist() {
        let cpu_metric = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "500m"}}});
        let mut hpa = json!({"metadata": {}, "spec": {"maxReplicas": 2, "metrics": [cpu_metric]}});
        from_v2(&mut hpa);
        assert_eq!(hpa["spec"], json!({"maxReplicas": 2}));

        hpa["spec"]["targetCPUUtilizationPercentage"] = 33.into();
        default(&mut hpa);
        assert_eq!(hpa["spec"]["targetCPUUtilizationPercentage"], 33);
        assert_eq!(
            as_stored(&hpa)["spec"]["metrics"],
            json!([cpu_metric, annotations::cpu_metric(name::TARGET, &33.into())])
        );
    }

    #[test]
    fn default_cpu_utilization_is_set_during_defaulting() {
        let mut hpa = json!({"metadata": {}, "spec": {"maxReplicas": 2}});
        default(&mut hpa);
        assert_eq!(
            hpa,
            json!({"apiVersion": "autoscaling/v1", "metadata": {}, "spec": {"maxReplicas": 2, "minReplicas": 1, "targetCPUUtilizationPercentage": 80}})
        );
    }

    #[test]
    fn current_utilization_is_annotated_during_defaulting() {
        let mut hpa = json!({"spec": {"maxReplicas": 2}, "status": {"currentCPUUtilizationPercentage": 55}});
        default(&mut hpa);
        assert_eq!(
            hpa["metadata"]["annotations"][annotations::CURRENT_METRICS],
            r#"[{"type":"Resource","resource":{"name":"cpu","currentAverageUtilization":55,"currentAverageValue":"0"}}]"#
        );

        let current_after = |undefaulted: &Value| {
            let mut stored = as_stored(&hpa);
            restore_stored(&mut stored, &json!({}), Some(Written { part: Hpa::STATUS, undefaulted }));
            stored["status"]["currentMetrics"][0]["resource"]["current"].clone()
        };
        assert_eq!(current_after(&json!({})), json!({"averageUtilization": 55}));
        assert_eq!(current_after(&hpa), json!({"averageUtilization": 55, "averageValue": "0"}));

        let once = hpa.clone();
        default(&mut hpa);
        assert_eq!(hpa, once);
    }

    #[test]
    fn metric_without_a_source_gains_none() {
        let status = json!({"currentMetrics": [{"type": ""}]});
        let mut hpa = json!({"metadata": {}, "status": status});
        from_v2(&mut hpa);
        assert_eq!(hpa["metadata"]["annotations"][annotations::CURRENT_METRICS], r#"[{"type":""}]"#);
        assert_eq!(as_stored(&hpa)["status"], status);
    }

    #[test]
    fn annotations_are_validated_before_defaulting() {
        let hpa = |behavior: &str| {
            json!({"metadata": {"annotations": {(annotations::BEHAVIOR): behavior}}, "spec": {"minReplicas": 1, "maxReplicas": 2,
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}}})
        };
        for (behavior, field) in [
            (r#"{"ScaleUp":{"Policies":[]}}"#, Some("spec.behavior.scaleUp.policies")),
            (r#"{"ScaleUp":null,"ScaleDown":null}"#, None),
            ("no JSON", None),
        ] {
            let errors = validate::validate_autoscaler(Hpa::of(&as_stored(&hpa(behavior))), None, Features::default());
            assert_eq!(errors.first().map(|error| &*error.field), field, "{behavior}");
        }

        let mut empty = hpa("{}");
        to_v2(&mut empty);
        assert_eq!(empty["spec"]["behavior"], Value::Null);
    }

    #[test]
    fn v2_fields_round_trip_through_annotations() {
        let stored = json!({"apiVersion": "autoscaling/v2", "metadata": {}, "spec": {"minReplicas": 2, "maxReplicas": 9,
            "metrics": [
                {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "100Mi"}}},
                {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}],
            "behavior": {"scaleUp": {"policies": [{"type": "Pods", "value": 2, "periodSeconds": 30}],
                                     "selectPolicy": "Max", "stabilizationWindowSeconds": 0},
                         "scaleDown": {"policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}],
                                       "selectPolicy": "Max"}}}});

        let mut hpa = stored.clone();
        from_v2(&mut hpa);
        assert_eq!(hpa["spec"]["targetCPUUtilizationPercentage"], 50);
        assert_eq!(
            hpa["metadata"]["annotations"][annotations::METRICS],
            r#"[{"type":"Resource","resource":{"name":"memory","targetAverageValue":"100Mi"}}]"#
        );
        assert_eq!(
            hpa["metadata"]["annotations"][annotations::BEHAVIOR],
            r#"{"ScaleUp":{"StabilizationWindowSeconds":0,"SelectPolicy":"Max","Policies":[{"Type":"Pods","Value":2,"PeriodSeconds":30}],"Tolerance":null},"ScaleDown":{"StabilizationWindowSeconds":null,"SelectPolicy":"Max","Policies":[{"Type":"Percent","Value":100,"PeriodSeconds":15}],"Tolerance":null}}"#
        );

        to_v2(&mut hpa);
        assert_eq!(hpa, stored);
    }
}
