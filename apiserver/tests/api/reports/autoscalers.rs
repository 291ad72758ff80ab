//! HorizontalPodAutoscalers of autoscaling/v2 as read and written by autoscaling/v1 clients.

use kuorum_schema::{Value, json};

use super::start;
use crate::harness::MERGE;

const OLD: &str = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
const NEW: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";

fn autoscaler(name: &str, annotations: Value, more: Value) -> Value {
    let mut spec =
        json!({"scaleTargetRef": {"kind": "Deployment", "name": "web", "apiVersion": "apps/v1"}, "maxReplicas": 9});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec})
}

fn resource(name: &str, target: Value) -> Value {
    json!({"type": "Resource", "resource": {"name": name, "target": target}})
}

#[tokio::test]
async fn round_trip_through_v1_is_lossless() {
    let server = start().await;
    let metrics = json!([
        resource("cpu", json!({"type": "Utilization", "averageUtilization": 60})),
        resource("memory", json!({"type": "AverageValue", "averageValue": "0.5Gi"})),
    ]);
    let spec = json!({"metrics": metrics, "behavior": {"scaleDown": {"stabilizationWindowSeconds": 60}}});
    server.post(NEW, &autoscaler("a", json!({"team": "x"}), spec)).await.is(201);

    let mut old = server.get(&format!("{OLD}/a")).await.is(200).json();
    assert_eq!(old["spec"]["targetCPUUtilizationPercentage"], 60);
    assert_eq!(
        old["metadata"]["annotations"][METRICS],
        r#"[{"type":"Resource","resource":{"name":"memory","targetAverageValue":"512Mi"}}]"#
    );

    old["spec"]["targetCPUUtilizationPercentage"] = 75.into();
    server.put(&format!("{OLD}/a"), &old).await.is(200);
    let new = server.get(&format!("{NEW}/a")).await.json();
    let shares: Vec<&Value> = new["spec"]["metrics"]
        .as_array()
        .unwrap()
        .iter()
        .map(|m| &m["resource"]["target"]["averageUtilization"])
        .collect();
    assert_eq!(shares, [&Value::Null, &json!(75)]);
    assert_eq!(new["spec"]["behavior"]["scaleDown"]["stabilizationWindowSeconds"], 60);
    assert_eq!(new["metadata"]["annotations"], json!({"team": "x"}));

    server
        .patch(&format!("{OLD}/a"), MERGE, &json!({"spec": {"targetCPUUtilizationPercentage": null}}))
        .await
        .is(200);
    let new = server.get(&format!("{NEW}/a")).await.json();
    assert_eq!(new["spec"]["metrics"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn v1_annotations_are_parsed_case_insensitively() {
    let server = start().await;
    let behavior =
        r#"{"scaleDown":{"stabilizationWindowSeconds":5,"policies":[{"type":"Pods","value":1,"periodSeconds":60}]}}"#;
    let metrics = r#"[{"Type":"Resource","Resource":{"Name":"memory","TargetAverageValue":"1Gi"}}]"#;
    let notes = json!({BEHAVIOR: behavior, METRICS: metrics});
    server.post(OLD, &autoscaler("b", notes, json!({}))).await.is(201);

    let new = server.get(&format!("{NEW}/b")).await.json();
    assert_eq!(new["spec"]["behavior"]["scaleDown"]["stabilizationWindowSeconds"], 5);
    assert_eq!(
        new["spec"]["metrics"],
        json!([resource("memory", json!({"type": "AverageValue", "averageValue": "1Gi"}))])
    );
    assert_eq!(new["metadata"].get("annotations"), None);

    let wrong = r#"{"scaleDown":{"stabilizationWindowSeconds":5,"policies":[]}}"#;
    let rejected = server
        .post(OLD, &autoscaler("c", json!({BEHAVIOR: wrong}), json!({})))
        .await
        .is(422)
        .json();
    assert_eq!(rejected["details"]["causes"][0]["field"], "spec.behavior.scaleDown.policies");
}

#[tokio::test]
async fn cpu_utilization_and_average_value_coexist() {
    let server = start().await;
    let metrics = json!([resource("cpu", json!({"type": "AverageValue", "averageValue": "500m"}))]);
    server
        .post(NEW, &autoscaler("d", json!({}), json!({"metrics": metrics})))
        .await
        .is(201);

    let patch = json!({"spec": {"targetCPUUtilizationPercentage": 33}});
    let patched = server
        .patch(&format!("{OLD}/d?fieldManager=old"), MERGE, &patch)
        .await
        .is(200)
        .json();
    assert_eq!(patched["spec"]["targetCPUUtilizationPercentage"], 33);

    let new = server.get(&format!("{NEW}/d")).await.json();
    let targets: Vec<&Value> = new["spec"]["metrics"]
        .as_array()
        .unwrap()
        .iter()
        .map(|m| &m["resource"]["target"])
        .collect();
    assert_eq!((&targets[0]["averageValue"], &targets[1]["averageUtilization"]), (&json!("500m"), &json!(33)));

    let entry = patched["metadata"]["managedFields"]
        .as_array()
        .unwrap()
        .iter()
        .find(|entry| entry["manager"] == "old");
    assert!(
        entry.unwrap()["fieldsV1"]["f:spec"]
            .get("f:targetCPUUtilizationPercentage")
            .is_some()
    );

    // The defaulted field has a manager too.
    let created = server
        .post(&format!("{OLD}?fieldManager=old"), &autoscaler("e", json!({}), json!({})))
        .await
        .is(201)
        .json();
    assert_eq!(created["spec"]["targetCPUUtilizationPercentage"], 80);

    let fields = &created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"];
    assert!(fields.get("f:targetCPUUtilizationPercentage").is_some(), "{fields}");
}

#[tokio::test]
async fn conditions_without_a_time_serialize_it_as_null() {
    let server = start().await;
    server.post(NEW, &autoscaler("f", json!({}), json!({}))).await.is(201);
    let status = json!({"status": {"currentReplicas": 1, "desiredReplicas": 1, "conditions": [{"type": "AbleToScale", "status": "True"}]}});
    server.patch(&format!("{NEW}/f/status"), MERGE, &status).await.is(200);

    let old = server.get(&format!("{OLD}/f")).await.json();
    assert_eq!(
        old["metadata"]["annotations"]["autoscaling.alpha.kubernetes.io/conditions"],
        r#"[{"type":"AbleToScale","status":"True","lastTransitionTime":null}]"#
    );
}

#[tokio::test]
async fn status_write_and_deletion_through_v1_leave_the_spec_alone() {
    let server = start().await;
    let cpu = |percent: i64| resource("cpu", json!({"type": "Utilization", "averageUtilization": percent}));
    let metrics = json!([cpu(40), cpu(60), resource("memory", json!({"type": "AverageValue", "averageValue": "1"}))]);
    let mut sent = autoscaler("a", json!({}), json!({"metrics": metrics}));
    sent["metadata"]["finalizers"] = json!(["example.com/wait"]);
    server.post(NEW, &sent).await.is(201);

    // A JSON patch can replace only a field that exists, here with its zero value.
    let patch = json!([{"op": "replace", "path": "/status/currentReplicas", "value": 2}]);
    server
        .patch(&format!("{OLD}/a/status"), "application/json-patch+json", &patch)
        .await
        .is(200);
    server.delete(&format!("{OLD}/a")).await.is(200);
    let stored = server.get(&format!("{NEW}/a")).await.json();
    assert_eq!((&stored["spec"]["metrics"], &stored["status"]["currentReplicas"]), (&metrics, &json!(2)));
}

/// Returns an apply configuration for the autoscaler `a`.
fn configuration(version: &str, spec: Value) -> Value {
    let mut object = autoscaler("a", json!({}), spec);
    object["apiVersion"] = format!("autoscaling/{version}").into();
    object["kind"] = "HorizontalPodAutoscaler".into();
    object
}

#[tokio::test]
async fn an_applied_null_conflicts_only_with_managers_of_its_version() {
    let server = start().await;
    let apply = async |manager: &str, version: &str, replicas: Value| {
        let path = format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers/a");
        server
            .apply(&path, manager, &configuration(version, json!({"minReplicas": replicas})))
            .await
    };

    for (version, other_version) in [("v1", "v2"), ("v2", "v1")] {
        apply("owner", version, json!(2)).await.is(201);
        apply("other", version, Value::Null).await.is(409);

        let cleared = apply("other", other_version, Value::Null).await.is(200).json();
        assert_eq!(cleared["spec"]["minReplicas"], 1, "{other_version}");
        server.delete(&format!("{NEW}/a")).await.is(200);
    }
}

#[tokio::test]
async fn a_manager_in_v1_does_not_keep_an_omitted_field_from_its_default() {
    let server = start().await;
    let path = format!("{NEW}/a");
    server
        .apply(&path, "owner", &configuration("v2", json!({"minReplicas": 2})))
        .await
        .is(201);
    server
        .patch(&format!("{OLD}/a"), MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200);

    let pruned = server
        .apply(&path, "owner", &configuration("v2", json!({})))
        .await
        .is(200)
        .json();
    assert_eq!(pruned["spec"]["minReplicas"], 1);
}

#[tokio::test]
async fn omitted_current_metrics_stay_only_beside_a_manager_in_v1() {
    let server = start().await;
    let current = json!({"averageUtilization": 5, "averageValue": "1"});
    let metrics = json!([{"type": "Resource", "resource": {"name": "cpu", "current": current}}]);
    let apply = async |status: Value| {
        let mut object = configuration("v2", json!({}));
        object["status"] = status;
        server
            .apply(&format!("{NEW}/a/status"), "controller", &object)
            .await
            .is(200)
            .json()
    };

    for (collection, expected) in [(OLD, metrics.clone()), (NEW, Value::Null)] {
        server.post(collection, &autoscaler("a", json!({}), json!({}))).await.is(201);
        apply(json!({"desiredReplicas": 1, "currentMetrics": metrics})).await;

        let pruned = apply(json!({"desiredReplicas": 1})).await;
        assert_eq!(pruned["status"]["currentMetrics"], expected, "{collection}");
        server.delete(&format!("{NEW}/a")).await.is(200);
    }
}

#[tokio::test]
async fn a_cpu_metric_has_a_zero_value_only_if_it_is_annotated() {
    let server = start().await;
    server.post(OLD, &autoscaler("a", json!({}), json!({}))).await.is(201);
    let metrics =
        r#"[{"type":"Resource","resource":{"name":"cpu","currentAverageUtilization":5,"currentAverageValue":"0"}}]"#;
    let annotated = json!({"autoscaling.alpha.kubernetes.io/current-metrics": metrics});

    for (annotations, expected) in [(annotated, json!("0")), (json!({}), Value::Null)] {
        let mut object = autoscaler("a", annotations, json!({}));
        object["status"] = json!({"currentCPUUtilizationPercentage": 5});
        server.put(&format!("{OLD}/a/status"), &object).await.is(200);

        let stored = server.get(&format!("{NEW}/a")).await.json();
        let current = &stored["status"]["currentMetrics"][0]["resource"]["current"];
        assert_eq!(current["averageUtilization"], 5);
        assert_eq!(current["averageValue"], expected);
    }
}
