//! Who is refused when memory or the store's quota runs short.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_apiserver_options::Config;
use kuorum_apiserver_overload::bodies::Demand;
use kuorum_apiserver_overload::fair_queue::Urgency;
use kuorum_apiserver_overload::owner::Owner;
use kuorum_apiserver_state::app::App;
use kuorum_cache::{Governor, MemoryShares, Room};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use crate::harness::{MERGE, Server, TestResponse, without_service_accounts};
use crate::unloading::{annotation, deployment, pod};

const MEMORY_BYTES: usize = 32 << 20;
const NAMESPACES: &str = "/api/v1/namespaces";
const TEAM: &str = "/api/v1/namespaces/team";
const SHOP: &str = "/api/v1/namespaces/shop";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/team/deployments";

/// A cluster in which the namespace `shop` takes the most, and `team` is about to run away.
struct Crowded {
    server: Server,
    heap: Arc<AtomicUsize>,
    governor: Governor<App>,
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
        server.app.set_memory(MemoryShares::of(MEMORY_BYTES));
        server.cache.set_heap_meter(move || metered.load(Ordering::Relaxed));

        for name in ["team", "shop"] {
            server.post(NAMESPACES, &named(name)).await.is(201);
        }
        for number in 0..20 {
            server.post(&format!("{SHOP}/pods"), &large_pod(number)).await.is(201);
        }
        let mut workload = deployment("d");
        workload["spec"]["replicas"] = 5.into();
        server.post(DEPLOYMENTS, &workload).await.is(201);
        server.post(&format!("{LEASES}/shop/leases"), &named("l")).await.is(201);
        Crowded {
            governor: Governor::new(&server.cache, server.app.clone()),
            server,
            heap,
        }
    }

    fn set_heap(&mut self, percent: usize) {
        self.heap.store(MEMORY_BYTES / 100 * percent, Ordering::Relaxed);
        self.governor.step();
    }

    fn set_quota(&self, room: Room) {
        self.server.cache.memory_backend().unwrap().set_quota(room);
    }

    async fn as_tenant(&self, method: &str, path: &str, body: &Value) -> TestResponse {
        let kind = if method == "PATCH" { MERGE } else { "application/json" };
        let headers = [("authorization", "Bearer alice-token"), ("content-type", kind)];
        self.server.call_with(method, path, &headers, Some(body.to_string())).await
    }

    /// Creates ever smaller Pods in `team`, until it has no part of the reserve left. Returns the last refusal.
    async fn run_away(&self) -> TestResponse {
        let mut padding = 200_000;
        for number in 0..200 {
            let mut pod = large_pod(number);
            pod["metadata"]["annotations"] = json!({"b": number.to_string().repeat(padding / 3)});
            let response = self.as_tenant("POST", &format!("{TEAM}/pods"), &pod).await;
            match response.code {
                201 => {}
                _ if padding == 0 => return response.is(507),
                _ => padding /= 4,
            }
        }
        panic!("the runaway is not stopped");
    }

    /// Checks that `team` cannot grow, that everything else works, and that the operator is told.
    async fn check_only_team_is_refused(&self, limit: &str) {
        let server = &self.server;
        let refusal = self.run_away().await;
        assert!(refusal.message().contains(r#"namespace "team""#) && refusal.message().contains(limit));
        server.post(&format!("{TEAM}/pods"), &large_pod(999)).await.is(507);

        // The largest namespace replaces a Pod, and its operator takes over.
        self.as_tenant("POST", &format!("{SHOP}/pods"), &large_pod(20)).await.is(201);
        let holder = json!({"spec": {"holderIdentity": "another"}});
        self.as_tenant("PATCH", &format!("{LEASES}/shop/leases/l"), &holder)
            .await
            .is(200);
        server.post("/api/v1/nodes", &named("n")).await.is(201);

        // The refused one records what exists, and shrinks. Its tenant adds nothing along with that.
        let path = format!("{TEAM}/pods/p0");
        let status = json!({"status": {"phase": "Failed", "message": "x".repeat(3000)}});
        server.patch(&format!("{path}/status"), MERGE, &status).await.is(200);
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "0"}}});
        server.post(&format!("{TEAM}/resourcequotas"), &quota).await.is(201);
        let mut fewer = json!({"spec": {"replicas": 4}});
        self.as_tenant("PATCH", &format!("{DEPLOYMENTS}/d/scale?fieldManager=kubectl"), &fewer)
            .await
            .is(200);
        fewer["spec"]["replicas"] = 0.into();
        fewer["metadata"] = annotation(3000)["metadata"].clone();
        self.as_tenant("PATCH", &format!("{DEPLOYMENTS}/d"), &fewer).await.is(507);
        fewer["metadata"] = json!({});
        self.as_tenant("PATCH", &format!("{DEPLOYMENTS}/d?fieldManager=other"), &fewer)
            .await
            .is(200);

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

        self.as_tenant("DELETE", &path, &json!({"gracePeriodSeconds": 0})).await.is(200);
        self.as_tenant("PATCH", &path, &annotation(1000)).await.is(507);
        self.as_tenant("PATCH", &path, &json!({"metadata": {"finalizers": null}}))
            .await
            .is(200);
        server.get(&path).await.is(404);
    }
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

