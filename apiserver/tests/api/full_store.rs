//! A store that refuses every put still lets an operator delete what fills it.

use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};

use crate::admission_edge_cases::{ADMISSION, rule, unreachable_webhook};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};

const PODS: &str = "/api/v1/namespaces/default/pods";
const FORCE: &str = "gracePeriodSeconds=0";

async fn create_pod(server: &Server, metadata: Value, node: &str) {
    let pod = json!({"metadata": metadata, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}});
    server.post(PODS, &pod).await.is(201);
}

async fn fill_store(server: &Server) {
    server.cache.memory_backend().unwrap().raise_no_space();
    let refused = server.post(CONFIG_MAPS, &config_map("refused")).await.is(500);
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
}

#[tokio::test]
async fn pods_that_need_no_grace_period_are_deleted() {
    let server = Server::start().await;
    for (name, node) in [("running", "n"), ("terminating", "n"), ("pending", ""), ("a", "n"), ("b", "n")] {
        create_pod(&server, json!({"name": name}), node).await;
    }
    server.delete(&format!("{PODS}/terminating")).await.is(200);
    fill_store(&server).await;

    server.delete(&format!("{PODS}/running")).await.is(500);
    for (name, query) in [("running", FORCE), ("terminating", FORCE), ("pending", "")] {
        server.delete(&format!("{PODS}/{name}?{query}")).await.is(200);
        server.get(&format!("{PODS}/{name}")).await.is(404);
    }
    server.delete(&format!("{PODS}?{FORCE}")).await.is(200);
    assert_eq!(server.get(PODS).await.json()["items"], json!([]));
}

#[tokio::test]
async fn finalizers_still_keep_a_pod() {
    let server = Server::start().await;
    for name in ["held", "terminating"] {
        create_pod(&server, json!({"name": name, "finalizers": ["example.com/hold"]}), "n").await;
    }
    let terminating = format!("{PODS}/terminating");
    server.delete(&format!("{terminating}?{FORCE}")).await.is(200);
    fill_store(&server).await;

    server.delete(&format!("{PODS}/held?{FORCE}")).await.is(500);
    server.get(&format!("{PODS}/held")).await.is(200);
    server
        .patch(&terminating, MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    server.get(&terminating).await.is(404);
}

#[tokio::test]
async fn a_webhook_still_guards_a_pod_but_can_be_deleted() {
    let server = Server::start().await;
    create_pod(&server, json!({"name": "p"}), "n").await;
    let is_marked = "has(oldObject.metadata.deletionTimestamp)";
    unreachable_webhook(&server, "validating", rule("DELETE", "pods"), is_marked).await;
    fill_store(&server).await;

    let forced = format!("{PODS}/p?{FORCE}");
    assert!(
        server
            .delete(&forced)
            .await
            .is(500)
            .message()
            .contains("failed calling webhook")
    );
    server
        .delete(&format!("{ADMISSION}/validatingwebhookconfigurations/down"))
        .await
        .is(200);
    server.delete(&forced).await.is(200);
}
