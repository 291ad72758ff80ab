//! Writes that share a quota or compete for addresses: they are concurrent, the quota stays exact, and admission sees
//! each of them once. Times are read from a paused clock.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_cache_testing::{InMemory, MemoryBackend};
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;
use tokio::time::{Instant, sleep, timeout};

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map, without_service_accounts};
use crate::webhook_calls::Fixture;

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const COMMIT: Duration = Duration::from_millis(200);

fn backend(server: &Server) -> &MemoryBackend {
    server.cache.memory_backend().unwrap()
}

async fn add_quota(server: &Server, resource: &str, limit: usize) {
    let hard = json!({resource: limit.to_string()});
    server
        .post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": {"hard": hard}}))
        .await
        .is(201);
    let status = json!({"status": {"hard": hard, "used": {resource: "0"}}});
    server.patch(&format!("{QUOTAS}/q/status"), MERGE, &status).await.is(200);
}

/// Starts a front-end with a quota, whose commits take [`COMMIT`] on a paused clock.
async fn distant(resource: &str, limit: usize) -> Server {
    let server = Server::start().await;
    add_quota(&server, resource, limit).await;
    tokio::time::pause();
    backend(&server).delay_transactions(COMMIT);

    // A front-end learns the latency from any write.
    server
        .post("/api/v1/namespaces/kube-public/configmaps", &config_map("first"))
        .await
        .is(201);
    server
}

