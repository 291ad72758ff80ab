//! Allocation and release of cluster IPs and node ports.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server, emulating};

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, kind: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"type": kind, "ports": [{"port": 80}]}})
}

#[tokio::test]
async fn a_service_takes_its_endpoints_with_it_before_1_37() {
    let endpoints = "/api/v1/namespaces/default/endpoints";
    for (minor, code) in [(36, 404), (37, 200)] {
        let server = Server::with_config(emulating(Release::new(minor))).await;
        for name in ["a", "bare"] {
            server.post(SERVICES, &service(name, "ClusterIP")).await.is(201);
        }
        server.post(endpoints, &json!({"metadata": {"name": "a"}})).await.is(201);

        server.delete(&format!("{SERVICES}/bare")).await.is(200);
        server.delete(&format!("{SERVICES}/a?dryRun=All")).await.is(200);
        server.get(&format!("{endpoints}/a")).await.is(200);
        server.delete(&format!("{SERVICES}/a")).await.is(200);
        server.get(&format!("{endpoints}/a")).await.is(code);
    }
}

#[tokio::test]
async fn second_ip_family_can_be_added_on_restart() {
    let with_ranges = |ranges: &str| Config {
        service_cluster_ip_range: ranges.split(',').map(str::to_owned).collect(),
        ..Config::default()
    };
    let first = Server::with_config(with_ranges("10.0.0.0/16")).await;
    let restarted = Server::on_store(with_ranges("10.0.0.0/16,fd00::/112"), first.cache.clone());
    kuorum_apiserver_controllers::bootstrap::run(restarted.app.clone(), 6443).await;

    let mut dual = service("a", "ClusterIP");
    dual["spec"]["ipFamilyPolicy"] = json!("PreferDualStack");
    assert_eq!(restarted.post(SERVICES, &dual).await.is(201).json()["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]));
}

#[tokio::test]
async fn an_external_name_has_no_internal_traffic_policy() {
    let server = Server::start().await;
    let spec =
        |policy: &str| json!({"type": "ExternalName", "externalName": "a.example", "internalTrafficPolicy": policy});
    let service = |policy: &str| json!({"metadata": {"name": "a"}, "spec": spec(policy)});
    server.post(SERVICES, &service("Other")).await.is(422);

    let created = server.post(SERVICES, &service("Cluster")).await.is(201).json();
    let patched = server
        .patch(&format!("{SERVICES}/a"), MERGE, &service("Local"))
        .await
        .is(200)
        .json();
    assert_eq!([&created, &patched].map(|service| service["spec"].get("internalTrafficPolicy")), [None, None]);
}

#[tokio::test]
async fn ip_address_is_created_and_deleted_with_its_service() {
    let server = Server::start().await;
    let created = server.post(SERVICES, &service("a", "ClusterIP")).await.is(201).json();
    let address = created["spec"]["clusterIP"].as_str().unwrap().to_owned();
    assert_eq!(created["spec"]["clusterIPs"], json!([address]));
    let ip = format!("/apis/networking.k8s.io/v1/ipaddresses/{address}");
    assert_eq!(server.get(&ip).await.is(200).json()["spec"]["parentRef"]["name"], "a");

    let mut taken = service("b", "ClusterIP");
    taken["spec"]["clusterIP"] = json!(address);
    let rejected = server.post(SERVICES, &taken).await.is(422);
    assert!(rejected.message().contains("provided IP is already allocated"), "{}", rejected.message());
    server.delete(&format!("{SERVICES}/a")).await.is(200);
    server.get(&ip).await.is(404);
    server.post(SERVICES, &taken).await.is(201);
}

#[tokio::test]
async fn node_ports_follow_the_type() {
    let server = Server::start().await;
    let created = server.post(SERVICES, &service("a", "NodePort")).await.is(201).json();
    let port = created["spec"]["ports"][0]["nodePort"].as_i64().unwrap();
    assert!((30000..=32767).contains(&port));

    let mut taken = service("b", "NodePort");
    taken["spec"]["ports"][0]["nodePort"] = json!(port);
    assert!(
        server
            .post(SERVICES, &taken)
            .await
            .is(422)
            .message()
            .contains("provided port is already allocated")
    );

    let path = format!("{SERVICES}/a");
    // An update that omits the node port keeps it.
    let kept = server.put(&path, &service("a", "NodePort")).await.is(200).json();
    assert_eq!(kept["spec"]["ports"][0]["nodePort"], port);
    assert_eq!(kept["spec"]["clusterIP"], created["spec"]["clusterIP"]);

    server
        .patch(&path, MERGE, &json!({"spec": {"type": "ClusterIP"}}))
        .await
        .is(200);
    server.post(SERVICES, &taken).await.is(201);
}

#[tokio::test]
async fn conditions_outlive_the_load_balancer() {
    let server = Server::start().await;
    let path = format!("{SERVICES}/a");
    server.post(SERVICES, &service("a", "LoadBalancer")).await.is(201);
    let time = "2026-01-01T00:00:00Z";
    let condition =
        json!({"type": "Ready", "status": "True", "reason": "R", "message": "", "lastTransitionTime": time});
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}, "conditions": [condition]}});
    server.patch(&format!("{path}/status"), MERGE, &status).await.is(200);

    let changed = server
        .patch(&path, MERGE, &json!({"spec": {"type": "ClusterIP"}}))
        .await
        .is(200)
        .json();
    assert_eq!(changed["status"], json!({"loadBalancer": {}, "conditions": [condition]}));

    let labelled = server
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200)
        .json();
    assert_eq!(labelled["status"], changed["status"]);
}

