//! Feature gates of pods that act outside their kind's hooks, and autoscalers as written through autoscaling/v1.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server, emulating};

const PODS: &str = "/api/v1/namespaces/default/pods";
const V1: &str = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
const V2: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";

async fn start(release: Release, gates: &[&str], enabled: bool) -> Server {
    let feature_gates = gates.iter().map(|gate| format!("{gate}={enabled}")).collect();
    Server::with_config(Config { feature_gates, ..emulating(release) }).await
}

fn autoscaler(annotations: Value) -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    json!({"metadata": {"name": "a", "annotations": annotations}, "spec": {"scaleTargetRef": target, "maxReplicas": 3}})
}

fn annotate(key: &str, value: &Value) -> Value {
    json!({"metadata": {"annotations": {(key): value.to_string()}}})
}

#[tokio::test]
async fn binding_copies_labels_and_clears_the_nomination_only_with_the_gates() {
    const ZONE: &str = "topology.kubernetes.io/zone";
    for enabled in [false, true] {
        let gates = ["PodTopologyLabelsAdmission", "ClearingNominatedNodeNameAfterBinding"];
        let server = start(Release::LATEST, &gates, enabled).await;
        server
            .post("/api/v1/nodes", &json!({"metadata": {"name": "n", "labels": {(ZONE): "z"}}}))
            .await
            .is(201);

        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        server.post(PODS, &pod).await.is(201);
        server
            .patch(&format!("{PODS}/p/status"), MERGE, &json!({"status": {"nominatedNodeName": "n"}}))
            .await
            .is(200);

        let binding = json!({"metadata": {"name": "p", "labels": {"a": "b"}}, "target": {"kind": "Node", "name": "n"}});
        server.post(&format!("{PODS}/p/binding"), &binding).await.is(201);
        let pod = server.get(&format!("{PODS}/p")).await.json();
        let labels = if enabled { json!({"a": "b", (ZONE): "z"}) } else { Value::Null };
        assert_eq!(pod["metadata"]["labels"], labels);
        assert_eq!(pod["status"]["nominatedNodeName"].is_null(), enabled);
    }
}

#[tokio::test]
async fn declared_features_are_stored_and_required_only_with_the_gate() {
    // The gate takes the resizing of init containers off with it, so validation rejects what admission would have.
    for (enabled, code) in [(false, 422), (true, 403)] {
        let server = start(Release::BASELINE, &["NodeDeclaredFeatures"], enabled).await;
        let status = json!({"allocatable": {"cpu": "8"}, "declaredFeatures": ["Other"]});
        let node = server
            .post("/api/v1/nodes", &json!({"metadata": {"name": "n"}, "status": status}))
            .await
            .is(201);
        assert_eq!(node.json()["status"]["declaredFeatures"].is_array(), enabled);

        let cpu = |amount: &str| json!([{"name": "i", "image": "i", "resources": {"requests": {"cpu": amount}}}]);
        let spec = json!({"nodeName": "n", "initContainers": cpu("1"), "containers": [{"name": "c", "image": "i"}]});
        let mut pod = server
            .post(PODS, &json!({"metadata": {"name": "p"}, "spec": spec}))
            .await
            .is(201)
            .json();
        pod["spec"]["initContainers"][0]["resources"]["requests"]["cpu"] = "2".into();
        server.put(&format!("{PODS}/p/resize"), &pod).await.is(code);
    }
}

#[tokio::test]
async fn status_writes_through_v1_own_the_cpu_utilization() {
    let server = Server::start().await;
    let status = json!({"currentReplicas": 1, "desiredReplicas": 1, "currentCPUUtilizationPercentage": 55});
    for (created_at, verb) in [V1, V2]
        .into_iter()
        .flat_map(|path| ["put", "patch", "apply"].map(|verb| (path, verb)))
    {
        server.post(created_at, &autoscaler(json!({}))).await.is(201);
        let path = format!("{V1}/a/status?fieldManager=controller");
        let mut body =
            json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"}});
        if verb == "put" {
            body = server.get(&format!("{V1}/a")).await.json();
        }

        body["status"] = status.clone();
        let written = match verb {
            "put" => server.put(&path, &body).await,
            "patch" => server.patch(&path, MERGE, &body).await,
            _ => {
                server
                    .patch(&format!("{path}&force=true"), "application/apply-patch+yaml", &body)
                    .await
            }
        };

        for hpa in [written.is(200).json(), server.get(&format!("{V1}/a")).await.json()] {
            assert_eq!(hpa["status"], status, "{verb}");
            let entries = hpa["metadata"]["managedFields"].as_array().unwrap();
            let entry = entries.iter().find(|entry| entry["manager"] == "controller").unwrap();
            let owned = &entry["fieldsV1"]["f:status"]["f:currentCPUUtilizationPercentage"];
            assert!(owned.is_object(), "{verb} after {created_at}: {entry}");
        }
        server.delete(&format!("{V1}/a")).await.is(200);
    }
}

