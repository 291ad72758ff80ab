//! Edge cases of admission plugins: reviews, missing namespaces, resizes and objects that cannot be decrypted.

use std::time::Duration;

use kuorum_apiserver_options::Config;
use kuorum_cache::Txn;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use tokio::time::Instant;

use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map, emulating, without_service_accounts};

pub const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
const PODS: &str = "/api/v1/namespaces/default/pods";

pub fn rule(operation: &str, resource: &str) -> Value {
    json!({"operations": [operation], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]})
}

/// Registers a webhook whose Service does not exist, so that matching requests fail with 500.
pub async fn unreachable_webhook(server: &Server, phase: &str, rule: Value, condition: &str) {
    let webhook = json!({
        "name": "down.example.com", "clientConfig": {"service": {"namespace": "default", "name": "missing"}},
        "rules": [rule], "matchConditions": [{"name": "c", "expression": condition}],
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let configuration = json!({"metadata": {"name": "down"}, "webhooks": [webhook]});
    server
        .post(&format!("{ADMISSION}/{phase}webhookconfigurations"), &configuration)
        .await
        .is(201);
}

/// Stores a value that is encrypted with a key that the server does not have, under `/registry/<key>`.
pub async fn store_unreadable(server: &Server, key: &str) {
    let deadline = Instant::now() + Duration::from_secs(30);
    let put = Txn::new().put(format!("/registry/{key}"), bytes::Bytes::from_static(b"k8s:enc:aesgcm:v1:lost:data"));
    server.cache.commit(put, deadline).await.unwrap();
    server.cache.fence(deadline).await.unwrap();
}

fn pod(name: &str, cpu: &str) -> Value {
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}, "limits": {"cpu": cpu}}});
    json!({"metadata": {"name": name}, "spec": {"containers": [container]}})
}

#[tokio::test]
async fn webhooks_see_reviews_with_their_names() {
    for phase in ["mutating", "validating"] {
        let server = Server::with_config(emulating(Release::new(36))).await;
        unreachable_webhook(&server, phase, rule("*", "*/*"), "has(request.name) && request.name == 'seen'").await;
        for (resource, mut review) in
            [("tokenreviews", json!({"spec": {"token": "t"}})), ("selfsubjectreviews", json!({}))]
        {
            let path = format!("/apis/authentication.k8s.io/v1/{resource}");
            server.post(&path, &review).await.is(201);
            review["metadata"] = json!({"name": "seen"});
            assert!(
                server
                    .post(&path, &review)
                    .await
                    .is(500)
                    .message()
                    .contains("failed calling webhook")
            );
        }
    }
}

#[tokio::test]
async fn only_namespace_lifecycle_requires_a_namespace() {
    let mut config = emulating(Release::new(36));
    config.disable_admission_plugins.push("NamespaceLifecycle".to_owned());
    let lenient = Server::with_config(config).await;
    let path = "/api/v1/namespaces/missing/configmaps";
    lenient.post(path, &config_map("a")).await.is(201);
    let template = json!({"metadata": {"name": "t"}, "template": pod("t", "1")});
    lenient.post("/api/v1/namespaces/missing/podtemplates", &template).await.is(201);

    let strict = Server::on_store(without_service_accounts(), lenient.cache.clone());
    let not_found = r#"namespaces "missing" not found"#;
    assert_eq!(strict.post(path, &config_map("b")).await.is(404).message(), not_found);
    assert_eq!(
        strict
            .patch(&format!("{path}/a"), MERGE, &json!({"data": null}))
            .await
            .is(404)
            .message(),
        not_found
    );

    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n"}});
    assert_eq!(
        strict
            .post("/api/v1/namespaces/missing/bindings", &binding)
            .await
            .is(404)
            .message(),
        not_found
    );
    strict.delete(&format!("{path}/a")).await.is(200);
}

