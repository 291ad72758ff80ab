//! The endpoints of the `kubernetes` Service list exactly the running front-ends.

use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_options::Config;
use kuorum_cache::Txn;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::{Duration, Instant};

use crate::harness::Server;

const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/kubernetes";
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
const SERVICE: &str = "/api/v1/namespaces/default/services/kubernetes";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

fn advertising(address: &str) -> Config {
    Config {
        advertise_address: Some(address.parse().unwrap()),
        ..Default::default()
    }
}

/// Returns the addresses in the Endpoints, asserting that the EndpointSlice matches.
async fn addresses(server: &Server) -> Vec<String> {
    let texts = |items: &Value, pointer: &str| -> Vec<String> {
        let address = |item: &Value| item.pointer(pointer).and_then(Value::as_str).unwrap().to_owned();
        items.as_array().unwrap().iter().map(address).collect()
    };
    let endpoints = server.get(ENDPOINTS).await.is(200).json();
    let slice = server.get(SLICE).await.is(200).json();
    let ips = texts(&endpoints["subsets"][0]["addresses"], "/ip");
    assert_eq!(ips, texts(&slice["endpoints"], "/addresses/0"));
    ips
}

#[tokio::test(start_paused = true)]
async fn a_front_end_leaves_the_endpoints_while_a_resource_is_unloaded() {
    let one = Server::unbootstrapped(advertising("10.1.0.1"));
    let two = Server::on_store(advertising("10.1.0.2"), one.cache.clone());
    bootstrap::run(one.app.clone(), 6443).await;
    bootstrap::run(two.app.clone(), 6443).await;
    tokio::spawn(bootstrap::reconcile_until_shutdown(one.app.clone(), 6443));
    let lists_first = |slice: &Value| slice["endpoints"][0]["addresses"][0] == "10.1.0.1";

    let pods = one.cache.resource("/registry/core/pods/").unwrap();
    pods.unload();
    one.wait_until(SLICE, |slice| !lists_first(slice)).await;
    assert_eq!(addresses(&two).await, ["10.1.0.2"]);

    one.cache.memory_backend().unwrap().reload(&pods);
    one.wait_until(SLICE, lists_first).await;
}

#[tokio::test]
async fn endpoints_track_the_running_front_ends() {
    let one = Server::unbootstrapped(advertising("10.1.0.1"));
    let two = Server::on_store(advertising("10.1.0.2"), one.cache.clone());
    bootstrap::run(two.app.clone(), 6443).await;
    assert_eq!(addresses(&one).await, ["10.1.0.2"]);
    bootstrap::run(one.app.clone(), 6443).await;
    assert_eq!(addresses(&one).await, ["10.1.0.1", "10.1.0.2"]);

    // Manual changes are reverted.
    let mut endpoints = two.get(ENDPOINTS).await.is(200).json();
    endpoints["subsets"] = json!([{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 1}]}]);
    two.put(ENDPOINTS, &endpoints).await.is(200);

    let mut service = two.get(SERVICE).await.is(200).json();
    service["spec"]["ports"][0]["port"] = json!(1);
    two.put(SERVICE, &service).await.is(200);
    two.delete(SLICE).await.is(200);
    bootstrap::run(two.app.clone(), 6443).await;
    assert_eq!(addresses(&one).await, ["10.1.0.1", "10.1.0.2"]);
    assert_eq!(one.get(SERVICE).await.is(200).json()["spec"]["ports"][0]["port"], 443);

    // One front-end shuts down gracefully.
    one.app.shutdown.cancel();
    bootstrap::reconcile_until_shutdown(one.app.clone(), 6443).await;
    assert_eq!(addresses(&two).await, ["10.1.0.2"]);

    // One front-end dies. Its lease expires, and the next reconciliation removes its address.
    bootstrap::run(one.app.clone(), 6443).await;
    let expired = Txn::new().delete("/registry/kuorum/masterleases/10.1.0.2:6443");
    one.cache
        .commit(expired, Instant::now() + Duration::from_secs(5))
        .await
        .unwrap();
    bootstrap::run(one.app.clone(), 6443).await;
    assert_eq!(addresses(&one).await, ["10.1.0.1"]);

    // The last front-end to shut down keeps its address in the endpoints.
    bootstrap::reconcile_until_shutdown(one.app.clone(), 6443).await;
    assert_eq!(addresses(&two).await, ["10.1.0.1"]);
}

#[tokio::test]
async fn a_front_end_has_one_lease_that_a_restart_renews() {
    let one = Server::unbootstrapped(advertising("10.1.0.1"));
    bootstrap::run(one.app.clone(), 6443).await;
    let two = Server::on_store(advertising("10.1.0.2"), one.cache.clone());
    bootstrap::run(two.app.clone(), 6443).await;

    let restarted = Server::on_store(advertising("10.1.0.1"), one.cache.clone());
    bootstrap::run(restarted.app.clone(), 6443).await;
    let leases = one.get(LEASES).await.is(200).json();
    let leases = leases["items"].as_array().unwrap();
    assert_eq!(leases.len(), 2);

    for lease in leases {
        assert_eq!(lease["metadata"]["labels"]["apiserver.kubernetes.io/identity"], "kube-apiserver");
        assert_eq!(lease["spec"]["leaseDurationSeconds"], 3600);
        let name = &lease["metadata"]["name"];
        let holder = &lease["spec"]["holderIdentity"];
        assert!(holder.as_str().unwrap().starts_with(name.as_str().unwrap()), "{lease}");
    }
}

#[tokio::test]
async fn a_front_end_of_the_other_family_does_not_displace_the_endpoints() {
    let ranges = ["fd00:1::/112", "10.96.0.0/16"].map(str::to_owned).to_vec();
    let config = |address| Config {
        service_cluster_ip_range: ranges.clone(),
        ..advertising(address)
    };
    let ipv6 = Server::with_config(config("fd00::5")).await;
    let ipv4 = Server::on_store(config("10.1.0.1"), ipv6.cache.clone());
    bootstrap::run(ipv4.app.clone(), 6443).await;
    assert_eq!(addresses(&ipv6).await, ["fd00::5"]);
}
