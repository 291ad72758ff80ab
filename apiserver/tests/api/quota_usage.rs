//! Quota usage: pod-level resources, scope changes, and devices under their extended resource names.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::objects::encode_for_store;
use kuorum_cache::{Object, Observer, Txn, value};
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::harness::{Controllers, MERGE, Server, TIMEOUT, TestResponse, emulating};

const PODS: &str = "/api/v1/namespaces/default/pods";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const QUOTA: &str = "/api/v1/namespaces/default/resourcequotas/q";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const EXPLICIT: &str = "example.com/gpu";
const IMPLICIT: &str = "deviceclass.resource.kubernetes.io/gpu";

/// Starts a server with the DeviceClass `gpu` and an enforced quota.
async fn with_quota(spec: Value) -> (Server, Controllers) {
    let server = Server::start().await;
    let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": EXPLICIT}});
    server.post("/apis/resource.k8s.io/v1/deviceclasses", &class).await.is(201);

    let controllers = server.run_controllers("resourcequota-controller");
    server
        .post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": spec}))
        .await
        .is(201);
    server.wait_until(QUOTA, |quota| quota["status"]["used"].is_object()).await;
    (server, controllers)
}

async fn used(server: &Server, resource: &str) -> Value {
    server.get(QUOTA).await.json()["status"]["used"][resource].clone()
}

fn pod(name: &str, limits: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i", "resources": {"limits": limits}}]}})
}

fn terminating(mut object: Value) -> Value {
    object["metadata"]["deletionTimestamp"] = "2020-01-01T00:00:00Z".into();
    object["metadata"]["deletionGracePeriodSeconds"] = 30.into();
    object
}

async fn apply(server: &Server, collection: &str, kind: &str, mut object: Value) -> TestResponse {
    object["apiVersion"] = "v1".into();
    object["kind"] = kind.into();
    let path = format!("{collection}/{}?fieldManager=test", object["metadata"]["name"].as_str().unwrap());
    server.patch(&path, "application/apply-patch+yaml", &object).await
}

fn claim(name: &str, count: u32) -> Value {
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu", "count": count}}]);
    json!({"metadata": {"name": name}, "spec": {"devices": {"requests": requests}}})
}

#[tokio::test]
async fn pod_level_resources_replace_container_resources() {
    let (server, _controllers) = with_quota(json!({"hard": {"requests.cpu": "1"}})).await;
    let mut pod = pod("a", json!({}));
    assert!(
        server
            .post(PODS, &pod)
            .await
            .is(403)
            .message()
            .contains("must specify requests.cpu for: c")
    );

    pod["spec"]["resources"] = json!({"requests": {"cpu": "2"}});
    assert!(server.post(PODS, &pod).await.is(403).message().contains("exceeded quota"));
    pod["spec"]["resources"] = json!({"requests": {"cpu": "300m"}});
    server.post(PODS, &pod).await.is(201);
    assert_eq!(used(&server, "requests.cpu").await, "300m");
}

#[tokio::test]
async fn a_pod_that_enters_a_scope_is_charged() {
    let (server, _controllers) = with_quota(json!({"hard": {"pods": "1"}, "scopes": ["Terminating"]})).await;
    let deadline = |seconds: u32| json!({"spec": {"activeDeadlineSeconds": seconds}});
    for name in ["a", "b"] {
        server.post(PODS, &pod(name, json!({}))).await.is(201);
    }

    server.patch(&format!("{PODS}/a"), MERGE, &deadline(60)).await.is(200);
    server.patch(&format!("{PODS}/a"), MERGE, &deadline(30)).await.is(200);
    let denied = server.patch(&format!("{PODS}/b"), MERGE, &deadline(60)).await.is(403).message();
    assert!(denied.ends_with("exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1"), "{denied}");
}

#[tokio::test]
async fn a_pod_cannot_choose_the_scope_of_its_qos_class() {
    let (server, _controllers) = with_quota(json!({"hard": {"requests.cpu": "1"}, "scopes": ["NotBestEffort"]})).await;
    let mut large = pod("large", json!({"cpu": "64"}));
    large["status"] = json!({"qosClass": "BestEffort"});
    assert!(server.post(PODS, &large).await.is(403).message().contains("exceeded quota"));
    assert!(
        apply(&server, PODS, "Pod", large)
            .await
            .is(403)
            .message()
            .contains("exceeded quota")
    );
}

#[tokio::test]
async fn a_pod_that_is_applied_as_terminating_is_charged() {
    let (server, _controllers) = with_quota(json!({"hard": {"pods": "1"}})).await;
    apply(&server, PODS, "Pod", terminating(pod("a", json!({})))).await.is(201);
    let denied = apply(&server, PODS, "Pod", terminating(pod("b", json!({})))).await.is(403);
    assert!(denied.message().contains("exceeded quota"));
}

