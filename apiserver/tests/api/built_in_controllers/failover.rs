//! A leader can stop between any two writes, and a leader that wakes up too late changes nothing.

use std::time::Duration;

use kuorum_apiserver_controllers::{bootstrap, crds};
use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::app::release;
use kuorum_apiserver_state::custom;
use kuorum_cache::{Cache, Txn};
use kuorum_cache_testing::{InMemory, MemoryBackend};
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;
use tokio::time::{Instant, sleep};

use super::{CRD, NAMESPACE, WIDGETS, claim, pass_seconds, pod};
use crate::custom_resources::{create_crd, widget, widget_crd};
use crate::garbage_collection::{owned, with_finalizer, with_owners};
use crate::harness::{CONFIG_MAPS, Server, TIMEOUT, config_map, without_service_accounts};

const PODS: &str = "/api/v1/namespaces/default/pods";
const TERM: &str = "/registry/kuorum/terms/kuorum-controllers";

fn backend(server: &Server) -> &MemoryBackend {
    server.cache.memory_backend().unwrap()
}

async fn wait_for_held_write(server: &Server) {
    until_true("a write of a controller", async || backend(server).has_held_transactions()).await;
}

/// Requests deletions that take several writes of the garbage collector, the namespace controller, the Pod collector,
/// PVC protection and the CRD controller. Returns the paths of the objects that must go.
async fn request_deletions(server: &Server) -> Vec<String> {
    let mut paths = vec![CRD.to_owned()];
    let mut create = async |collection: &str, object: Value| {
        paths.push(format!("{collection}/{}", object["metadata"]["name"].as_str().unwrap()));
        server.post(collection, &object).await.is(201).json()
    };

    let top = create(CONFIG_MAPS, config_map("top")).await;
    let middle = create(CONFIG_MAPS, owned("middle", &[&top])).await;
    create(PODS, with_owners(pod("unscheduled", ""), &[&middle])).await;

    let first = create(CONFIG_MAPS, config_map("first")).await;
    let orphaning = create(CONFIG_MAPS, with_finalizer(owned("orphaning", &[&first]), "orphan")).await;
    server.post(CONFIG_MAPS, &owned("kept", &[&first, &orphaning])).await.is(201);

    create("/api/v1/namespaces", json!({"metadata": {"name": "going"}})).await;
    create(&format!("{NAMESPACE}/pods"), pod("unscheduled", "")).await;
    create(&format!("{NAMESPACE}/pods"), pod("stranded", "missing")).await;
    create(&format!("{NAMESPACE}/persistentvolumeclaims"), claim("data")).await;

    server.post(WIDGETS, &widget("w", json!({}))).await.is(201);

    let foreground = format!("{CONFIG_MAPS}/top?propagationPolicy=Foreground");
    for path in [&foreground, &format!("{CONFIG_MAPS}/first"), NAMESPACE, CRD] {
        server.delete(path).await.is(200);
    }
    paths
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_work_that_was_cut_off_at_any_write() {
    const CONTROLLERS: &str = "garbagecollector,namespace,podgc,pvc-protection";
    let server = Server::before_loading(without_service_accounts(), Cache::memory());
    server.cache.start();
    tokio::spawn(release::run(server.app.clone()));
    tokio::spawn(custom::run(server.app.clone()));
    bootstrap::run(server.app.clone(), 6443).await;

    let mut crd_controller = tokio::spawn(crds::run(server.app.clone()));
    for writes in 0.. {
        create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
        crd_controller.abort();
        let paths = request_deletions(&server).await;

        backend(&server).hold_transactions_after(writes);
        let leader = server.run_controllers(CONTROLLERS);
        crd_controller = tokio::spawn(crds::run(server.app.clone()));
        pass_seconds(50).await;
        leader.kill().await;
        crd_controller.abort();

        backend(&server).admit_transactions();
        let successor = server.run_controllers(CONTROLLERS);
        crd_controller = tokio::spawn(crds::run(server.app.clone()));
        pass_seconds(50).await;
        successor.kill().await;

        for path in paths {
            assert_eq!(server.get(&path).await.code, 404, "{path}, cut off after {writes} writes");
        }
        assert_eq!(backend(&server).keys("/registry/example.com/"), [""; 0]);
        assert_eq!(server.delete(&format!("{CONFIG_MAPS}/kept")).await.code, 200, "cut off after {writes} writes");

        if !backend(&server).has_held_transactions() {
            return assert!(writes >= 20, "the work takes only {writes} writes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_garbage_collector_alone_finishes_its_deletion_of_a_pod() {
    let server = Server::start().await;
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    server.post(PODS, &with_owners(pod("p", ""), &[&owner])).await.is(201);
    server.delete(&format!("{CONFIG_MAPS}/owner")).await.is(200);

    backend(&server).hold_transactions_after(1);
    let leader = server.run_controllers("garbagecollector");
    wait_for_held_write(&server).await;
    leader.kill().await;
    assert_eq!(server.get(&format!("{PODS}/p")).await.json()["metadata"]["deletionGracePeriodSeconds"], 0);

    backend(&server).admit_transactions();
    let _successor = server.run_controllers("garbagecollector");
    server.wait_until_gone(&format!("{PODS}/p")).await;
}

#[tokio::test(start_paused = true)]
async fn a_frozen_controller_deletes_nothing_in_a_recreated_namespace() {
    let server = Server::start().await;
    let config_maps = format!("{NAMESPACE}/configmaps");
    let install = async || {
        server
            .post("/api/v1/namespaces", &json!({"metadata": {"name": "going"}}))
            .await
            .is(201);
        for name in ["a", "b", "c"] {
            server.post(&config_maps, &config_map(name)).await.is(201);
        }
    };
    install().await;
    server.delete(NAMESPACE).await.is(200);

    backend(&server).hold_transactions_after(1);
    let _frozen = server.run_controllers("namespace");
    wait_for_held_write(&server).await;

    backend(&server).admit_transactions();
    let _successor = server.run_controllers("namespace");
    server.wait_until_gone(NAMESPACE).await;
    install().await;

    backend(&server).release_transactions();
    pass_seconds(60).await;
    assert_eq!(server.get(&config_maps).await.json()["items"].as_array().unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn no_write_of_a_deposed_leader_takes_effect() {
    let server = Server::with_config(Config { leader_elect: true, ..without_service_accounts() }).await;
    let stray = format!("{CONFIG_MAPS}/stray");
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    server.post(CONFIG_MAPS, &owned("stray", &[&owner])).await.is(201);
    let _deposed = server.run_controllers("garbagecollector");
    pass_seconds(1).await;

    backend(&server).hold_transactions_after(1);
    server.delete(&format!("{CONFIG_MAPS}/owner")).await.is(200);
    wait_for_held_write(&server).await;

    // The successor has the same identity, as after a restart, so it need not wait for the Lease.
    backend(&server).admit_transactions();
    let successor = server.run_controllers("serviceaccount");
    server
        .wait_until("/api/v1/namespaces/default/serviceaccounts/default", |found| found["code"] != 404)
        .await;

    backend(&server).release_transactions();
    sleep(Duration::from_millis(500)).await;
    server.get(&stray).await.is(200);

    // A leader also begins a new term if a restore has taken away its key.
    successor.kill().await;
    server
        .cache
        .commit(Txn::new().delete(TERM), Instant::now() + TIMEOUT)
        .await
        .unwrap();
    server.wait_until_gone(&stray).await;
}

#[tokio::test(start_paused = true)]
async fn front_ends_with_the_same_address_settle_on_one_leader() {
    let server = Server::with_config(Config { leader_elect: true, ..without_service_accounts() }).await;
    let _first = server.run_controllers("garbagecollector");
    pass_seconds(1).await;
    let _second = server.run_controllers("garbagecollector");
    pass_seconds(3).await;

    let terms = server.cache.resource_for_key(TERM.as_bytes()).unwrap();
    let current_term = || terms.view().unwrap().get("", "kuorum-controllers").unwrap().revision();
    let term = current_term();
    // Renewals carry the real time, so a longer pause would let the Lease expire.
    pass_seconds(10).await;
    assert_eq!(current_term(), term);
}