#[tokio::test]
async fn resize_is_validated_against_the_spec() {
    let server = Server::start().await;
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "2"}}});
    server.post("/api/v1/nodes", &node).await.is(201);
    let mut bound = pod("p", "3");
    bound["spec"]["nodeName"] = json!("n");
    server.post(PODS, &bound).await.is(201);

    let running = json!({"status": {"containerStatuses": bound["spec"]["containers"]}});
    server.patch(&format!("{PODS}/p/status"), MERGE, &running).await.is(200);
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Pod", "min": {"cpu": "500m"}}]}});
    server.post("/api/v1/namespaces/default/limitranges", &range).await.is(201);

    let resize = async |cpu: &str| {
        server
            .patch(&format!("{PODS}/p/resize"), "application/strategic-merge-patch+json", &pod("p", cpu))
            .await
    };
    assert!(
        resize("100m")
            .await
            .is(403)
            .message()
            .contains("minimum cpu usage per Pod is 500m")
    );
    assert!(
        resize("4")
            .await
            .is(403)
            .message()
            .contains("node didn't have enough allocatable resources: cpu")
    );

    // The node has no `kubernetes.io/os` label, and less CPU than the pod still holds.
    resize("1").await.is(200);
    let windows = json!({"metadata": {"labels": {"kubernetes.io/os": "windows"}}});
    server.patch("/api/v1/nodes/n", MERGE, &windows).await.is(200);
    assert_eq!(resize("4").await.is(403).json()["details"]["causes"][0]["reason"], "UnsupportedPlatform");
}

#[tokio::test]
async fn a_limit_range_ignores_the_overhead_of_a_runtime() {
    let server = Server::start().await;
    let class = json!({"metadata": {"name": "vm"}, "handler": "vm", "overhead": {"podFixed": {"cpu": "1"}}});
    server.post("/apis/node.k8s.io/v1/runtimeclasses", &class).await.is(201);
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Pod", "max": {"cpu": "1"}}]}});
    server.post("/api/v1/namespaces/default/limitranges", &range).await.is(201);
    let mut pod = pod("p", "1");
    pod["spec"]["runtimeClassName"] = json!("vm");
    assert_eq!(server.post(PODS, &pod).await.is(201).json()["spec"]["overhead"]["cpu"], "1");
}

#[tokio::test]
async fn unconfirmed_evictions_are_bounded() {
    let server = Server::start().await;
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    server
        .post(budgets, &json!({"metadata": {"name": "b"}, "spec": {"selector": {}}}))
        .await
        .is(201);

    let disrupted: kuorum_schema::Map = (0..2000).map(|i| (format!("p{i}"), json!("2026-01-01T00:00:00Z"))).collect();
    let status = json!({"observedGeneration": 1, "disruptionsAllowed": 9, "disruptedPods": disrupted});
    server
        .patch(&format!("{budgets}/b/status"), MERGE, &json!({"status": status}))
        .await
        .is(200);

    for (name, code) in [("a", 201), ("b", 403)] {
        server.post(PODS, &pod(name, "1")).await.is(201);
        server
            .patch(&format!("{PODS}/{name}/status"), MERGE, &json!({"status": {"phase": "Running"}}))
            .await
            .is(200);
        server
            .post(&format!("{PODS}/{name}/eviction"), &json!({"metadata": {"name": name}}))
            .await
            .is(code);
    }
}

#[tokio::test]
async fn undecryptable_quota_limit_range_or_budget_fails_closed() {
    let server = Server::start().await;
    for (namespace, resource) in [("a", "core/resourcequotas"), ("b", "core/limitranges")] {
        server
            .post("/api/v1/namespaces", &json!({"metadata": {"name": namespace}}))
            .await
            .is(201);
        store_unreadable(&server, &format!("{resource}/{namespace}/lost")).await;

        let denied = server
            .post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod("p", "1"))
            .await
            .is(500)
            .message();
        assert!(denied.contains(resource), "{denied}");
    }

    server.post(PODS, &pod("p", "1")).await.is(201);
    server
        .patch(&format!("{PODS}/p/status"), MERGE, &json!({"status": {"phase": "Running"}}))
        .await
        .is(200);
    store_unreadable(&server, "policy/poddisruptionbudgets/default/lost").await;
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
    server.post(&format!("{PODS}/p/eviction"), &eviction).await.is(500);
}

#[tokio::test]
async fn parameters_that_cannot_be_decrypted_are_not_missing() {
    let server = Server::start().await;
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "paramKind": {"apiVersion": "v1", "kind": "Secret"}, "failurePolicy": "Ignore",
        "matchConstraints": {"resourceRules": [rule("CREATE", "configmaps")]}, "validations": [{"expression": "false"}],
    }});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)
        .await
        .is(201);

    let reference = json!({"name": "lost", "parameterNotFoundAction": "Allow"});
    let spec = json!({"policyName": "p", "paramRef": reference, "validationActions": ["Deny"]});
    let binding = json!({"metadata": {"name": "p"}, "spec": spec});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicybindings"), &binding)
        .await
        .is(201);

    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    store_unreadable(&server, "core/secrets/default/lost").await;
    assert!(
        server
            .post(CONFIG_MAPS, &config_map("b"))
            .await
            .is(503)
            .message()
            .contains("lost")
    );
}

