//! The defaults that a read adds to objects that were stored under an earlier release, or with a gate off.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, catalog, json, protobuf};

use crate::harness::{MERGE, Server, emulating};
use crate::versions::join;

const V1_36: Release = Release::new(36);
const V1_37: Release = Release::new(37);
const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";

fn template(container: &Value) -> Value {
    json!({"metadata": {"name": "a", "labels": {"a": "b"}}, "spec": {"containers": [container]}})
}

fn with_gates(gates: &[&str]) -> Config {
    Config {
        feature_gates: gates.iter().map(|gate| format!("{gate}=true")).collect(),
        runtime_config: vec!["scheduling.k8s.io/v1beta1=true".to_owned()],
        ..emulating(V1_37)
    }
}

/// Returns the only StatefulSet as each kind of read shows it.
async fn every_read(server: &Server) -> Vec<Value> {
    let accept = [("accept", "application/vnd.kubernetes.protobuf")];
    let binary = server.call_with("GET", STATEFUL_SETS, &accept, None::<String>).await.is(200);
    let schema = catalog().kind("apps", "v1", "StatefulSetList").unwrap();
    let decoded = protobuf::decode(protobuf::decode_envelope(&binary.body).unwrap().raw, &schema).unwrap();

    let watch = format!("{STATEFUL_SETS}?watch=1&timeoutSeconds=1");
    vec![
        decoded["items"][0].clone(),
        server.get(STATEFUL_SETS).await.is(200).json()["items"][0].clone(),
        server.get(&format!("{STATEFUL_SETS}/a")).await.is(200).json(),
        server.get(&watch).await.is(200).json()["object"].clone(),
    ]
}

#[tokio::test]
async fn a_stateful_set_of_1_36_has_max_unavailable_without_a_new_generation_or_an_owner() {
    let old = Server::with_config(emulating(V1_36)).await;
    let spec =
        json!({"selector": {"matchLabels": {"a": "b"}}, "template": template(&json!({"name": "c", "image": "i"}))});
    let created = old
        .post(STATEFUL_SETS, &json!({"metadata": {"name": "a"}, "spec": spec}))
        .await
        .is(201)
        .json();
    assert_eq!(created["spec"]["updateStrategy"]["rollingUpdate"], json!({"partition": 0}));

    let new = join(&old, emulating(V1_37)).await;
    for set in every_read(&new).await {
        assert_eq!(set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"], 1, "{set}");
        assert_eq!(set["metadata"]["resourceVersion"], created["metadata"]["resourceVersion"]);
    }

    let path = format!("{STATEFUL_SETS}/a");
    let relabeled = new
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"c": "d"}}}))
        .await
        .is(200)
        .json();
    assert_eq!(relabeled["metadata"]["generation"], 1);
    assert!(!relabeled["metadata"]["managedFields"].to_string().contains("maxUnavailable"), "{relabeled}");
    assert_eq!(old.get(&path).await.is(200).json(), relabeled, "the write has stored the default");
}

#[tokio::test]
async fn a_csi_node_has_an_empty_status_from_1_37() {
    let nodes = "/apis/storage.k8s.io/v1/csinodes";
    let node = |name: &str| json!({"metadata": {"name": name}, "spec": {}});
    let old = Server::with_config(emulating(V1_36)).await;
    assert_eq!(old.post(nodes, &node("a")).await.is(201).json().get("status"), None);

    let new = join(&old, emulating(V1_37)).await;
    assert_eq!(new.post(nodes, &node("b")).await.is(201).json()["status"], json!({}));
    let list = new.get(nodes).await.is(200).json();
    assert_eq!([&list["items"][0]["status"], &list["items"][1]["status"]], [&json!({}); 2]);
}

#[tokio::test]
async fn a_pod_stays_updatable_when_its_probes_get_a_protocol() {
    let pods = "/api/v1/namespaces/default/pods";
    let handler = json!({"httpGet": {"port": 80}});
    let pod =
        template(&json!({"name": "c", "image": "i", "livenessProbe": handler, "lifecycle": {"preStop": handler}}));
    let protocols = |pod: &Value| pod["spec"].to_string().matches(r#""protocol":"HTTP1""#).count();

    let off = Server::with_config(emulating(V1_37)).await;
    let created = off.post(pods, &pod).await.is(201).json();
    assert_eq!(protocols(&created), 0);

    let on = join(&off, with_gates(&["H2CContainerProbe"])).await;
    let path = format!("{pods}/a");
    assert_eq!(protocols(&on.get(&path).await.is(200).json()), 2);
    assert_eq!(on.put(&path, &created).await.is(200).json()["metadata"]["generation"], 1);

    let mut second = pod.clone();
    second["metadata"]["name"] = "b".into();
    assert_eq!(protocols(&on.post(pods, &second).await.is(201).json()), 2);
}

#[tokio::test]
async fn a_pod_group_gets_a_preemption_policy_that_its_creator_owns() {
    let groups = "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups";
    let group = |name: &str| json!({"metadata": {"name": name}, "spec": {"schedulingPolicy": {"basic": {}}}});
    let off = Server::with_config(with_gates(&["GenericWorkload"])).await;
    let earlier = off.post(groups, &group("a")).await.is(201).json();
    assert_eq!(earlier["spec"].get("preemptionPolicy"), None);

    let on = join(&off, with_gates(&["GenericWorkload", "PodGroupPreemptionPolicy"])).await;
    let replaced = on.put(&format!("{groups}/a"), &earlier).await.is(200).json();
    assert_eq!(replaced["spec"]["preemptionPolicy"], "PreemptLowerPriority");

    let created = on.post(groups, &group("b")).await.is(201).json();
    assert_eq!(created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"]["f:preemptionPolicy"], json!({}));
}
