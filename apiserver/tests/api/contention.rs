//! Concurrent writers of one object all succeed, with a number of transactions that is linear in the number of writers.

use futures_util::future::join_all;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map, without_service_accounts};

const STRATEGIC: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Front-ends that share a store in which concurrent transactions race.
struct Cluster(Vec<Server>);

impl Cluster {
    async fn start(front_ends: usize) -> Self {
        let first = Server::start().await;
        let cache = first.cache.clone();
        cache.memory_backend().unwrap().interleave_transactions();
        let others = (1..front_ends).map(|_| Server::on_store(without_service_accounts(), cache.clone()));
        Cluster([first].into_iter().chain(others).collect())
    }

    /// Sends `count` concurrent requests and bounds the transactions used. Each request may lose its first attempt, and
    /// each write may cost every other front-end one attempt. Retries without per-key locks would take `count`² / 2
    /// transactions.
    async fn race(&self, count: usize, code: u16, request: impl AsyncFn(&Server, usize) -> TestResponse) {
        let transactions = || self.0[0].cache.memory_backend().unwrap().transactions() as usize;
        let before = transactions();
        for response in join_all((0..count).map(|index| request(&self.0[index % self.0.len()], index))).await {
            response.is(code);
        }
        let used = transactions() - before;
        assert!(used <= count * (3 + self.0.len()), "{used} transactions for {count} writes");
    }
}

fn len(value: &Value) -> usize {
    value.as_object().map_or(0, |members| members.len())
}

#[tokio::test]
async fn concurrent_patches_each_remove_one_owner() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let cluster = Cluster::start(1).await;
    let server = &cluster.0[0];
    let controllers = server.run_controllers("garbage-collector-controller");
    let mut owners = Vec::new();
    for index in 0..101 {
        let name = format!("owner-{index}");
        let uid = server.post(CONFIG_MAPS, &config_map(&name)).await.is(201).json()["metadata"]["uid"].clone();
        owners.push(json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid}));
    }

    server
        .post(SECRETS, &json!({"metadata": {"name": "a", "ownerReferences": owners}}))
        .await
        .is(201);

    let path = format!("{SECRETS}/a");
    let patch = async |server: &Server, index: usize| {
        let removal = json!({"$patch": "delete", "uid": owners[index]["uid"]});
        let patch = json!({"metadata": {"labels": {(format!("l{index}")): "v"}, "ownerReferences": [removal]}});
        server.patch(&path, STRATEGIC, &patch).await
    };
    cluster.race(100, 200, patch).await;

    let secret = server.get(&path).await.is(200).json();
    assert_eq!(len(&secret["metadata"]["labels"]), 100);
    assert_eq!(secret["metadata"]["ownerReferences"], json!([owners[100]]));
    controllers.stop().await;
}

#[tokio::test]
async fn all_write_verbs_succeed_under_contention() {
    const WRITERS: usize = 30;
    let cluster = Cluster::start(2).await;
    let path = format!("{CONFIG_MAPS}/a");
    let with = |index: usize| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {(format!("k{index}")): "v"}});
    cluster.0[0].post(CONFIG_MAPS, &config_map("a")).await.is(201);
    cluster
        .race(WRITERS, 200, async |server, index| server.put(&path, &with(index)).await)
        .await;
    cluster.0[0].put(&path, &config_map("a")).await.is(200);

    let apply = async |server: &Server, index| {
        server
            .patch(&format!("{path}?fieldManager=m{index}"), APPLY, &with(index))
            .await
    };
    cluster.race(WRITERS, 200, apply).await;
    assert_eq!(len(&cluster.0[1].get(&path).await.json()["data"]), WRITERS + 1);

    let labels = json!({"app": "a"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let deployment =
        json!({"metadata": {"name": "a"}, "spec": {"selector": {"matchLabels": labels}, "template": template}});
    cluster.0[0].post(DEPLOYMENTS, &deployment).await.is(201);

    for (subresource, part) in [("scale", "spec"), ("status", "status")] {
        let path = format!("{DEPLOYMENTS}/a/{subresource}");
        let patch = async |server: &Server, index: usize| {
            server.patch(&path, MERGE, &json!({part: {"replicas": index + 2}})).await
        };
        cluster.race(WRITERS, 200, patch).await;
    }
    assert_eq!(cluster.0[1].get(&format!("{DEPLOYMENTS}/a")).await.json()["metadata"]["generation"], WRITERS + 1);
}

#[tokio::test]
async fn concurrent_evictions_under_one_budget_succeed() {
    const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let cluster = Cluster::start(1).await;
    let server = &cluster.0[0];
    let labels = json!({"app": "a"});
    let budget = json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": {"matchLabels": labels}}});
    server.post(BUDGETS, &budget).await.is(201);

    let status = json!({"observedGeneration": 1, "disruptionsAllowed": 20, "currentHealthy": 21, "desiredHealthy": 1});
    server
        .patch(&format!("{BUDGETS}/b/status"), MERGE, &json!({"status": status}))
        .await
        .is(200);

    for index in 0..20 {
        let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
        server
            .post(PODS, &json!({"metadata": {"name": format!("p{index}"), "labels": labels}, "spec": spec}))
            .await
            .is(201);
        let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        server.patch(&format!("{PODS}/p{index}/status"), MERGE, &status).await.is(200);
    }

    let evict = async |server: &Server, index: usize| {
        let eviction =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": format!("p{index}")}});
        server.post(&format!("{PODS}/p{index}/eviction"), &eviction).await
    };
    let transactions = || server.cache.memory_backend().unwrap().transactions();
    let before = transactions();
    cluster.race(20, 201, evict).await;

    // Each pod is marked as terminating in a transaction of its own, but the charges are batched.
    assert!(transactions() - before <= 20 + 10, "{} transactions", transactions() - before);
    assert_eq!(server.get(&format!("{BUDGETS}/b")).await.json()["status"]["disruptionsAllowed"], 0);
}

/// The held locks simulate requests whose webhooks never respond. Together they would outlast the patch's timeout.
#[tokio::test]
async fn writers_that_hang_do_not_block_a_new_one() {
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let hang = async || {
        let _guard = server
            .app
            .key_locks
            .lock("/registry/core/configmaps/default/a".to_owned())
            .await;
        std::future::pending::<()>().await;
    };

    let path = format!("{CONFIG_MAPS}/a");
    let patch = json!({"data": {"k": "w"}});
    tokio::select! {
        biased;
        _ = join_all((0..100).map(|_| hang())) => unreachable!(),
        response = server.patch(&path, MERGE, &patch) => drop(response.is(200)),
    }
}