#[tokio::test]
async fn v1_annotations_count_as_spec_or_status_for_the_generation() {
    let server = Server::start().await;
    let conditions = json!([{"type": "AbleToScale", "status": "True", "observedGeneration": 1}]);
    let created = server
        .post(V1, &autoscaler(json!({(CONDITIONS): conditions.to_string()})))
        .await
        .is(201)
        .json();
    assert!(created["metadata"]["generation"] == 1 && created["metadata"]["annotations"].is_null(), "{created}");

    let behavior = json!({"ScaleDown": {"Policies": [{"Type": "Pods", "Value": 1, "PeriodSeconds": 60}]}});
    for (path, patch, generation) in [
        ("a/status", annotate(CONDITIONS, &conditions), 1),
        ("a", annotate("note", &json!(1)), 1),
        ("a", annotate(BEHAVIOR, &behavior), 2),
        ("a", annotate("note", &json!(2)), 2),
    ] {
        let hpa = server.patch(&format!("{V1}/{path}"), MERGE, &patch).await.is(200).json();
        assert_eq!(hpa["metadata"]["generation"], generation, "{patch}");
    }
    assert_eq!(server.get(&format!("{V2}/a")).await.json()["status"]["conditions"][0]["observedGeneration"], 1);
}

#[tokio::test]
async fn v1_annotations_do_not_smuggle_disabled_fields() {
    let server = start(Release::BASELINE, &["HPAConfigurableTolerance"], false).await;
    let rules = json!({"Tolerance": "0.5", "Policies": [{"Type": "Pods", "Value": 1, "PeriodSeconds": 60}]});
    server
        .post(V1, &autoscaler(json!({(BEHAVIOR): json!({"ScaleUp": rules}).to_string()})))
        .await
        .is(201);

    let conditions = json!([{"type": "AbleToScale", "status": "True", "observedGeneration": 1}]);
    server
        .patch(&format!("{V1}/a/status"), MERGE, &annotate(CONDITIONS, &conditions))
        .await
        .is(200);

    let hpa = server.get(&format!("{V2}/a")).await.json();
    let rules = &hpa["spec"]["behavior"]["scaleUp"];
    let condition = &hpa["status"]["conditions"][0];
    assert!(rules["policies"][0]["value"] == 1 && rules["tolerance"].is_null(), "{rules}");
    assert!(condition["type"] == "AbleToScale" && condition["observedGeneration"].is_null(), "{condition}");
}

const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";

fn daemon_set(spec: &Value) -> Value {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec});
    json!({"metadata": {"name": "d"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}})
}

#[tokio::test]
async fn privileged_containers_are_rejected_by_default() {
    let server = Server::with_config(emulating(Release::LATEST)).await;
    for context in [json!({"privileged": true}), json!({"windowsOptions": {"hostProcess": true}})] {
        let spec =
            json!({"hostNetwork": true, "containers": [{"name": "c", "image": "i", "securityContext": context}]});
        let pod = json!({"metadata": {"name": "p"}, "spec": spec});
        for (path, object) in [(PODS, pod), (DAEMON_SETS, daemon_set(&spec))] {
            let message = server.post(path, &object).await.is(422).message();
            assert!(message.ends_with("disallowed by cluster policy"), "{message}");
        }
    }
}

#[tokio::test]
async fn the_template_generation_must_be_a_number() {
    const KEY: &str = "deprecated.daemonset.template.generation";
    let server = Server::start().await;
    let path = format!("{DAEMON_SETS}/d");
    let mut set = daemon_set(&json!({"containers": [{"name": "c", "image": "i"}]}));
    server.post(DAEMON_SETS, &set).await.is(201);
    set["metadata"]["annotations"] = json!({(KEY): "one"});
    for response in [server.put(&path, &set).await.is(400), server.patch(&path, MERGE, &set).await.is(422)] {
        assert!(response.message().ends_with(r#"parsing "one": invalid syntax"#), "{}", response.message());
    }
}

#[tokio::test]
async fn the_labels_of_a_scale_are_validated_only_before_1_37() {
    const CONTROLLERS: &str = "/api/v1/namespaces/default/replicationcontrollers";
    for (minor, code) in [(36, 422), (37, 200)] {
        let server = Server::with_config(emulating(Release::new(minor))).await;
        let spec = json!({"containers": [{"name": "c", "image": "i"}]});
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec});
        let controller = json!({"metadata": {"name": "r"}, "spec": {"template": template}});
        server.post(CONTROLLERS, &controller).await.is(201);

        let scale = json!({"metadata": {"name": "r", "labels": {"no key": ""}}, "spec": {"replicas": 2}});
        server.put(&format!("{CONTROLLERS}/r/scale"), &scale).await.is(code);
    }
}