#[tokio::test]
async fn a_dropped_traffic_policy_can_be_applied_again() {
    let server = Server::start().await;
    let mut service = service("a", "ExternalName");
    service["spec"]["externalName"] = "a.example".into();
    service["spec"]["internalTrafficPolicy"] = "Cluster".into();
    server.post(SERVICES, &service).await.is(201);

    let applied = server
        .patch(&format!("{SERVICES}/a?fieldManager=b"), "application/apply-patch+yaml", &service)
        .await;
    assert_eq!(applied.is(200).json()["spec"].get("internalTrafficPolicy"), None);
}

#[tokio::test]
async fn the_spellings_of_a_cluster_ip_share_one_allocation() {
    let feature_gates = vec!["StrictIPCIDRValidation=false".to_owned()];
    let server = Server::with_config(Config { feature_gates, ..emulating(Release::BASELINE) }).await;
    let create = async |name: &str, address: &str| {
        let mut service = service(name, "ClusterIP");
        service["spec"]["clusterIP"] = address.into();
        server.post(SERVICES, &service).await
    };
    assert_eq!(create("a", "10.0.0.020").await.is(201).json()["spec"]["clusterIP"], "10.0.0.020");

    for address in ["10.0.0.20", "::ffff:10.0.0.20"] {
        assert!(create("b", address).await.is(422).message().ends_with("already allocated"), "{address}");
    }
    server.delete(&format!("{SERVICES}/a")).await.is(200);
    create("b", "10.0.0.20").await.is(201);
}

#[tokio::test]
async fn the_generated_name_of_an_ip_address_has_no_suffix() {
    let server = Server::start().await;
    let path = "/apis/networking.k8s.io/v1/ipaddresses";
    let address =
        json!({"metadata": {"generateName": "192.0.2.1"}, "spec": {"parentRef": {"resource": "r", "name": "a"}}});
    assert_eq!(server.post(path, &address).await.is(201).json()["metadata"]["name"], "192.0.2.1");
    server.post(path, &address).await.is(409);
}

#[tokio::test]
async fn full_range_is_reported() {
    let config = Config {
        service_cluster_ip_range: vec!["10.9.0.0/29".to_owned()],
        ..Config::default()
    };
    let server = Server::with_config(config).await;

    // Of eight addresses, the network, broadcast and `kubernetes` Service addresses leave five.
    for i in 0..5 {
        server.post(SERVICES, &service(&format!("s{i}"), "ClusterIP")).await.is(201);
    }
    assert!(
        server
            .post(SERVICES, &service("more", "ClusterIP"))
            .await
            .is(500)
            .message()
            .ends_with("for Service \"more\": range is full")
    );
}

const CIDRS: &str = "/apis/networking.k8s.io/v1/servicecidrs";
const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";

