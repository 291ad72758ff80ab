//! A front-end that has loaded all but its largest resources, as in the seconds after a crash.

use std::pin::pin;

use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_options::Config;
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::{Duration, timeout};

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map, without_service_accounts};

const PODS: &str = "/api/v1/namespaces/default/pods";
const NODE_LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// Starts a front-end whose load of a resource of the core group does not finish.
async fn loading(plural: &str, config: Config) -> Server {
    let cache = Cache::memory();
    cache.memory_backend().unwrap().hold_load(&format!("/registry/core/{plural}/"));
    let server = Server::on_store(
        Config {
            authorization_mode: vec!["Node".into(), "RBAC".into()],
            ..config
        },
        cache,
    );
    bootstrap::run(server.app.clone(), 6443).await;
    server
}

fn finish_loading(server: &Server) {
    server
        .cache
        .memory_backend()
        .unwrap()
        .finish_load(&server.cache.next_deferred().unwrap());
}

fn pod() -> Value {
    json!({"metadata": {"name": "a"}, "spec": {
        "nodeName": "n", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "configMap": {"name": "mounted"}}],
    }})
}

async fn as_node(server: &Server, method: &str, path: &str, body: Option<Value>) -> TestResponse {
    let node = [("impersonate-user", "system:node:n"), ("impersonate-group", "system:nodes")];
    server.call_with(method, path, &node, body.map(|body| body.to_string())).await
}

#[tokio::test(start_paused = true)]
async fn a_kubelet_renews_its_lease_at_once_and_resumes_its_watches_later() {
    let server = loading("pods", without_service_accounts()).await;
    let since = server.cache.revision();
    server.post(PODS, &pod()).await.is(201);
    server.post(CONFIG_MAPS, &config_map("mounted")).await.is(201);
    let watches = [(PODS, "spec.nodeName=n"), (CONFIG_MAPS, "metadata.name=mounted")]
        .map(|(path, field)| format!("{path}?watch=1&timeoutSeconds=1&resourceVersion={since}&fieldSelector={field}"));

    as_node(&server, "POST", NODE_LEASES, Some(json!({"metadata": {"name": "n"}})))
        .await
        .is(201);
    server.get("/readyz/informer-sync").await.is(500);

    // Each waits for a quarter of its timeout first.
    for (watch, later, retry_after) in [(&watches[0], 0, "2"), (&watches[1], 60, "30")] {
        tokio::time::advance(Duration::from_secs(later)).await;
        assert_eq!(as_node(&server, "GET", watch, None).await.is(429).headers["retry-after"], retry_after);
    }

    finish_loading(&server);
    server.get("/readyz").await.is(200);
    for watch in &watches {
        assert_eq!(as_node(&server, "GET", watch, None).await.is(200).json()["type"], "ADDED");
    }
    as_node(&server, "GET", &format!("{CONFIG_MAPS}/other"), None).await.is(403);
}

#[tokio::test(start_paused = true)]
async fn objects_and_pages_come_from_the_store_and_no_collection_looks_empty() {
    let server = loading("pods", without_service_accounts()).await;
    let path = format!("{PODS}/a");
    server.post(PODS, &pod()).await.is(201);
    for query in ["", "?dryRun=All"] {
        server.post(&format!("{PODS}{query}"), &pod()).await.is(409);
    }

    server
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"k": "v"}}}))
        .await
        .is(200);
    assert_eq!(server.get(&path).await.is(200).json()["metadata"]["labels"]["k"], "v");

    for query in ["", "?limit=5&labelSelector=k", "?limit=5&fieldSelector=spec.nodeName=n", "?watch=1"] {
        server.get(&format!("{PODS}{query}")).await.is(429);
    }
    for query in ["?limit=5", "?limit=5&resourceVersion=0"] {
        let page = server.get(&format!("{PODS}{query}")).await.is(200).json();
        assert_eq!(page["items"][0]["metadata"]["name"], "a");
    }

    server.delete(&format!("{PODS}?gracePeriodSeconds=0")).await.is(200);
    server.get(&path).await.is(404);
}

#[tokio::test(start_paused = true)]
async fn a_token_is_checked_against_the_store() {
    let mut config = without_service_accounts();
    config.authentication.enable_bootstrap_token_auth = true;
    let server = loading("secrets", config).await;
    let token = [("authorization", "Bearer abcdef.0123456789abcdef")];
    server.call_with("GET", "/api", &token, None::<String>).await.is(401);

    let secret = json!({
        "metadata": {"name": "bootstrap-token-abcdef"}, "type": "bootstrap.kubernetes.io/token",
        "stringData": {"token-id": "abcdef", "token-secret": "0123456789abcdef", "usage-bootstrap-authentication": "true"},
    });
    server.post("/api/v1/namespaces/kube-system/secrets", &secret).await.is(201);
    server.call_with("GET", "/api", &token, None::<String>).await.is(200);
}

#[tokio::test(start_paused = true)]
async fn a_policy_waits_for_its_parameters_even_if_it_ignores_failures() {
    const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
    let server = loading("configmaps", without_service_accounts()).await;
    server.post(CONFIG_MAPS, &config_map("limits")).await.is(201);

    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let policy = json!({"metadata": {"name": "p"}, "spec": {
        "failurePolicy": "Ignore", "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "params.data.k != 'v'"}],
    }});
    let binding = json!({"metadata": {"name": "p"}, "spec": {
        "policyName": "p", "validationActions": ["Deny"],
        "paramRef": {"name": "limits", "namespace": "default", "parameterNotFoundAction": "Allow"},
    }});

    server
        .post(&format!("{GROUP}/validatingadmissionpolicies"), &policy)
        .await
        .is(201);
    server
        .post(&format!("{GROUP}/validatingadmissionpolicybindings"), &binding)
        .await
        .is(201);
    let mut create = pin!(async { server.post(PODS, &pod()).await });
    assert!(timeout(Duration::from_secs(10), &mut create).await.is_err());

    finish_loading(&server);
    create.await.is(422);
}
