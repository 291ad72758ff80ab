//! Admission through all layers: namespaces and how they end, images that a webhook judges, limits on events.

use kuorum_apiserver::options::Config;
use serde_json::json;

use crate::harness::{Server, config_map, without_accounts};
use crate::webhook::Webhook;

const STRATEGIC: &str = "application/strategic-merge-patch+json";

#[tokio::test]
async fn nothing_is_created_in_an_absent_or_terminating_namespace() {
    let server = Server::start().await;
    let missing = server.post("/api/v1/namespaces/none/configmaps", &config_map("a")).await.is(404);
    assert_eq!(missing.message(), r#"namespaces "none" not found"#);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "going"}});
    server.post("/api/v1/namespaces", &namespace).await.is(201);
    server.post("/api/v1/namespaces/going/configmaps", &config_map("a")).await.is(201);
    let marked = server.delete("/api/v1/namespaces/going").await.is(200).json();
    assert_eq!(marked["status"]["phase"], "Terminating");
    let refused = server.post("/api/v1/namespaces/going/configmaps", &config_map("b")).await.is(403).json();
    assert_eq!(refused["details"]["causes"][0]["reason"], "NamespaceTerminating");
    let unnamed = json!({"metadata": {"generateName": "b-"}});
    let refused = server.post("/api/v1/namespaces/going/configmaps", &unnamed).await.is(403).message();
    assert!(refused.starts_with(r#"configmaps "b-" is forbidden: "#), "{refused}");
    // What is there can still be changed.
    server.delete("/api/v1/namespaces/going/configmaps/a").await.is(200);
}

#[tokio::test]
async fn three_namespaces_stay() {
    let server = Server::start().await;
    for name in ["default", "kube-system", "kube-public"] {
        let refused = server.delete(&format!("/api/v1/namespaces/{name}")).await.is(403);
        assert_eq!(refused.message(), format!("namespaces {name:?} is forbidden: this namespace may not be deleted"));
    }
}

#[tokio::test]
async fn the_controller_empties_and_finalizes() {
    let server = Server::start().await;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "going"}});
    server.post("/api/v1/namespaces", &namespace).await.is(201);
    for name in ["a", "b"] {
        server.post("/api/v1/namespaces/going/configmaps", &config_map(name)).await.is(201);
    }
    let controllers = server.run_controllers("namespace-controller");
    server.delete("/api/v1/namespaces/going").await.is(200);
    server.gone("/api/v1/namespaces/going").await;
    controllers.stop().await;
    assert!(server.store.resource("/registry/core/configmaps/").unwrap().get("going", "a").is_none());
}

/// A server with an optional plugin and its settings.
async fn with_plugin(name: &str, settings: serde_json::Value) -> Server {
    let file = tempfile::NamedTempFile::new().unwrap();
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": name, "configuration": settings}],
    });
    std::fs::write(file.path(), configuration.to_string()).unwrap();
    Server::with(Config {
        enable_admission_plugins: vec![name.to_owned()],
        admission_control_config_file: Some(file.path().to_owned()),
        ..without_accounts()
    })
    .await
}

fn pod(name: &str, image: &str) -> serde_json::Value {
    json!({
        "metadata": {"name": name, "annotations": {"a.image-policy.k8s.io/ticket": "7"}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    })
}

#[tokio::test]
async fn a_webhook_judges_images() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let dir = tempfile::tempdir().unwrap();
    let (webhook, kubeconfig) = Webhook::start(dir.path()).await;
    let policy = json!({"imagePolicy": {"kubeConfigFile": kubeconfig, "denyTTL": -1}});
    let server = with_plugin("ImagePolicyWebhook", policy).await;

    webhook.answer(json!({"status": {"allowed": true}}));
    server.post(PODS, &pod("a", "good")).await.is(201);
    server.post(PODS, &pod("b", "good")).await.is(201);
    let asked = webhook.take();
    assert_eq!(asked.len(), 1, "the answer is remembered");
    assert_eq!(asked[0]["kind"], "ImageReview");
    let spec = json!({
        "containers": [{"image": "good"}], "namespace": "default", "annotations": {"a.image-policy.k8s.io/ticket": "7"},
    });
    assert_eq!(asked[0]["spec"], spec);

    webhook.answer(json!({"status": {"allowed": false, "reason": "old"}}));
    let refused = server.post(PODS, &pod("c", "bad")).await.is(403).message();
    let why = "image policy webhook backend denied one or more images: old";
    assert_eq!(refused, format!("pods \"c\" is forbidden: {why}"));
    webhook.answer(json!({"status": {}}));
    let refused = server.post(PODS, &pod("c", "bad")).await.is(403).message();
    assert!(refused.ends_with("one or more images rejected by webhook backend"), "{refused}");
    assert_eq!(webhook.take().len(), 2, "refusals are not remembered");
    // Containers that join a running pod are judged, too.
    let joined = json!({"spec": {"ephemeralContainers": [{"name": "e", "image": "worse"}]}});
    server.patch(&format!("{PODS}/a/ephemeralcontainers"), STRATEGIC, &joined).await.is(403);
    assert_eq!(webhook.take()[0]["spec"]["containers"], json!([{"image": "worse"}]));
}

#[tokio::test]
async fn events_are_limited() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let limits = json!({
        "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration",
        "limits": [{"type": "Namespace", "qps": 1, "burst": 2}],
    });
    let server = with_plugin("EventRateLimit", limits).await;
    let event = |name: &str| json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}});
    for i in 0..4 {
        server.post(&format!("{EVENTS}?dryRun=All"), &event(&format!("dry{i}"))).await.is(201);
    }
    // One may come back while the others are written.
    let mut codes = Vec::new();
    for i in 0..10 {
        codes.push(server.post(EVENTS, &event(&format!("e{i}"))).await.code);
    }
    assert_eq!(codes[..2], [201, 201]);
    assert!(codes.contains(&429), "{codes:?}");
}
