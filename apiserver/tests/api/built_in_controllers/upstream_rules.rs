//! Less obvious rules of kube-controller-manager for roles, quotas, PVCs and namespaces.

use kuorum_apiserver_options::Config;
use kuorum_cache::Txn;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::Instant;

use super::{NAMESPACE, claim, has_condition, pass_seconds, pod};
use crate::garbage_collection::with_finalizer;
use crate::harness::{CONFIG_MAPS, MERGE, Server, TIMEOUT, config_map, without_service_accounts};

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const HOLD: &str = "example.com/hold";

fn pod_with_cpu(name: &str, cpu: &str) -> Value {
    let mut pod = pod(name, "");
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    pod
}

async fn wait_for_usage(server: &Server, used: Value) {
    server
        .wait_until(&format!("{QUOTAS}/q"), |quota| quota["status"]["used"] == used)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_role_that_selects_nothing_loses_only_the_rules_that_the_controller_wrote() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("clusterrole-aggregation");
    let rules = |resource: &str| json!([{"verbs": ["get"], "apiGroups": [""], "resources": [resource]}]);
    let settled_rules = async |name: &str| {
        pass_seconds(1).await;
        server.get(&format!("{ROLES}/{name}")).await.is(200).json()["rules"].clone()
    };

    let rule = json!({"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]});
    for (name, manager) in [("own", "kubectl"), ("of-release-0.4", "clusterrole-aggregation-controller")] {
        let role = json!({"metadata": {"name": name}, "aggregationRule": rule, "rules": rules("pods")});
        server.post(&format!("{ROLES}?fieldManager={manager}"), &role).await.is(201);
    }
    assert_eq!(settled_rules("own").await, rules("pods"));
    assert_eq!(settled_rules("of-release-0.4").await, Value::Null);

    let part = json!({"metadata": {"name": "part", "labels": {"a": "b"}}, "rules": rules("nodes")});
    server.post(ROLES, &part).await.is(201);
    assert_eq!(settled_rules("own").await, rules("nodes"));

    server
        .patch(&format!("{ROLES}/part"), MERGE, &json!({"metadata": {"labels": null}}))
        .await
        .is(200);
    assert_eq!(settled_rules("own").await, Value::Null);
}

#[tokio::test]
async fn a_terminating_quota_stops_counting_a_pod_that_only_a_finalizer_keeps() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("resourcequota");
    server.post(PODS, &with_finalizer(pod_with_cpu("p", "1"), HOLD)).await.is(201);
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"cpu": "1"}}});
    server.post(QUOTAS, &with_finalizer(quota, HOLD)).await.is(201);
    wait_for_usage(&server, json!({"cpu": "1"})).await;

    server.delete(&format!("{QUOTAS}/q")).await.is(200);
    server.delete(&format!("{PODS}/p")).await.is(200);
    wait_for_usage(&server, json!({"cpu": "0"})).await;
}

#[tokio::test]
async fn pods_that_share_a_revision_are_counted_separately() {
    let server = Server::start().await;
    let (_, pods) = server.app.resource_named("", "v1", "pods").unwrap();
    let mut restore = Txn::new();
    for (name, cpu) in [("a", "8"), ("b", "1"), ("c", "1")] {
        server.post(PODS, &pod_with_cpu(name, cpu)).await.is(201);
        restore = restore.put(pods.key("default", name), pods.view().unwrap().get("default", name).unwrap().stored());
    }

    server.cache.memory_backend().unwrap().share_revisions();
    server.cache.commit(restore, Instant::now() + TIMEOUT).await.unwrap();

    server.post(CONFIG_MAPS, &config_map("any")).await.is(201);
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"cpu": "10", "configmaps": "1"}}});
    server.post(QUOTAS, &quota).await.is(201);
    let _controllers = server.run_controllers("resourcequota");
    wait_for_usage(&server, json!({"cpu": "10", "configmaps": "1"})).await;

    server.delete(&format!("{CONFIG_MAPS}/any")).await.is(200);
    wait_for_usage(&server, json!({"cpu": "10", "configmaps": "0"})).await;
}

#[tokio::test]
async fn a_claim_gets_its_finalizer_back_and_shows_whether_it_is_used() {
    let feature_gates = vec!["PersistentVolumeClaimUnusedSinceTime=true".to_owned()];
    let server = Server::with_config(Config { feature_gates, ..without_service_accounts() }).await;
    let _controllers = server.run_controllers("pvc-protection");
    let path = format!("{CLAIMS}/data");
    server.post(CLAIMS, &claim("data")).await.is(201);
    server.wait_until(&path, |claim| has_condition(claim, "NoPodsUsingPVC")).await;

    let mut user = pod("user", "");
    user["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    server.post(PODS, &user).await.is(201);
    server.wait_until(&path, |claim| has_condition(claim, "PodUsingPVC")).await;

    server
        .patch(&path, MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    server
        .wait_until(&path, |claim| claim["metadata"]["finalizers"] == json!(["kubernetes.io/pvc-protection"]))
        .await;
}

#[tokio::test]
async fn a_namespace_that_another_finalizer_keeps_reports_that_it_is_empty() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("namespace");
    server
        .post("/api/v1/namespaces", &with_finalizer(json!({"metadata": {"name": "going"}}), HOLD))
        .await
        .is(201);

    let config_maps = format!("{NAMESPACE}/configmaps");
    server
        .post(&config_maps, &with_finalizer(config_map("held"), HOLD))
        .await
        .is(201);

    server.delete(NAMESPACE).await.is(200);
    server
        .wait_until(NAMESPACE, |namespace| has_condition(namespace, "SomeFinalizersRemain"))
        .await;

    server
        .patch(&format!("{config_maps}/held"), MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    let namespace = server
        .wait_until(NAMESPACE, |namespace| namespace["spec"]["finalizers"].is_null())
        .await;
    assert!(has_condition(&namespace, "ContentRemoved") && has_condition(&namespace, "ContentHasNoFinalizers"));
}