#[tokio::test]
async fn a_webhook_or_policy_that_cannot_be_decrypted_denies_until_it_is_deleted() {
    let feature_gates = vec!["AllowUnsafeMalformedObjectDeletion=true".to_owned()];
    let server = Server::with_config(Config { feature_gates, ..without_service_accounts() }).await;
    let create = async || server.post(&format!("{CONFIG_MAPS}?dryRun=All"), &config_map("a")).await;
    for phase in ["mutating", "validating"] {
        for kind in ["webhookconfigurations", "admissionpolicies", "admissionpolicybindings"] {
            store_unreadable(&server, &format!("admissionregistration.k8s.io/{phase}{kind}/lost")).await;
            assert!(create().await.is(500).message().contains(kind));
            let option = "ignoreStoreReadErrorWithClusterBreakingPotential=true";
            server.delete(&format!("{ADMISSION}/{phase}{kind}/lost?{option}")).await.is(200);
            server.get(&format!("{ADMISSION}/{phase}{kind}")).await.is(200);
            create().await.is(201);
        }
    }
}

#[tokio::test]
async fn a_deletecollection_spares_the_system_priority_classes() {
    let server = Server::start().await;
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    server
        .post(classes, &json!({"metadata": {"name": "system-node-critical"}, "value": 2_000_001_000}))
        .await;
    server.delete(classes).await.is(403);
    server.get(&format!("{classes}/system-node-critical")).await.is(200);
}

#[tokio::test]
async fn webhooks_see_no_name_and_no_default_grace_period_in_a_deletecollection() {
    let server = Server::start().await;
    server.post(PODS, &pod("p", "1")).await.is(201);
    unreachable_webhook(&server, "validating", rule("DELETE", "pods"), "request.options.gracePeriodSeconds != 0").await;
    assert!(
        server
            .delete(PODS)
            .await
            .is(403)
            .message()
            .starts_with("pods is forbidden: expression")
    );
    server.delete(&format!("{PODS}/p")).await.is(200);
}

#[tokio::test]
async fn pod_level_requests_include_the_defaults_of_a_limit_range() {
    let server = Server::with_config(emulating(Release::new(36))).await;
    let limits = json!([{"type": "Container", "defaultRequest": {"memory": "1Mi"}}]);
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": limits}});
    server.post("/api/v1/namespaces/default/limitranges", &range).await.is(201);
    let mut limited = pod("p", "1");
    limited["spec"]["resources"] = json!({"limits": {"cpu": "2"}});
    assert_eq!(server.post(PODS, &limited).await.is(201).json()["spec"]["resources"]["requests"]["memory"], "1Mi");
}

#[tokio::test]
async fn the_server_manages_the_usage_that_it_charges() {
    let server = Server::start().await;
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    server
        .post(quotas, &json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "1"}}}))
        .await
        .is(201);

    let status = json!({"status": {"hard": {"pods": "1"}, "used": {"pods": "0"}}});
    server.patch(&format!("{quotas}/q/status"), MERGE, &status).await.is(200);
    server.post(PODS, &pod("p", "1")).await.is(201);
    let quota = server.get(&format!("{quotas}/q")).await.json();
    let entries = quota["metadata"]["managedFields"].as_array().unwrap();
    let entry = entries.iter().find(|entry| entry["manager"] == "kube-apiserver").unwrap();
    assert_eq!(entry["fieldsV1"], json!({"f:status": {"f:used": {"f:pods": {}}}}));
}

#[tokio::test]
async fn an_immediate_deletion_is_admitted_again_once_the_pod_terminates() {
    let server = Server::start().await;
    server.post(PODS, &pod("p", "1")).await.is(201);
    let is_terminating = "has(oldObject.metadata.deletionTimestamp)";
    unreachable_webhook(&server, "validating", rule("DELETE", "pods"), is_terminating).await;
    server.delete(&format!("{PODS}/p?dryRun=All")).await.is(200);
    server.delete(&format!("{PODS}/p")).await.is(500);
}
