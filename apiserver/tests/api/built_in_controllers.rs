//! The built-in controllers: their identities in admission and the order in which they delete objects.

mod extension_objects;
mod extension_server;
mod failover;
mod isolation;
mod pod_collector;
mod upstream_rules;

use kuorum_apiserver_options::Config;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;

use crate::admission_edge_cases::{ADMISSION, rule, store_unreadable, unreachable_webhook};
use crate::custom_resources::{create_crd, widget, widget_crd};
use crate::harness::{MERGE, Server, config_map, without_service_accounts};

const NAMESPACE: &str = "/api/v1/namespaces/going";
const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";

/// Lets a paused clock advance, which it does only while the controllers have nothing to do.
async fn pass_seconds(seconds: u64) {
    tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
}

fn pod(name: &str, node: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}})
}

fn claim(name: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn has_condition(object: &Value, reason: &str) -> bool {
    object["status"]["conditions"]
        .as_array()
        .is_some_and(|all| all.iter().any(|c| c["reason"] == reason))
}

#[tokio::test]
async fn nothing_else_is_deleted_while_a_pod_remains() {
    let server = Server::start().await;
    server
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "going"}}))
        .await
        .is(201);

    let policies = "/apis/networking.k8s.io/v1/namespaces/going/networkpolicies";
    server
        .post(policies, &json!({"metadata": {"name": "deny"}, "spec": {"podSelector": {}}}))
        .await
        .is(201);

    let spec =
        json!({"nodeName": "n", "terminationGracePeriodSeconds": 600, "containers": [{"name": "c", "image": "i"}]});
    server
        .post(&format!("{NAMESPACE}/pods"), &json!({"metadata": {"name": "p"}, "spec": spec}))
        .await
        .is(201);
    let controllers = server.run_controllers("namespace-controller");

    server.delete(NAMESPACE).await.is(200);
    server
        .wait_until(NAMESPACE, |namespace| has_condition(namespace, "SomeResourcesRemain"))
        .await;
    server.get(&format!("{policies}/deny")).await.is(200);

    server.delete(&format!("{NAMESPACE}/pods/p?gracePeriodSeconds=0")).await.is(200);
    server.wait_until_gone(NAMESPACE).await;
    server.get(&format!("{policies}/deny")).await.is(404);
    controllers.stop().await;
}

#[tokio::test]
async fn a_policy_can_exempt_controllers_by_their_service_accounts() {
    let server = Server::with_config(Config {
        authorization_mode: vec!["AlwaysDeny".to_owned()],
        ..without_service_accounts()
    })
    .await;

    let expression = "request.userInfo.username == 'system:serviceaccount:kube-system:' + oldObject.metadata.name \
                      && 'system:serviceaccounts:kube-system' in request.userInfo.groups";
    let constraints = json!({"resourceRules": [rule("DELETE", "configmaps")]});
    let spec = json!({"matchConstraints": constraints, "validations": [{"expression": expression}]});
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)
        .await
        .is(201);

    let binding = json!({"metadata": {"name": "p"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicybindings"), &binding)
        .await
        .is(201);
    server
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "going"}}))
        .await
        .is(201);

    let config_maps = format!("{NAMESPACE}/configmaps");
    server.post(&config_maps, &config_map("namespace-controller")).await.is(201);
    server.delete(&format!("{config_maps}/namespace-controller")).await.is(422);
    let mut orphan = config_map("generic-garbage-collector");
    orphan["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "Secret", "name": "gone", "uid": "gone"}]);
    server.post(&config_maps, &orphan).await.is(201);

    let controllers = server.run_controllers("*");
    server
        .wait_until_gone(&format!("{config_maps}/generic-garbage-collector"))
        .await;
    server.delete(NAMESPACE).await.is(200);
    server.wait_until_gone(NAMESPACE).await;
    controllers.stop().await;
}

#[tokio::test]
async fn crd_deletion_bypasses_webhooks() {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    let mut other_version = crd["spec"]["versions"][0].clone();
    other_version["name"] = json!("v2");
    other_version["storage"] = json!(false);
    crd["spec"]["versions"].as_array_mut().unwrap().insert(0, other_version);

    let conversion_webhook = json!({"service": {"namespace": "default", "name": "missing"}});
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {"clientConfig": conversion_webhook, "conversionReviewVersions": ["v1"]}});
    create_crd(&server, &crd).await;

    let mut held = widget("held", json!({}));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    for object in [widget("plain", json!({})), held] {
        server.post(WIDGETS, &object).await.is(201);
    }
    for phase in ["mutating", "validating"] {
        unreachable_webhook(&server, phase, rule("DELETE", "widgets"), "true").await;
    }
    server.delete(&format!("{WIDGETS}/plain")).await.is(500);

    server.delete(CRD).await.is(200);
    server.wait_until_gone(&format!("{WIDGETS}/plain")).await;

    // Finalizers are still honored.
    server
        .wait_until(&format!("{WIDGETS}/held"), |held| held["metadata"]["deletionTimestamp"].is_string())
        .await;
    server
        .patch(&format!("{WIDGETS}/held"), MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    server.wait_until_gone(CRD).await;
}

#[tokio::test]
async fn crd_condition_reports_failed_instance_deletion() {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    server.post(WIDGETS, &widget("a", json!({}))).await.is(201);
    store_unreadable(&server, "example.com/widgets/default/lost").await;
    server.delete(CRD).await.is(200);
    server.wait_until(CRD, |crd| has_condition(crd, "InstanceDeletionFailed")).await;
}

#[tokio::test]
async fn a_namespace_waits_for_objects_that_cannot_be_read() {
    let server = Server::start().await;
    server
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "going"}}))
        .await
        .is(201);
    store_unreadable(&server, "core/secrets/going/lost").await;

    let controllers = server.run_controllers("namespace-controller");
    server.delete(NAMESPACE).await.is(200);
    server
        .wait_until(NAMESPACE, |namespace| has_condition(namespace, "ContentDeletionFailed"))
        .await;
    controllers.stop().await;
}

#[tokio::test]
async fn the_deletion_of_a_namespace_goes_on_after_a_compaction() {
    const MORE_THAN_A_PAGE: usize = 510;
    let server = Server::start().await;
    server
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "going"}}))
        .await
        .is(201);
    let config_maps = format!("{NAMESPACE}/configmaps");
    for number in 0..MORE_THAN_A_PAGE {
        server.post(&config_maps, &config_map(&format!("c{number}"))).await.is(201);
    }
    server.delete(NAMESPACE).await.is(200);

    let backend = server.cache.memory_backend().unwrap();
    backend.hold_transactions_after(5);
    let controllers = server.run_controllers("namespace-controller");
    until_true("a deletion within the first page", async || backend.has_held_transactions()).await;
    backend.compact(u64::MAX);
    backend.admit_transactions();
    backend.release_transactions();
    server.wait_until_gone(NAMESPACE).await;
    controllers.stop().await;

    // A second attempt would remove the namespace too, but only after the first has reported its failure.
    let versions = backend.values("/registry/core/namespaces/going");
    assert!(!versions.is_empty());
    for version in &versions {
        let text = String::from_utf8_lossy(version);
        assert!(!text.contains("ContentDeletionFailed"), "{text}");
    }
}