#[tokio::test]
async fn no_verb_of_any_release_creates_an_object_as_terminating() {
    const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints";
    for release in Release::all() {
        let server = Server::with_config(emulating(release)).await;
        let object =
            |name| terminating(json!({"metadata": {"name": name, "selfLink": "/a", "finalizers": ["a.io/b"]}}));
        for created in [
            server.post(ENDPOINTS, &object("posted")).await,
            server.put(&format!("{ENDPOINTS}/put"), &object("put")).await,
            apply(&server, ENDPOINTS, "Endpoints", object("applied")).await,
        ] {
            let metadata = &created.is(201).json()["metadata"];
            for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
                assert!(metadata[field].is_null(), "{release}: {metadata}");
            }
        }
    }
}

/// Holds each change up, so that the controller meanwhile sees the other changes of its batch.
struct Slow;

impl Observer for Slow {
    fn replaced(&self, _: &[Arc<Object>]) {}

    fn unloaded(&self) {}

    fn changed(&self, _: Option<&Arc<Object>>, _: Option<&Arc<Object>>) {
        std::thread::sleep(Duration::from_millis(30));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_create_does_not_hide_a_deletion_that_arrives_with_it() {
    let (server, _controllers) = with_quota(json!({"hard": {"secrets": "9"}})).await;
    server
        .post("/api/v1/namespaces/default/secrets", &json!({"metadata": {"name": "0"}}))
        .await
        .is(201);
    let (kind, quotas) = server.app.resource_named("", "v1", "resourcequotas").unwrap();
    quotas.observe(Arc::new(Slow));

    // The resources of a batch are applied in a random order.
    for round in 1..=4 {
        let mut charged = server.get(QUOTA).await.json();
        charged["status"]["used"]["secrets"] = "2".into();
        let txn = Txn::new()
            .delete(format!("/registry/core/secrets/default/{}", round - 1))
            .put(format!("/registry/core/secrets/default/{round}"), value::named(&round.to_string()))
            .put(quotas.key("default", "q"), encode_for_store(&kind, &charged));
        server.cache.commit(txn, tokio::time::Instant::now() + TIMEOUT).await.unwrap();
        server
            .wait_until(QUOTA, |quota| quota["status"]["used"]["secrets"] == "1")
            .await;
    }
}

#[tokio::test]
async fn claims_and_pods_share_the_quota_of_an_extended_resource() {
    for name in [EXPLICIT, IMPLICIT] {
        let resource = format!("requests.{name}");
        let (server, _controllers) = with_quota(json!({"hard": {resource: "3"}})).await;
        server.post(CLAIMS, &claim("a", 4)).await.is(403);
        server.post(PODS, &pod("a", json!({name: "4"}))).await.is(403);
        server.post(CLAIMS, &claim("a", 2)).await.is(201);
        server.post(PODS, &pod("a", json!({name: "1"}))).await.is(201);
        server.post(CLAIMS, &claim("b", 1)).await.is(403);

        // The quota controller also counts both kinds.
        server.delete(&format!("{PODS}/a")).await.is(200);
        server
            .wait_until(QUOTA, |quota| quota["status"]["used"][&resource] == "2")
            .await;
    }
}

#[tokio::test]
async fn pod_charge_covers_one_generated_claim() {
    let resource = format!("requests.{EXPLICIT}");
    let (server, _controllers) = with_quota(json!({"hard": {resource: "2"}})).await;
    let created = server.post(PODS, &pod("p", json!({EXPLICIT: "2"}))).await.is(201).json();
    let generated = |name: &str, count: u32, uid: &Value| {
        let mut claim = claim(name, count);
        claim["metadata"]["annotations"] = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
        claim["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid, "controller": true}]);
        claim
    };

    let uid = &created["metadata"]["uid"];
    server.post(CLAIMS, &generated("m", 2, &json!("another-pod"))).await.is(403);
    server.post(CLAIMS, &generated("m", 3, uid)).await.is(403);

    let first = generated("m", 2, uid);
    let second = generated("n", 2, uid);
    kuorum_cache_testing::InMemory::memory_backend(&server.cache)
        .unwrap()
        .interleave_transactions();
    let (first, second) = tokio::join!(server.post(CLAIMS, &first), server.post(CLAIMS, &second));
    assert_eq!((first.code.min(second.code), first.code.max(second.code)), (201, 403));

    for name in ["a", "z"] {
        server.post(CLAIMS, &generated(name, 2, uid)).await.is(403);
    }
    assert_eq!(used(&server, &resource).await, "2");
}
