//! Admission through all layers: NamespaceLifecycle and namespace deletion, ImagePolicyWebhook, and EventRateLimit.

use kuorum_apiserver_options::Config;
use kuorum_schema::json;

use crate::harness::{Server, config_map, without_service_accounts};
use crate::mock_webhook::Webhook;

const STRATEGIC: &str = "application/strategic-merge-patch+json";

#[tokio::test]
async fn nothing_is_created_in_an_absent_or_terminating_namespace() {
    let server = Server::start().await;
    let missing = server
        .post("/api/v1/namespaces/none/configmaps", &config_map("a"))
        .await
        .is(404);
    assert_eq!(missing.message(), r#"namespaces "none" not found"#);

    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "going"}});
    server.post("/api/v1/namespaces", &namespace).await.is(201);
    server
        .post("/api/v1/namespaces/going/configmaps", &config_map("a"))
        .await
        .is(201);
    let marked = server.delete("/api/v1/namespaces/going").await.is(200).json();
    assert_eq!(marked["status"]["phase"], "Terminating");

    let rejected = server
        .post("/api/v1/namespaces/going/configmaps", &config_map("b"))
        .await
        .is(403)
        .json();
    assert_eq!(rejected["details"]["causes"][0]["reason"], "NamespaceTerminating");

    let unnamed = json!({"metadata": {"generateName": "b-"}});
    let rejected = server
        .post("/api/v1/namespaces/going/configmaps", &unnamed)
        .await
        .is(403)
        .message();
    assert!(rejected.starts_with(r#"configmaps "b-" is forbidden: "#), "{rejected}");

    // Existing objects can still be deleted.
    server.delete("/api/v1/namespaces/going/configmaps/a").await.is(200);
}

#[tokio::test]
async fn system_namespaces_cannot_be_deleted() {
    let server = Server::start().await;
    for name in ["default", "kube-system", "kube-public"] {
        let rejected = server.delete(&format!("/api/v1/namespaces/{name}")).await.is(403);
        assert_eq!(rejected.message(), format!("namespaces {name:?} is forbidden: this namespace may not be deleted"));
    }
}

#[tokio::test]
async fn namespace_controller_deletes_contents_and_finalizes() {
    let server = Server::start().await;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "going"}});
    server.post("/api/v1/namespaces", &namespace).await.is(201);
    for name in ["a", "b"] {
        server
            .post("/api/v1/namespaces/going/configmaps", &config_map(name))
            .await
            .is(201);
    }

    let controllers = server.run_controllers("namespace-controller");
    server.delete("/api/v1/namespaces/going").await.is(200);
    server.wait_until_gone("/api/v1/namespaces/going").await;
    controllers.stop().await;
    assert!(
        server
            .cache
            .resource("/registry/core/configmaps/")
            .unwrap()
            .view()
            .unwrap()
            .get("going", "a")
            .is_none()
    );
}

/// Starts a server with an optional admission plugin and its configuration.
async fn with_plugin(name: &str, settings: kuorum_schema::Value) -> Server {
    let file = tempfile::NamedTempFile::new().unwrap();
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": name, "configuration": settings}],
    });
    std::fs::write(file.path(), configuration.to_string()).unwrap();
    Server::with_config(Config {
        enable_admission_plugins: vec![name.to_owned()],
        admission_control_config_file: Some(file.path().to_owned()),
        ..without_service_accounts()
    })
    .await
}

fn pod(name: &str, image: &str) -> kuorum_schema::Value {
    json!({
        "metadata": {"name": name, "annotations": {"a.image-policy.k8s.io/ticket": "7"}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    })
}

#[tokio::test]
async fn image_policy_webhook_reviews_images() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let dir = tempfile::tempdir().unwrap();
    let (webhook, kubeconfig) = Webhook::start(dir.path()).await;
    let policy = json!({"imagePolicy": {"kubeConfigFile": kubeconfig.to_str(), "denyTTL": -1}});
    let server = with_plugin("ImagePolicyWebhook", policy).await;

    webhook.set_response(json!({"status": {"allowed": true}}));
    server.post(PODS, &pod("a", "good")).await.is(201);
    server.post(PODS, &pod("b", "good")).await.is(201);
    let requested = webhook.take_requests();
    assert_eq!(requested.len(), 1, "the response is cached");
    assert_eq!(requested[0]["kind"], "ImageReview");

    let spec = json!({
        "containers": [{"image": "good"}], "namespace": "default", "annotations": {"a.image-policy.k8s.io/ticket": "7"},
    });
    assert_eq!(requested[0]["spec"], spec);

    webhook.set_response(json!({"status": {"allowed": false, "reason": "old"}}));
    let rejected = server.post(PODS, &pod("c", "bad")).await.is(403).message();
    let expected = "image policy webhook backend denied one or more images: old";
    assert_eq!(rejected, format!("pods \"c\" is forbidden: {expected}"));

    webhook.set_response(json!({"status": {}}));
    let rejected = server.post(PODS, &pod("c", "bad")).await.is(403).message();
    assert!(rejected.ends_with("one or more images rejected by webhook backend"), "{rejected}");
    assert_eq!(webhook.take_requests().len(), 2, "denials are not cached");

    // Ephemeral containers are reviewed too.
    let joined = json!({"spec": {"ephemeralContainers": [{"name": "e", "image": "worse"}]}});
    server
        .patch(&format!("{PODS}/a/ephemeralcontainers"), STRATEGIC, &joined)
        .await
        .is(403);
    assert_eq!(webhook.take_requests()[0]["spec"]["containers"], json!([{"image": "worse"}]));
}

#[tokio::test]
async fn events_are_rate_limited() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let limits = json!({
        "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration",
        "limits": [{"type": "Namespace", "qps": 1, "burst": 2}],
    });
    let server = with_plugin("EventRateLimit", limits).await;
    let event = |name: &str| json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}});
    for i in 0..4 {
        server
            .post(&format!("{EVENTS}?dryRun=All"), &event(&format!("dry{i}")))
            .await
            .is(201);
    }

    // The token bucket may refill during the loop.
    let mut codes = Vec::new();
    for i in 0..10 {
        codes.push(server.post(EVENTS, &event(&format!("e{i}"))).await.code);
    }
    assert_eq!(codes[..2], [201, 201]);
    assert!(codes.contains(&429), "{codes:?}");
}