async fn allocated_addresses(server: &Server) -> Vec<String> {
    let list = server.get(ADDRESSES).await.is(200).json();
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|a| a["metadata"]["name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn second_family_follows_the_ip_family_policy() {
    let ranges = vec!["10.9.0.0/24".to_owned(), "fd00:9::/112".to_owned()];
    let server = Server::with_config(Config { service_cluster_ip_range: ranges, ..Config::default() }).await;
    let created = server.post(SERVICES, &service("a", "ClusterIP")).await.is(201).json();
    assert_eq!((&created["spec"]["ipFamilies"], allocated_addresses(&server).await.len()), (&json!(["IPv4"]), 2));

    let path = format!("{SERVICES}/a");
    let policy = |policy: &str| json!({"spec": {"ipFamilyPolicy": policy}});
    let dual = server.patch(&path, MERGE, &policy("PreferDualStack")).await.is(200).json();
    assert_eq!(dual["spec"]["clusterIPs"][0], created["spec"]["clusterIP"]);
    assert!(
        allocated_addresses(&server)
            .await
            .contains(&dual["spec"]["clusterIPs"][1].as_str().unwrap().to_owned())
    );

    let changed = json!({"spec": {"clusterIPs": [dual["spec"]["clusterIP"], "fd00:9::77"]}});
    assert!(
        server
            .patch(&path, MERGE, &changed)
            .await
            .is(422)
            .message()
            .contains("may not change once set")
    );

    let single = server.patch(&path, MERGE, &policy("SingleStack")).await.is(200).json();
    assert_eq!(single["spec"]["clusterIPs"], created["spec"]["clusterIPs"]);
    assert_eq!(allocated_addresses(&server).await.len(), 2);

    let external = json!({"spec": {"type": "ExternalName", "externalName": "example.com"}});
    assert!(
        server.patch(&path, MERGE, &external).await.is(200).json()["spec"]
            .get("clusterIP")
            .is_none()
    );
    assert_eq!(allocated_addresses(&server).await, ["10.9.0.1"]);
}

#[tokio::test]
async fn dry_run_allocates_nothing() {
    let server = Server::start().await;
    for kind in ["ClusterIP", "NodePort", "LoadBalancer"] {
        let dry_run = server
            .post(&format!("{SERVICES}?dryRun=All"), &service("a", kind))
            .await
            .is(201)
            .json();
        assert_eq!(dry_run["spec"]["clusterIP"], "10.0.0.0");
    }

    server.post(SERVICES, &service("a", "ClusterIP")).await.is(201);
    let held = allocated_addresses(&server).await;
    let node_port = json!({"spec": {"type": "NodePort"}});
    let dry_run = server
        .patch(&format!("{SERVICES}/a?dryRun=All"), MERGE, &node_port)
        .await
        .is(200)
        .json();
    assert_eq!(dry_run["spec"]["ports"][0]["nodePort"], 32769);

    server.delete(&format!("{SERVICES}/a?dryRun=All")).await.is(200);
    assert_eq!(allocated_addresses(&server).await, held);

    let mut ports = service("b", "NodePort");
    ports["spec"]["ports"] = json!([
        {"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
    ]);
    let created = server.post(SERVICES, &ports).await.is(201).json();
    assert_eq!(created["spec"]["ports"][0]["nodePort"], created["spec"]["ports"][1]["nodePort"]);
}

#[tokio::test]
async fn health_check_node_port_is_allocated_and_released() {
    let server = Server::start().await;
    let mut load_balancer = service("a", "LoadBalancer");
    load_balancer["spec"]["externalTrafficPolicy"] = json!("Local");
    load_balancer["spec"]["allocateLoadBalancerNodePorts"] = json!(false);
    let created = server.post(SERVICES, &load_balancer).await.is(201).json();
    let port = created["spec"]["healthCheckNodePort"].clone();
    assert!(port.as_i64().is_some() && created["spec"]["ports"][0].get("nodePort").is_none());

    let mut other = service("b", "NodePort");
    other["spec"]["ports"][0]["nodePort"] = port.clone();
    server.post(SERVICES, &other).await.is(422);

    let path = format!("{SERVICES}/a");
    server
        .patch(&path, MERGE, &json!({"spec": {"healthCheckNodePort": 31999}}))
        .await
        .is(422);
    server
        .patch(&path, MERGE, &json!({"spec": {"externalTrafficPolicy": "Cluster"}}))
        .await
        .is(200);
    server.post(SERVICES, &other).await.is(201);
}

#[tokio::test]
async fn another_range_is_used_when_the_first_is_full() {
    let config = Config {
        service_cluster_ip_range: vec!["10.9.0.0/29".to_owned()],
        ..Config::default()
    };
    let server = Server::with_config(Config { leader_elect: false, ..config }).await;
    for i in 0..5 {
        server.post(SERVICES, &service(&format!("s{i}"), "ClusterIP")).await.is(201);
    }

    server.post(SERVICES, &service("more", "ClusterIP")).await.is(500);
    let extra = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "extra"},
        "spec": {"cidrs": ["10.10.0.0/29"]},
    });
    server.post(CIDRS, &extra).await.is(201);

    let controllers = server.run_controllers("service-cidr-controller");
    let path = format!("{CIDRS}/extra");
    let condition = |cidr: &Value| {
        cidr["status"]["conditions"][0]["status"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    server.wait_until(&path, |cidr| condition(cidr) == "True").await;
    let more = server.post(SERVICES, &service("more", "ClusterIP")).await.is(201).json();
    assert!(more["spec"]["clusterIP"].as_str().unwrap().starts_with("10.10.0."));

    // A deleted ServiceCIDR stays while its addresses are in use, but allocates no new ones.
    server.delete(&path).await.is(200);
    server.wait_until(&path, |cidr| condition(cidr) == "False").await;
    let mut inside = service("inside", "ClusterIP");
    inside["spec"]["clusterIP"] = json!("10.10.0.3");
    let rejected = server.post(SERVICES, &inside).await.is(422).message();
    assert!(rejected.contains("the provided network does not match the current range"), "{rejected}");

    server.delete(&format!("{SERVICES}/more")).await.is(200);
    server.wait_until_gone(&path).await;
    controllers.stop().await;
}

#[tokio::test]
async fn deleted_ip_address_in_use_is_repaired() {
    let server = Server::start().await;
    let repair = tokio::spawn(kuorum_apiserver_controllers::address_repair::run(server.app.clone()));
    let created = server.post(SERVICES, &service("a", "ClusterIP")).await.is(201).json();
    let path = format!("{ADDRESSES}/{}", created["spec"]["clusterIP"].as_str().unwrap());
    let uid = server.get(&path).await.is(200).json()["metadata"]["uid"].clone();

    // Yield so that the task starts watching the cache.
    tokio::task::yield_now().await;
    server.delete(&path).await.is(200);
    server
        .wait_until(&path, |address| address["metadata"]["uid"].is_string() && address["metadata"]["uid"] != uid)
        .await;
    server.delete(&format!("{SERVICES}/a")).await.is(200);
    server.get(&path).await.is(404);
    server.app.drain.cancel();
    repair.await.unwrap();
}

#[tokio::test]
async fn ranges_that_do_not_suit_the_stored_objects_get_events() {
    const SERVICE_CIDRS: &str = "/apis/networking.k8s.io/v1/servicecidrs";
    let first = Server::start().await;
    let extra = json!({"metadata": {"name": "extra"}, "spec": {"cidrs": ["10.9.0.0/24"]}});
    first.post(SERVICE_CIDRS, &extra).await.is(201);
    let mut stranded = service("a", "NodePort");
    stranded["spec"]["clusterIP"] = json!("10.9.0.9");
    first.post(SERVICES, &stranded).await.is(201);
    first.delete(&format!("{SERVICE_CIDRS}/extra")).await.is(200);

    let config = Config {
        service_cluster_ip_range: vec!["10.1.0.0/16".to_owned()],
        service_node_port_range: "20000-21000".to_owned(),
        ..Config::default()
    };
    let restarted = Server::on_store(config, first.cache.clone());
    let check = tokio::spawn(kuorum_apiserver_controllers::service_ranges::run(restarted.app.clone()));

    for reason in ["KubernetesDefaultServiceCIDRInconsistent", "ClusterIPOutOfRange", "PortOutOfRange"] {
        let path = format!("/api/v1/events?fieldSelector=reason%3D{reason}");
        first
            .wait_until(&path, |events| events["items"].as_array().is_some_and(|items| items.len() == 1))
            .await;
    }

    restarted.app.drain.cancel();
    check.await.unwrap();
}

#[tokio::test]
async fn stale_ip_addresses_are_deleted_with_an_event() {
    let server = Server::start().await;
    let created = server.post(SERVICES, &service("a", "ClusterIP")).await.is(201).json();
    let used = created["spec"]["clusterIP"].as_str().unwrap();
    server.delete(&format!("{ADDRESSES}/{used}")).await.is(200);

    for (name, manager, resource, parent) in [
        ("192.0.2.1", "another", "services", "missing"),
        ("192.0.2.2", "ipallocator.k8s.io", "pods", "a"),
        ("192.0.2.3", "ipallocator.k8s.io", "services", "kubernetes"),
        (used, "ipallocator.k8s.io", "services", "missing"),
    ] {
        let address = json!({
            "metadata": {"name": name, "labels": {"ipaddress.kubernetes.io/managed-by": manager}},
            "spec": {"parentRef": {"resource": resource, "namespace": "default", "name": parent}},
        });
        server.post(ADDRESSES, &address).await.is(201);
    }

    let repair = tokio::spawn(kuorum_apiserver_controllers::address_repair::run(server.app.clone()));

    for (reason, count) in [("IPAddressNotAllocated", 2), ("IPAddressWrongReference", 1)] {
        let path = format!("/api/v1/events?fieldSelector=reason%3D{reason}");
        server
            .wait_until(&path, |events| events["items"].as_array().is_some_and(|items| items.len() == count))
            .await;
    }

    server
        .wait_until(&format!("{ADDRESSES}/{used}"), |address| address["spec"]["parentRef"]["name"] == "a")
        .await;
    server.get(&format!("{ADDRESSES}/192.0.2.1")).await.is(200);
    server.get(&format!("{ADDRESSES}/192.0.2.3")).await.is(404);
    server.app.drain.cancel();
    repair.await.unwrap();
}
