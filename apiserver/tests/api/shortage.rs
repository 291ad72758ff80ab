//! Who is refused when memory or the store's quota runs short.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_apiserver_options::Config;
use kuorum_cache::{MemoryShares, Room};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use crate::harness::{MERGE, Server, TestResponse, without_service_accounts};
use crate::unloading::{annotation, deployment, pod};

const MEMORY_BYTES: usize = 32 << 20;
const TEAM: &str = "/api/v1/namespaces/team";
const SHOP: &str = "/api/v1/namespaces/shop";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/team/deployments";

/// A cluster in which the namespace `team` takes the most.
struct Crowded {
    server: Server,
    heap: Arc<AtomicUsize>,
}

impl Crowded {
    async fn start() -> Self {
        let config = Config {
            authorization_mode: vec!["AlwaysAllow".into()],
            ..without_service_accounts()
        };
        let server = Server::with_config(config).await;
        let heap = Arc::new(AtomicUsize::new(0));
        let metered = heap.clone();
        server.cache.set_memory(MemoryShares::of(MEMORY_BYTES));
        server.cache.set_heap_meter(move || metered.load(Ordering::Relaxed));

        for name in ["team", "shop"] {
            server.post("/api/v1/namespaces", &named(name)).await.is(201);
        }
        for number in 0..20 {
            let mut large = pod(&format!("p{number}"));
            large["metadata"]["annotations"] = json!({"b": "x".repeat(200_000)});
            large["metadata"]["finalizers"] = json!(["example.com/f"]);
            server.post(&format!("{TEAM}/pods"), &large).await.is(201);
        }
        server.post(DEPLOYMENTS, &deployment("d")).await.is(201);
        server.post(&format!("{LEASES}/team/leases"), &named("l")).await.is(201);
        Crowded { server, heap }
    }

    fn set_heap(&self, percent: usize) {
        self.heap.store(MEMORY_BYTES / 100 * percent, Ordering::Relaxed);
        self.server.cache.measure_heap();
    }

    async fn as_tenant(&self, method: &str, path: &str, body: &Value) -> TestResponse {
        let kind = if method == "PATCH" { MERGE } else { "application/json" };
        let headers = [("authorization", "Bearer alice-token"), ("content-type", kind)];
        self.server.call_with(method, path, &headers, Some(body.to_string())).await
    }