async fn used(server: &Server, resource: &str) -> usize {
    server.get(&format!("{QUOTAS}/q")).await.json()["status"]["used"][resource]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

async fn create(server: &Server, name: impl std::fmt::Display) -> TestResponse {
    server.post(CONFIG_MAPS, &config_map(&format!("c{name}"))).await
}

fn count(responses: &[TestResponse], code: u16) -> usize {
    responses.iter().filter(|response| response.code == code).count()
}

/// 50 clients each create three ConfigMaps, at slightly different paces. Returns how many commits that has lasted.
async fn burst(servers: &[&Server]) -> f64 {
    let started = Instant::now();
    let client = async |client: usize| {
        for index in 0..3 {
            sleep(Duration::from_micros(400 * client as u64)).await;
            create(servers[client % servers.len()], format!("{client}-{index}"))
                .await
                .is(201);
        }
    };
    join_all((0..50).map(client)).await;
    started.elapsed().div_duration_f64(COMMIT)
}

#[tokio::test]
async fn a_quota_on_another_kind_delays_nothing() {
    let commits = burst(&[&distant("pods", 1).await]).await;
    assert!(commits < 3.5, "{commits}");
}

#[tokio::test]
async fn a_burst_takes_one_commit_for_each_round_of_its_clients() {
    let server = distant("configmaps", 150).await;
    let commits = burst(&[&server]).await;
    assert!(commits < 4.0, "{commits}");
    assert_eq!(used(&server, "configmaps").await, 150);
}

#[tokio::test]
async fn two_front_ends_take_turns() {
    let first = distant("configmaps", 150).await;
    let second = Server::on_store(without_service_accounts(), first.cache.clone());
    let commits = burst(&[&first, &second]).await;
    assert!(commits < 8.0, "{commits}");
    assert_eq!(used(&first, "configmaps").await, 150);
}

#[tokio::test]
async fn the_limit_is_reached_exactly_beside_other_writers_of_the_quota() {
    let first = distant("configmaps", 30).await;
    let second = Server::on_store(without_service_accounts(), first.cache.clone());
    let creates = join_all((0..50).map(|index| create([&first, &second][index % 2], index)));
    let updates = async {
        for index in 0..3 {
            let patch = json!({"metadata": {"labels": {"l": index.to_string()}}});
            first.patch(&format!("{QUOTAS}/q"), MERGE, &patch).await.is(200);
        }
    };
    let (responses, ()) = tokio::join!(creates, updates);
    assert_eq!((count(&responses, 201), count(&responses, 403), used(&first, "configmaps").await), (30, 20, 30));
}

#[tokio::test]
async fn each_object_has_its_own_revision_at_every_feature_level() {
    for shares_revisions in [false, true] {
        let server = Server::start().await;
        add_quota(&server, "configmaps", 20).await;
        backend(&server).interleave_transactions();
        if shares_revisions {
            backend(&server).share_revisions();
        }

        let before = backend(&server).transactions();
        let mut versions = HashSet::new();
        let responses = join_all((0..20).map(|index| create(&server, index))).await;
        let transactions = backend(&server).transactions() - before;
        assert!(if shares_revisions { transactions == 20 } else { transactions <= 10 }, "{transactions}");

        for (index, response) in responses.into_iter().enumerate() {
            let created = response.is(201).json();
            assert_eq!(created, server.get(&format!("{CONFIG_MAPS}/c{index}")).await.json());
            assert!(versions.insert(created["metadata"]["resourceVersion"].to_string()));
        }
    }
}

#[tokio::test]
async fn failed_requests_are_not_charged_and_delay_no_other() {
    let server = distant("configmaps", 100).await;
    join_all((0..10).map(|index| create(&server, format!("old{index}")))).await;
    let dry_run = format!("{CONFIG_MAPS}?dryRun=All");
    let late = format!("{CONFIG_MAPS}?timeout=1ms");
    let started = Instant::now();
    let other = config_map("other");
    let (existing, twins, cancelled, dry_run, late, elapsed) = tokio::join!(
        join_all((0..10).map(|index| create(&server, format!("old{index}")))),
        join_all((0..10).map(|_| create(&server, "twin"))),
        timeout(COMMIT / 4, create(&server, "cancelled")),
        server.post(&dry_run, &other),
        server.post(&late, &other),
        async {
            assert_eq!(count(&join_all((0..10).map(|index| create(&server, index))).await, 201), 10);
            started.elapsed()
        },
    );
    assert!(cancelled.is_err() && elapsed < COMMIT * 3 / 2, "{elapsed:?}");
    assert_eq!((count(&existing, 409), count(&twins, 409), dry_run.code, late.code), (10, 9, 201, 504));

    // The cancelled request had been sent.
    let stored = backend(&server).keys("/registry/core/configmaps/default/c").len();
    assert_eq!((stored, used(&server, "configmaps").await), (22, 22));
}

#[tokio::test]
async fn a_write_that_fails_in_the_store_leaves_its_room_to_another() {
    let server = distant("configmaps", 3).await;
    backend(&server).hold_events();
    create(&server, "a").await.is(201);
    create(&server, "b").await.is(201);
    // The cache shows neither object, nor their charges. The clock advances only once the first request waits.
    let (existing, new) = tokio::join!(create(&server, "a"), async {
        sleep(Duration::from_millis(1)).await;
        create(&server, "c").await
    });
    assert_eq!((existing.code, new.code, used(&server, "configmaps").await), (409, 201, 3));
}

#[tokio::test]
async fn a_client_does_not_wait_for_the_event_of_its_last_charge() {
    let server = distant("configmaps", 5).await;
    backend(&server).hold_events();
    let started = Instant::now();
    let before = backend(&server).transactions();
    for index in 0..5 {
        create(&server, index).await.is(201);
    }
    assert!(started.elapsed() < COMMIT * 5 + COMMIT / 8, "{:?}", started.elapsed());
    assert_eq!(backend(&server).transactions() - before, 5);
    create(&server, 5).await.is(403);
}

fn service(name: &str, ports: u32) -> Value {
    let ports: Vec<Value> = (1..=ports)
        .map(|port| json!({"name": format!("p{port}"), "port": port}))
        .collect();
    json!({"metadata": {"generateName": name}, "spec": {"type": "NodePort", "ports": ports}})
}

#[tokio::test]
async fn batches_stay_within_the_limits_of_a_transaction() {
    let server = distant("services", 12).await;
    let before = backend(&server).transactions();
    let create = async |index: u32| {
        let mut service = service("s", 100);
        service["spec"]["clusterIP"] = format!("10.0.0.{}", 100 + index).into();
        for (port, number) in service["spec"]["ports"]
            .as_array_mut()
            .unwrap()
            .iter_mut()
            .zip(30_000 + 100 * index..)
        {
            port["nodePort"] = number.into();
        }
        server.post(SERVICES, &service).await.is(201);
    };
    join_all((0..12).map(create)).await;
    assert_eq!((backend(&server).transactions() - before, used(&server, "services").await), (3, 12));
}

#[tokio::test]
async fn updates_are_charged_in_batches() {
    let server = distant("services.nodeports", 6).await;
    let path = async |_| {
        let service = json!({"metadata": {"generateName": "s"}, "spec": {"ports": [{"port": 1}]}});
        let created = server.post(SERVICES, &service).await.is(201).json();
        format!("{SERVICES}/{}", created["metadata"]["name"].as_str().unwrap())
    };
    let paths = join_all((0..10).map(path)).await;
    let patch = json!({"spec": {"type": "NodePort"}});
    let started = Instant::now();
    let responses = join_all(paths.iter().map(|path| server.patch(path, MERGE, &patch))).await;
    assert!(started.elapsed() < COMMIT * 4, "{:?}", started.elapsed());
    assert_eq!((count(&responses, 200), count(&responses, 403), used(&server, "services.nodeports").await), (6, 4, 6));
}

/// The requests conflict on the quota, on the namespace, and on node ports, of which they take about a third.
#[tokio::test]
async fn conflicts_on_shared_keys_do_not_repeat_admission() {
    const REQUESTS: usize = 20;
    let fixture = Fixture::start().await;
    let first = &fixture.server;
    let second = Server::on_store(without_service_accounts(), first.cache.clone());
    add_quota(first, "services", REQUESTS).await;
    let label = json!([{"op": "add", "path": "/metadata/labels", "value": {"a": "b"}}]);
    fixture.add_mutating_webhook(rule("CREATE", "services"), label).await;
    fixture.serve("/validate", |_| json!({"allowed": true}));

    let webhook = json!({
        "name": "validate.example.com", "clientConfig": fixture.client_config("/validate"),
        "rules": [rule("CREATE", "services")], "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let configuration = json!({"metadata": {"name": "validate"}, "webhooks": [webhook]});
    first
        .post(&format!("{ADMISSION}/validatingwebhookconfigurations"), &configuration)
        .await
        .is(201);

    backend(first).hold_events();
    first
        .patch("/api/v1/namespaces/default", MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200);
    backend(first).delay_transactions(Duration::from_millis(4));

    let body = service("s", 40);
    let responses = join_all((0..REQUESTS).map(|index| [first, &second][index % 2].post(SERVICES, &body)));
    // The first conflict waits for the held event.
    let (responses, _) = tokio::join!(responses, async {
        until_true("all validations", async || fixture.received("/validate").len() >= REQUESTS).await;
        first.get(SERVICES).await
    });
    let created: Vec<Value> = responses.into_iter().map(|response| response.is(201).json()).collect();
    let identity = |object: &Value| format!("{} {}", object["metadata"]["name"], object["metadata"]["uid"]);
    let validated = fixture.received("/validate");
    assert_eq!((fixture.received("/mutate").len(), validated.len()), (REQUESTS, REQUESTS));

    let seen: HashSet<String> = validated.iter().map(|review| identity(&review["object"])).collect();
    assert_eq!(seen, created.iter().map(identity).collect());
    let ports = created.iter().flat_map(|service| service["spec"]["ports"].as_array().unwrap());
    assert_eq!(ports.map(|port| port["nodePort"].to_string()).collect::<HashSet<_>>().len(), REQUESTS * 40);
    assert_eq!(used(first, "services").await, REQUESTS);
}

#[tokio::test]
async fn a_requested_address_or_port_is_never_replaced() {
    let server = distant("pods", 1).await;
    let mut by_address = service("s", 1);
    let mut by_port = service("s", 1);
    by_address["spec"]["clusterIP"] = "10.0.0.9".into();
    by_port["spec"]["ports"][0]["nodePort"] = 30_009.into();
    for body in [by_address, by_port] {
        let responses = join_all([&body; 2].map(|body| server.post(SERVICES, body))).await;
        assert_eq!((count(&responses, 201), count(&responses, 422)), (1, 1));
    }
}