fn large_pod(number: usize) -> Value {
    let mut large = pod(&format!("p{number}"));
    large["metadata"]["annotations"] = json!({"b": "x".repeat(200_000)});
    large["metadata"]["finalizers"] = json!(["example.com/f"]);
    large
}

#[tokio::test(start_paused = true)]
async fn the_namespace_that_fills_the_memory_is_refused_and_a_larger_one_is_not() {
    let mut cluster = Crowded::start().await;
    cluster.set_heap(63);
    cluster.check_only_team_is_refused("memory").await;

    cluster.set_heap(55);
    cluster
        .as_tenant("POST", &format!("{TEAM}/pods"), &large_pod(999))
        .await
        .is(201);
}

#[tokio::test(start_paused = true)]
async fn the_namespace_that_fills_the_store_is_refused_and_a_larger_one_is_not() {
    let cluster = Crowded::start().await;
    cluster.set_quota(Room { free: 1_500_000, reserve: 2_000_000 });
    cluster.check_only_team_is_refused("quota").await;

    cluster.set_quota(Room::default());
    cluster
        .as_tenant("POST", &format!("{TEAM}/pods"), &large_pod(999))
        .await
        .is(201);
}

#[tokio::test(start_paused = true)]
async fn a_put_that_would_raise_the_alarm_is_refused_even_if_it_adds_nothing() {
    let cluster = Crowded::start().await;
    cluster.set_quota(Room { free: 100_000, reserve: 2_000_000 });
    let path = format!("{SHOP}/pods/p0");
    let rewrite = json!({"metadata": {"annotations": {"b": "y".repeat(200_000)}}});
    cluster.server.patch(&path, MERGE, &rewrite).await.is(507);
    cluster.server.delete(&path).await.is(507);
    cluster.server.delete(&format!("{DEPLOYMENTS}/d")).await.is(200);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_cannot_take_the_reserve_along_with_fewer_replicas() {
    let cluster = Crowded::start().await;
    for round in 0.. {
        cluster.set_quota(Room { free: 30_000 - 3000 * round, reserve: 2_000_000 });
        let path = format!("{DEPLOYMENTS}/d");
        let mut managers = cluster.server.get(&path).await.json()["metadata"]["managedFields"].clone();
        let fields = json!({"f:metadata": {"f:labels": {(format!("f:{round:03000}")): {}}}});
        let manager = json!({"manager": round.to_string(), "operation": "Apply", "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": fields});
        managers.as_array_mut().unwrap().push(manager);

        let fewer = json!({"metadata": {"managedFields": managers}, "spec": {"replicas": 100 - round}});
        if cluster.as_tenant("PATCH", &path, &fewer).await.code == 507 {
            break;
        }
        assert!(round < 9, "the room is gone");
    }
}

#[tokio::test(start_paused = true)]
async fn leaked_namespaces_are_refused_together() {
    let cluster = Crowded::start().await;
    cluster.set_quota(Room { free: 1_500_000, reserve: 2_000_000 });
    let mut codes = Vec::new();
    for number in 0..5 {
        cluster.server.post(NAMESPACES, &named(&format!("run-{number}"))).await.is(201);
        codes.push(
            cluster
                .server
                .post(&format!("{NAMESPACES}/run-{number}/pods"), &large_pod(0))
                .await
                .code,
        );
    }
    assert_eq!(codes, [201, 201, 201, 201, 507]);
    cluster.server.post(&format!("{TEAM}/pods"), &large_pod(0)).await.is(201);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_is_charged_for_what_its_pods_share_and_for_the_end_of_that() {
    let mut cluster = Crowded::start().await;
    cluster.set_heap(63);
    let path = |name: &str| format!("{TEAM}/pods/{name}");
    let rewrite = |text: String| json!({"metadata": {"annotations": {"a": text}}});

    // After an update, the first Pod of a workload is a replica too.
    let mut workloads = 0;
    'runaway: loop {
        let names = ["a", "b"].map(|name| format!("{name}{workloads}"));
        for name in &names {
            let mut replica = pod(name);
            replica["metadata"]["annotations"] = json!({"a": format!("{workloads:04}").repeat(10_000)});
            if cluster.as_tenant("POST", &format!("{TEAM}/pods"), &replica).await.code == 507 {
                break 'runaway;
            }
        }
        for name in &names {
            let status = json!({"status": {"phase": "Running"}});
            cluster
                .server
                .patch(&format!("{}/status", path(name)), MERGE, &status)
                .await
                .is(200);
        }
        workloads += 1;
        assert!(workloads < 40, "shared data is charged to nobody");
    }

    cluster
        .as_tenant("PATCH", &path("b0"), &rewrite("y".repeat(40_000)))
        .await
        .is(507);
}

#[tokio::test(start_paused = true)]
async fn requests_pause_and_watches_are_refused_while_the_heap_is_too_large() {
    let mut cluster = Crowded::start().await;
    let duration = async |cluster: &Crowded, path: &str| {
        let begun = Instant::now();
        cluster.server.get(path).await.is(200);
        begun.elapsed()
    };
    cluster.set_heap(50);
    cluster.set_heap(90);
    cluster
        .as_tenant("GET", &format!("{TEAM}/pods?watch=1"), &Value::Null)
        .await
        .is(429);
    assert_eq!(duration(&cluster, &format!("{LEASES}/shop/leases/l")).await, Duration::ZERO);
    assert_eq!(duration(&cluster, SHOP).await, Duration::from_secs(1));

    cluster.set_heap(80);
    assert_eq!(duration(&cluster, SHOP).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_user_whose_watches_have_its_share_gets_no_more_while_memory_is_tight() {
    let mut cluster = Crowded::start().await;
    let path = format!("{TEAM}/pods?watch=1&timeoutSeconds=10");
    cluster.server.app.set_memory(MemoryShares::of(1 << 20));
    cluster.heap.store(600 << 10, Ordering::Relaxed);
    cluster.governor.step();

    // A watch is charged once it has begun, so these begin one after the other.
    let watch = async |number: u32| {
        sleep(Duration::from_millis(100) * number).await;
        cluster.as_tenant("GET", &path, &Value::Null).await
    };
    let watches = futures_util::future::join_all((0..30).map(watch)).await;
    let rejected = watches.iter().filter(|response| response.code == 429).count();
    assert_eq!((rejected, cluster.server.app.overload.clients.held()), (4, 0));
}

#[tokio::test(start_paused = true)]
async fn a_small_patch_waits_for_the_memory_to_decode_its_object() {
    let cluster = Crowded::start().await;
    let bodies = &cluster.server.app.overload.bodies;
    let large = Demand { bytes: MEMORY_BYTES, is_large: true };
    let stranger = Owner::Address([192, 0, 2, 1].into());
    let all = bodies.queue_for(large).enqueue(&stranger, large.bytes, Urgency::Normal);

    let path = format!("{SHOP}/pods/p0");
    cluster.as_tenant("PATCH", &path, &annotation(1)).await.is(429);
    cluster
        .as_tenant("PATCH", &format!("{DEPLOYMENTS}/d"), &annotation(5000))
        .await
        .is(200);
    drop(all);
    cluster.as_tenant("PATCH", &path, &annotation(1)).await.is(200);
    assert_eq!(bodies.held(), 0);
}

#[tokio::test]
async fn defaulting_stops_at_the_size_limit() {
    let server = Server::start().await;
    let item = json!({"type": "object", "properties": {"text": {"type": "string", "default": "x".repeat(10_000)}}});
    let schema = json!({"type": "object", "properties": {"items": {"type": "array", "items": item}}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    let names = json!({"plural": "reports", "kind": "Report"});
    let spec = json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]});
    let definition = json!({"metadata": {"name": "reports.example.com"}, "spec": spec});
    server
        .post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition)
        .await
        .is(201);

    let create = async |items: usize| {
        let report = json!({"apiVersion": "example.com/v1", "kind": "Report", "metadata": {"name": "r"}, "items": vec![json!({}); items]});
        server.post("/apis/example.com/v1/reports", &report).await
    };
    kuorum_test_support::wait::until_true("the CRD", async || create(100).await.code == 201).await;
    assert!(create(100_000).await.is(413).message().contains("defaults"));
}