    /// Checks that `team` cannot grow, that everything else works, and that the operator is told.
    async fn check_only_team_is_refused(&self, limit: &str) {
        let server = &self.server;
        let refusal = self.as_tenant("POST", &format!("{TEAM}/pods"), &pod("new")).await.is(507);
        assert!(refusal.message().contains(r#"namespace "team""#) && refusal.message().contains(limit));
        self.as_tenant("POST", &format!("{LEASES}/team/leases"), &named("new"))
            .await
            .is(507);
        self.as_tenant("PATCH", &format!("{LEASES}/team/leases/l"), &annotation(1))
            .await
            .is(507);
        server.patch(&format!("{TEAM}/pods/p0"), MERGE, &annotation(1)).await.is(507);

        self.as_tenant("POST", &format!("{SHOP}/pods"), &pod("new")).await.is(201);
        server.post("/api/v1/nodes", &named("n")).await.is(201);
        server.post(&format!("{LEASES}/kube-system/leases"), &named("l")).await.is(201);
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "0"}}});
        server.post(&format!("{TEAM}/resourcequotas"), &quota).await.is(201);
        let stop = json!({"spec": {"replicas": 0}});
        server
            .patch(&format!("{DEPLOYMENTS}/d?fieldManager=kubectl"), MERGE, &stop)
            .await
            .is(200);

        // A tenant cannot take the reserve through its terminating objects.
        let path = format!("{TEAM}/pods/p1");
        self.as_tenant("DELETE", &path, &json!({"gracePeriodSeconds": 0})).await.is(200);
        self.as_tenant("PATCH", &path, &annotation(1000)).await.is(507);
        let status = json!({"status": {"phase": "Failed"}});
        self.as_tenant("PATCH", &format!("{path}/status"), &status).await.is(200);
        self.as_tenant("PATCH", &path, &json!({"metadata": {"finalizers": null}}))
            .await
            .is(200);
        server.get(&path).await.is(404);

        tokio::spawn(kuorum_apiserver::diagnosis::run(server.app.clone()));
        sleep(Duration::from_secs(10)).await;
        let problems = server.get("/debug/clients").await.is(200).json()["problems"].to_string();
        assert!(
            problems.contains(r#"refuses growth in namespace \"team\""#) && !problems.contains("shop"),
            "{problems}"
        );
        let metrics = String::from_utf8(server.get("/metrics").await.body).unwrap();
        let series: Vec<_> = metrics
            .lines()
            .filter(|line| line.starts_with("kuorum_growth_refused"))
            .collect();
        assert_eq!(series, [format!(r#"kuorum_growth_refused{{kind="namespace",name="team",limit="{limit}"}} 1"#)]);
    }
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

#[tokio::test(start_paused = true)]
async fn the_namespace_that_fills_the_memory_is_refused_first() {
    let cluster = Crowded::start().await;
    cluster.set_heap(63);
    cluster.check_only_team_is_refused("memory").await;

    cluster.set_heap(73);
    for number in 0.. {
        let mut large = pod(&format!("p{number}"));
        large["metadata"]["annotations"] = json!({"b": "x".repeat(200_000)});
        if cluster.server.post(&format!("{SHOP}/pods"), &large).await.code == 507 {
            break;
        }
        assert!(number < 10, "a second runaway is not stopped");
    }
    cluster.server.post("/api/v1/nodes", &named("late")).await.is(201);
    let path = format!("{TEAM}/pods/p2");
    cluster.server.delete(&format!("{path}?gracePeriodSeconds=0")).await.is(200);
    cluster
        .as_tenant("PATCH", &path, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);

    cluster.set_heap(55);
    cluster.as_tenant("POST", &format!("{TEAM}/pods"), &pod("again")).await.is(201);
}

#[tokio::test(start_paused = true)]
async fn the_namespace_that_fills_the_store_is_refused_first() {
    let cluster = Crowded::start().await;
    let backend = cluster.server.cache.memory_backend().unwrap();
    backend.set_quota(Room { free: 450_000, reserve: 500_000 });
    cluster.check_only_team_is_refused("quota").await;

    backend.set_quota(Room::default());
    cluster.as_tenant("POST", &format!("{TEAM}/pods"), &pod("again")).await.is(201);
}

#[tokio::test(start_paused = true)]
async fn an_update_that_ends_sharing_counts_as_growth() {
    let cluster = Crowded::start().await;
    for name in ["a", "b", "c"] {
        let mut replica = pod(name);
        replica["metadata"]["annotations"] = annotation(20_000)["metadata"]["annotations"].clone();
        replica["metadata"]["finalizers"] = json!(["example.com/f", "example.com/g"]);
        cluster.as_tenant("POST", &format!("{TEAM}/pods"), &replica).await.is(201);
    }

    let path = format!("{TEAM}/pods/b");
    cluster.as_tenant("DELETE", &path, &json!({})).await.is(200);

    cluster.set_heap(63);
    let mut removal = json!({"metadata": {"finalizers": ["example.com/f"], "annotations": {"a": "y".repeat(20_000)}}});
    cluster.as_tenant("PATCH", &path, &removal).await.is(507);
    removal["metadata"]["annotations"] = json!({});
    cluster.as_tenant("PATCH", &path, &removal).await.is(200);

    let rewrite = |key: &str, bytes: usize| json!({"metadata": {"annotations": {key: "y".repeat(bytes)}}});
    cluster
        .as_tenant("PATCH", &format!("{TEAM}/pods/c"), &rewrite("a", 20_000))
        .await
        .is(507);
    cluster
        .as_tenant("PATCH", &format!("{TEAM}/pods/p0"), &rewrite("b", 190_000))
        .await
        .is(200);
}

#[tokio::test(start_paused = true)]
async fn requests_pause_and_watches_are_refused_before_a_front_end_closes() {
    let cluster = Crowded::start().await;
    let server = &cluster.server;
    cluster.set_heap(90);
    server.cache.close_if_exhausted(0);
    cluster
        .as_tenant("GET", &format!("{SHOP}/pods?watch=1"), &Value::Null)
        .await
        .is(429);

    let duration = async |path: &str| {
        let begun = Instant::now();
        server.get(path).await.is(200);
        begun.elapsed()
    };
    assert_eq!(duration(&format!("{LEASES}/team/leases/l")).await, Duration::ZERO);
    assert_eq!(duration(SHOP).await, Duration::from_secs(1));

    cluster.set_heap(80);
    server.cache.close_if_exhausted(0);
    assert_eq!(duration(SHOP).await, Duration::ZERO);
}
