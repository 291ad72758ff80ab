//! The server's own concurrency sends a webhook no more calls at a time than upstream's would.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_testing::https::TestServer;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::admission_edge_cases::{ADMISSION, rule, unreachable_webhook};
use crate::garbage_collection::owned;
use crate::harness::{CONFIG_MAPS, Server, TIMEOUT, config_map, without_service_accounts};

const NAMESPACES: &str = "/api/v1/namespaces";
/// The name of the one object that the webhook denies.
const DENIED: &str = "c20-denied";

/// A webhook that counts its concurrent calls, and can hold them.
struct Webhook {
    calls: Arc<watch::Sender<Calls>>,
    backend: TestServer,
}

#[derive(Default)]
struct Calls {
    running: usize,
    peak: usize,
    total: usize,
    are_held: bool,
}

impl Webhook {
    async fn start() -> Self {
        let calls = Arc::new(watch::Sender::new(Calls::default()));
        let shared = calls.clone();
        let backend = TestServer::start_custom(move |connection| {
            let calls = shared.clone();
            let service = hyper::service::service_fn(move |request| review(calls.clone(), request));
            async move {
                let builder = auto::Builder::new(TokioExecutor::new());
                builder.serve_connection(TokioIo::new(connection), service).await
            }
        });
        Webhook { calls, backend: backend.await }
    }

    /// Registers the webhook in one phase, for an operation on ConfigMaps.
    async fn register(&self, server: &Server, phase: &str, operation: &str, namespaces: Value) {
        let client =
            json!({"url": self.backend.url.as_str(), "caBundle": BASE64_STANDARD.encode(&self.backend.ca_pem)});
        let webhook = json!({
            "name": "count.example.com", "clientConfig": client, "rules": [rule(operation, "configmaps")],
            "namespaceSelector": namespaces, "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        });
        let configuration = json!({"metadata": {"name": "count"}, "webhooks": [webhook]});
        let path = format!("{ADMISSION}/{phase}webhookconfigurations");
        server.post(&path, &configuration).await.is(201);
    }

    fn hold(&self, are_held: bool) {
        self.calls.send_modify(|calls| calls.are_held = are_held);
    }

    async fn wait_for(&self, condition: impl Fn(&Calls) -> bool) {
        let mut calls = self.calls.subscribe();
        timeout(TIMEOUT, calls.wait_for(condition)).await.unwrap().unwrap();
    }

    fn peak(&self) -> usize {
        self.calls.borrow().peak
    }
}

async fn review(
    calls: Arc<watch::Sender<Calls>>,
    request: http::Request<Incoming>,
) -> Result<http::Response<Full<Bytes>>, Infallible> {
    calls.send_modify(|calls| {
        calls.running += 1;
        calls.total += 1;
        calls.peak = calls.peak.max(calls.running);
    });
    let body = request.into_body().collect().await.unwrap().to_bytes();
    calls.subscribe().wait_for(|calls| !calls.are_held).await.map(drop).unwrap();
    // Concurrent calls get the time to overlap.
    sleep(Duration::from_millis(2)).await;
    calls.send_modify(|calls| calls.running -= 1);

    let mut review: Value = serde_json::from_slice(&body).unwrap();
    let request = review["request"].take();
    let is_allowed = request["oldObject"]["metadata"]["name"] != DENIED;
    review["response"] = json!({"uid": request["uid"], "allowed": is_allowed});
    Ok(http::Response::new(Full::new(review.to_string().into())))
}

async fn fill(server: &Server, namespace: &str, count: usize) {
    let path = format!("{NAMESPACES}/{namespace}/configmaps");
    for number in 0..count {
        server.post(&path, &config_map(&format!("c{number:02}"))).await.is(201);
    }
}

/// Creates a namespace with ConfigMaps, and begins its deletion.
async fn delete_new_namespace(server: &Server, name: &str, objects: usize) {
    server.post(NAMESPACES, &json!({"metadata": {"name": name}})).await.is(201);
    fill(server, name, objects).await;
    server.delete(&format!("{NAMESPACES}/{name}")).await.is(200);
}

fn all_namespaces_but(name: &str) -> Value {
    json!({"matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": [name]}]})
}

#[tokio::test]
async fn a_collection_calls_webhooks_for_one_object_at_a_time_unless_the_flag_is_set() {
    for (delete_collection_workers, expected) in [(None, 1), (Some(3), 3)] {
        let server = Server::with_config(Config { delete_collection_workers, ..without_service_accounts() }).await;
        fill(&server, "default", 20).await;
        let first_page = server.delete(&format!("{CONFIG_MAPS}?limit=1")).await.is(200).json();
        let rest = format!("{CONFIG_MAPS}?continue={}", first_page["metadata"]["continue"].as_str().unwrap());

        let webhook = Webhook::start().await;
        for phase in ["mutating", "validating"] {
            webhook.register(&server, phase, "DELETE", json!({})).await;
        }
        webhook.hold(true);
        let (response, ()) = tokio::join!(server.delete(&rest), async {
            webhook.wait_for(|calls| calls.running >= expected).await;
            webhook.hold(false);
        });

        response.is(200);
        assert_eq!(webhook.peak(), expected);
        assert_eq!(server.get(CONFIG_MAPS).await.json()["items"], json!([]));
    }
}

