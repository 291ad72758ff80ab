//! Admission plugins for pods and their subresources: ResourceQuota, PodSecurity, AlwaysPullImages and LimitRanger.

use kuorum_apiserver_options::Config;
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server, without_service_accounts};

const PODS: &str = "/api/v1/namespaces/default/pods";

fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "a", "image": "x", "resources": {"requests": {"cpu": "100m"}}}]}})
}

/// Creates a ResourceQuota in the default namespace and initializes its status, so that it is enforced.
async fn create_quota(server: &Server, hard: Value) {
    let path = "/api/v1/namespaces/default/resourcequotas";
    let quota =
        json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": hard}});
    server.post(path, &quota).await.is(201);

    let used: kuorum_schema::Map = hard
        .as_object()
        .unwrap()
        .keys()
        .map(|name| (name.clone(), json!("0")))
        .collect();
    let status = json!({"status": {"hard": hard, "used": used}});
    server.patch(&format!("{path}/few/status"), MERGE, &status).await.is(200);
}

async fn used(server: &Server, name: &str) -> Value {
    server.get("/api/v1/namespaces/default/resourcequotas/few").await.is(200).json()["status"]["used"][name].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn burst_through_two_front_ends_never_exceeds_a_quota() {
    let one = std::sync::Arc::new(Server::start().await);
    let two = std::sync::Arc::new(Server::on_store(without_service_accounts(), one.cache.clone()));
    create_quota(&one, json!({"pods": "7"})).await;

    let burst: Vec<_> = (0..40)
        .map(|i| {
            let server = if i % 2 == 0 { one.clone() } else { two.clone() };
            tokio::spawn(async move { server.post(PODS, &pod(&format!("p{i}"))).await.code })
        })
        .collect();
    let mut codes = Vec::new();
    for request in burst {
        codes.push(request.await.unwrap());
    }

    let with = |code| codes.iter().filter(|&&c| c == code).count();
    assert_eq!((with(201), with(403)), (7, 33), "{codes:?}");
    assert_eq!(used(&one, "pods").await, "7");
    assert_eq!(one.get(PODS).await.json()["items"].as_array().unwrap().len(), 7);
}

#[tokio::test]
async fn only_committed_writes_are_charged() {
    let server = Server::start().await;
    create_quota(&server, json!({"pods": "2"})).await;
    server.post(PODS, &pod("a")).await.is(201);
    server.post(PODS, &pod("a")).await.is(409);
    server.post(&format!("{PODS}?dryRun=All"), &pod("b")).await.is(201);
    assert_eq!(used(&server, "pods").await, "1");

    server.post(PODS, &pod("b")).await.is(201);
    let rejected = server.post(PODS, &pod("c")).await.is(403);
    assert_eq!(
        rejected.message(),
        r#"pods "c" is forbidden: exceeded quota: few, requested: pods=1, used: pods=2, limited: pods=2"#
    );
    server.post(&format!("{PODS}?dryRun=All"), &pod("c")).await.is(403);
}

#[tokio::test]
async fn ephemeral_containers_obey_the_pod_security_level() {
    let server = Server::with_config(Config { allow_privileged: true, ..without_service_accounts() }).await;
    server.post(PODS, &pod("a")).await.is(201);
    let level = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    server.patch("/api/v1/namespaces/default", MERGE, &level).await.is(200);

    let debugged = |privileged: bool| json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "x", "securityContext": {"privileged": privileged}}]}});
    let path = format!("{PODS}/a/ephemeralcontainers");
    let rejected = server.patch(&path, MERGE, &debugged(true)).await.is(403);
    assert_eq!(
        rejected.message(),
        r#"pods "a" is forbidden: violates PodSecurity "baseline:latest": privileged (container "debug" must not set securityContext.privileged=true)"#
    );
    server.patch(&path, MERGE, &debugged(false)).await.is(200);
}

#[tokio::test]
async fn always_pull_images_applies_to_ephemeral_containers() {
    let mut config = without_service_accounts();
    config.enable_admission_plugins.push("AlwaysPullImages".to_owned());
    let server = Server::with_config(config).await;
    let mut pinned = pod("a");
    pinned["spec"]["containers"][0]["imagePullPolicy"] = json!("Never");
    let created = server.post(PODS, &pinned).await.is(201).json();
    assert_eq!(created["spec"]["containers"][0]["imagePullPolicy"], "Always");

    let debugged = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "y", "imagePullPolicy": "Never"}]}});
    let created = server
        .patch(&format!("{PODS}/a/ephemeralcontainers"), MERGE, &debugged)
        .await
        .is(200)
        .json();
    assert_eq!(created["spec"]["ephemeralContainers"][0]["imagePullPolicy"], "Always");
}

#[tokio::test]
async fn resize_obeys_quotas_and_limit_ranges() {
    let server = Server::start().await;
    create_quota(&server, json!({"requests.cpu": "500m"})).await;
    server.post(PODS, &pod("a")).await.is(201);
    let limits = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "l"},
        "spec": {"limits": [{"type": "Container", "min": {"cpu": "50m"}}]}});
    server.post("/api/v1/namespaces/default/limitranges", &limits).await.is(201);

    let resized =
        |cpu: &str| json!([{"op": "replace", "path": "/spec/containers/0/resources/requests/cpu", "value": cpu}]);
    let path = format!("{PODS}/a/resize");
    let kind = "application/json-patch+json";
    let rejected = server.patch(&path, kind, &resized("600m")).await.is(403).message();
    assert!(rejected.contains("exceeded quota: few, requested: requests.cpu=500m"), "{rejected}");

    let rejected = server.patch(&path, kind, &resized("20m")).await.is(403).message();
    assert!(rejected.contains("minimum cpu usage per Container is 50m, but request is 20m"), "{rejected}");
    server.patch(&path, kind, &resized("400m")).await.is(200);
    assert_eq!(used(&server, "requests.cpu").await, "400m");
}