#[tokio::test]
async fn a_denial_keeps_all_later_objects_of_a_collection() {
    let server = Server::start().await;
    fill(&server, "default", 30).await;
    server.post(CONFIG_MAPS, &config_map(DENIED)).await.is(201);
    let webhook = Webhook::start().await;
    webhook.register(&server, "validating", "DELETE", json!({})).await;

    server.delete(CONFIG_MAPS).await.is(400);
    let left = server.get(CONFIG_MAPS).await.json();
    assert_eq!(left["items"][0]["metadata"]["name"], DENIED);
    assert_eq!(left["items"].as_array().unwrap().len(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_collection_that_a_selector_exempts_is_deleted_concurrently() {
    const COMMIT: Duration = Duration::from_millis(10);
    let server = Server::start().await;
    fill(&server, "default", 100).await;
    let webhook = Webhook::start().await;
    webhook
        .register(&server, "validating", "DELETE", all_namespaces_but("default"))
        .await;

    server.cache.memory_backend().unwrap().delay_transactions(COMMIT);
    let started = Instant::now();
    server.delete(CONFIG_MAPS).await.is(200);
    let rounds = started.elapsed().as_millis() / COMMIT.as_millis();
    assert!(rounds < 30, "{rounds} rounds");
}

#[tokio::test]
async fn ten_namespaces_at_a_time_call_a_webhook_and_others_pass_them() {
    let server = Server::start().await;
    let webhook = Webhook::start().await;
    webhook
        .register(&server, "validating", "DELETE", all_namespaces_but("exempt"))
        .await;
    let names = Vec::from_iter((0..14).map(|number| format!("ci-{number}")));
    for name in &names {
        delete_new_namespace(&server, name, 2).await;
    }

    webhook.hold(true);
    let _controllers = server.run_controllers("namespace");
    webhook.wait_for(|calls| calls.running >= 10).await;
    delete_new_namespace(&server, "exempt", 2).await;
    server.wait_until_gone(&format!("{NAMESPACES}/exempt")).await;

    webhook.hold(false);
    for name in &names {
        server.wait_until_gone(&format!("{NAMESPACES}/{name}")).await;
    }
    assert_eq!(webhook.peak(), 10);
}

#[tokio::test]
async fn the_garbage_collector_makes_twenty_calls_at_a_time() {
    for (policy, operation) in [("Foreground", "DELETE"), ("Orphan", "UPDATE")] {
        let server = Server::start().await;
        let owner = "/api/v1/namespaces/default/secrets/owner";
        let secret = json!({"metadata": {"name": "owner"}});
        let secret = server.post("/api/v1/namespaces/default/secrets", &secret).await.is(201).json();
        for number in 0..30 {
            server
                .post(CONFIG_MAPS, &owned(&format!("c{number}"), &[&secret]))
                .await
                .is(201);
        }

        let webhook = Webhook::start().await;
        webhook.register(&server, "validating", operation, json!({})).await;
        webhook.hold(true);
        server.delete(&format!("{owner}?propagationPolicy={policy}")).await.is(200);
        let _controllers = server.run_controllers("garbagecollector");
        webhook.wait_for(|calls| calls.running >= 20).await;

        webhook.hold(false);
        server.wait_until_gone(owner).await;
        assert_eq!(webhook.peak(), 20, "{policy}");
    }
}

#[tokio::test]
async fn a_storage_migration_makes_one_call_at_a_time() {
    let server = Server::start().await;
    fill(&server, "default", 20).await;
    let webhook = Webhook::start().await;
    webhook.register(&server, "validating", "UPDATE", json!({})).await;

    let migration = json!({"metadata": {"name": "m"}, "spec": {"resource": {"group": "", "resource": "configmaps"}}});
    let migrations = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    server.post(migrations, &migration).await.is(201);
    let _controllers = server.run_controllers("storage-version-migrator-controller");
    webhook.wait_for(|calls| calls.total >= 20).await;
    assert_eq!(webhook.peak(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_controller_waits_for_a_worker_beyond_the_deadline_of_a_request() {
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    unreachable_webhook(&server, "validating", rule("DELETE", "configmaps"), "true").await;

    let client = Client::new(server.app.clone());
    let path = format!("{CONFIG_MAPS}/a");
    let busy = client.on_worker(sleep(Duration::from_secs(100)));
    let ((), deleted) = tokio::join!(busy, client.send(http::Method::DELETE, &path, None));
    let error = deleted.unwrap_err();
    assert!(error.message.contains("failed calling webhook"), "{error}");
}
