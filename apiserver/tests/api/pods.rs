//! Pod subresources: binding, eviction, streaming and proxying.

use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server, emulating};

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";

/// Creates a pod and returns it.
async fn create_pod(server: &Server, name: &str, node: &str) -> Value {
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
    server
        .post(PODS, &json!({"metadata": {"name": name, "labels": {"app": "a"}}, "spec": spec}))
        .await
        .is(201)
        .json()
}

fn condition<'a>(pod: &'a Value, kind: &str) -> &'a Value {
    let conditions = pod["status"]["conditions"].as_array().expect("conditions");
    conditions
        .iter()
        .find(|condition| condition["type"] == kind)
        .expect("a condition of this type")
}

#[tokio::test]
async fn binding_sets_no_annotation_or_label_that_an_update_could_not() {
    const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io";
    let server = Server::start().await;
    let spec = json!({"containers": [{"name": "c", "image": "i"}, {"name": "confined", "image": "i"}]});
    let added = format!("{APP_ARMOR}/c");
    let existing = format!("{APP_ARMOR}/confined");
    let metadata = json!({"name": "p", "annotations": {(existing.as_str()): "runtime/default"}});
    let created = server
        .post(PODS, &json!({"metadata": metadata, "spec": spec}))
        .await
        .is(201)
        .json();

    let binding = |map: &str, key: &str, value: &str| json!({"metadata": {"name": "p", map: {key: value}}, "target": {"name": "n"}});
    let path = format!("{PODS}/p/binding");
    let large = "x".repeat(256 * 1024);

    for (map, key, value, expected) in [
        ("annotations", added.as_str(), "unconfined", "may not add AppArmor annotations"),
        ("annotations", existing.as_str(), "unconfined", "may not remove or update AppArmor annotations"),
        ("annotations", "kubernetes.io/config.mirror", "x", "may not add mirror pod annotation"),
        ("annotations", "seccomp.security.alpha.kubernetes.io/pod", "localhost/../x", "must not contain '..'"),
        ("annotations", "controller.kubernetes.io/pod-deletion-cost", "x", "must be a 32bit integer"),
        ("annotations", "scheduler.alpha.kubernetes.io/tolerations", "x", "tolerations"),
        ("annotations", "no key", "x", "name part must consist of"),
        ("annotations", "large", large.as_str(), "Too long"),
        ("labels", "no key", "x", "name part must consist of"),
        ("labels", "key", "no value", "a valid label must be"),
    ] {
        for path in [path.as_str(), "/api/v1/namespaces/default/bindings"] {
            let message = server.post(path, &binding(map, key, value)).await.is(422).message();
            assert!(message.contains(expected), "{path}: {message}");
        }
        let patch = json!({"metadata": {map: {key: value}}});
        server.patch(&format!("{PODS}/p/status"), MERGE, &patch).await.is(422);
    }
    assert_eq!(server.get(&format!("{PODS}/p")).await.json(), created);

    let mut valid = binding("annotations", "example.com/a", "b");
    valid["metadata"]["annotations"][existing.as_str()] = json!("runtime/default");
    valid["metadata"]["annotations"]["pod.beta.kubernetes.io/init-containers"] = json!("[]");
    server.post(&path, &valid).await.is(201);
    let annotations = &server.get(&format!("{PODS}/p")).await.json()["metadata"]["annotations"];
    assert_eq!(*annotations, json!({"example.com/a": "b", (existing.as_str()): "runtime/default"}));
}

#[tokio::test]
async fn binding_needs_a_valid_node_name_from_1_37() {
    for (minor, code) in [(36, 201), (37, 500)] {
        let server = Server::with_config(emulating(Release::new(minor))).await;
        create_pod(&server, "p", "").await;
        let binding = json!({"metadata": {"name": "p"}, "target": {"name": "No Node"}});
        let response = server.post(&format!("{PODS}/p/binding"), &binding).await.is(code);
        assert_eq!(response.message().starts_with("target.name: Invalid value"), code == 500);
    }
}

#[tokio::test]
async fn a_status_reports_any_unsigned_uid_from_1_37() {
    let max = i64::from(u32::MAX);
    for (minor, uid, gid, code) in [(37, max, 0, 200), (37, max + 1, 0, 422), (37, 0, max, 422), (36, max, 0, 422)] {
        let server = Server::with_config(emulating(Release::new(minor))).await;
        create_pod(&server, "p", "n").await;
        let container = json!({"name": "c", "user": {"linux": {"uid": uid, "gid": gid}}});
        let patch = json!({"status": {"containerStatuses": [container]}});
        server.patch(&format!("{PODS}/p/status"), MERGE, &patch).await.is(code);
    }
}

#[tokio::test]
async fn binding_honors_preconditions() {
    let server = Server::start().await;
    let created = create_pod(&server, "p", "").await;
    let unschedulable = json!({"status": {"nominatedNodeName": "m", "conditions": [
        {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}, {"type": "Other", "status": "True"},
    ]}});
    server.patch(&format!("{PODS}/p/status"), MERGE, &unschedulable).await.is(200);

    let binding = |metadata: Value| json!({"metadata": metadata, "target": {"kind": "Node", "name": "n"}});
    let path = format!("{PODS}/p/binding");
    let message = server
        .post(&path, &binding(json!({"name": "p", "uid": "other"})))
        .await
        .is(409)
        .message();
    assert!(message.contains("Key: /registry/pods/default/p, ResourceVersion: 0"), "{message}");

    let old = &created["metadata"]["resourceVersion"];
    let message = server
        .post(&path, &binding(json!({"name": "p", "resourceVersion": old})))
        .await
        .is(409)
        .message();
    assert!(message.contains("Precondition failed: ResourceVersion in precondition"), "{message}");

    server
        .post(&path, &binding(json!({"name": "p", "uid": created["metadata"]["uid"]})))
        .await
        .is(201);
    let bound = server.get(&format!("{PODS}/p")).await.json();
    assert_eq!((&bound["spec"]["nodeName"], &bound["status"]["nominatedNodeName"]), (&json!("n"), &Value::Null));
    assert_eq!(bound["status"]["conditions"][0]["status"], "True");
}

#[tokio::test]
async fn eviction_sets_the_disruption_target_condition() {
    let server = Server::start().await;
    let created = create_pod(&server, "p", "n").await;
    let evict = async |options: Value| {
        let eviction = json!({"metadata": {"name": "p"}, "deleteOptions": options});
        server.post(&format!("{PODS}/p/eviction"), &eviction).await
    };
    let elsewhere = json!({"metadata": {"name": "p", "namespace": "other"}});
    server.post(&format!("{PODS}/p/eviction"), &elsewhere).await.is(400);

    let mismatched = json!({"metadata": {"name": "p"}, "deleteOptions": {"dryRun": ["Some"]}});
    let rejected = server
        .post(&format!("{PODS}/p/eviction?dryRun=All"), &mismatched)
        .await
        .is(500)
        .message();
    assert_eq!(rejected, "Non-matching dry-run options in request and content: [All] and [Some]");

    evict(json!({"preconditions": {"uid": "other"}})).await.is(409);
    evict(json!({"propagationPolicy": "Sideways"})).await.is(422);
    evict(json!({"preconditions": {"uid": created["metadata"]["uid"]}}))
        .await
        .is(201);
    let terminating = server.get(&format!("{PODS}/p")).await.json();
    assert_eq!(condition(&terminating, "DisruptionTarget")["reason"], "EvictionByEvictionAPI");

    // A pod that is already terminating also gets the condition.
    create_pod(&server, "q", "n").await;
    server.delete(&format!("{PODS}/q")).await.is(200);
    server
        .post(&format!("{PODS}/q/eviction"), &json!({"metadata": {"name": "q"}}))
        .await
        .is(201);
    let terminating = server.get(&format!("{PODS}/q")).await.json();
    assert_eq!(condition(&terminating, "DisruptionTarget")["status"], "True");
}

#[tokio::test]
async fn streams_need_a_kubelet_and_an_upgrade() {
    let server = Server::start().await;
    create_pod(&server, "p", "n").await;
    let get = async |path: &str| server.get(&format!("{PODS}/p/{path}")).await;
    assert_eq!(get("exec?dryRun=All").await.is(400).message(), "dryRun is not supported");
    assert!(
        get("portforward?ports=x")
            .await
            .is(400)
            .message()
            .starts_with("cannot convert to []int32: ")
    );
    assert!(
        get("portforward?ports=80,65536")
            .await
            .is(400)
            .message()
            .ends_with("value out of range")
    );

    get("exec").await.is(404);
    server.post(NODES, &json!({"metadata": {"name": "n"}})).await.is(201);
    for path in ["exec", "log"] {
        let message = get(path).await.is(500).message();
        assert_eq!(message, "no preferred addresses found; known addresses: []");
    }

    // Bind the port to reserve it, without listening.
    let kubelet = tokio::net::TcpSocket::new_v4().unwrap();
    kubelet.bind("127.0.0.1:0".parse().unwrap()).unwrap();

    let addresses = json!({"status": {
        "addresses": [{"type": "ExternalIP", "address": "127.0.0.2"}, {"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet.local_addr().unwrap().port()}},
    }});
    server.patch(&format!("{NODES}/n/status"), MERGE, &addresses).await.is(200);
    for path in ["exec", "attach", "portforward"] {
        assert_eq!(get(path).await.is(400).message(), "Upgrade request required");
    }

    let message = format!("dial tcp {}: connect: connection refused", kubelet.local_addr().unwrap());
    assert!(get("log").await.is(500).message().ends_with(&message));
    assert_eq!(server.get(&format!("{NODES}/n/proxy/")).await.is(400).message(), "address not allowed");
}

#[tokio::test]
async fn service_proxy_only_targets_pods() {
    let server = Server::with_config(emulating(Release::new(36))).await;
    let get = async |name: &str| server.get(&format!("{SERVICES}/{name}/proxy/")).await;
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"name": "web", "port": 80}]}});
    server.post(SERVICES, &service).await.is(201);
    assert_eq!(get("s:81").await.is(503).message(), "no service port 81 found for service \"s\"");

    get("s:80").await.is(404);
    let address =
        |pod: &str| json!({"ip": "239.1.1.1", "targetRef": {"kind": "Pod", "namespace": "default", "name": pod}});
    let endpoints = |addresses: Value| json!({"metadata": {"name": "s"}, "subsets": [{"addresses": addresses, "ports": [{"name": "web", "port": 8}]}]});
    let path = "/api/v1/namespaces/default/endpoints/s";
    server.put(path, &endpoints(json!([address("none")]))).await.is(201);
    assert_eq!(get("http:s:80").await.is(503).message(), "no endpoints available for service \"http:s:80\"");

    create_pod(&server, "p", "n").await;
    let addresses = json!({"status": {"podIP": "239.1.1.1", "podIPs": [{"ip": "239.1.1.1"}]}});
    server.patch(&format!("{PODS}/p/status"), MERGE, &addresses).await.is(200);
    server.put(path, &endpoints(json!([address("p")]))).await.is(200);

    // The pod is found now. Its address is multicast, so nothing is dialed.
    for name in ["s:80", "s:web"] {
        assert_eq!(get(name).await.is(400).message(), "address not allowed");
    }
    get("s:other").await.is(503);
}

#[tokio::test]
async fn service_proxy_follows_ready_pods_in_slices_from_1_37() {
    let server = Server::start().await;
    let get = async |name: &str| server.get(&format!("{SERVICES}/{name}/proxy/")).await;
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"name": "web", "port": 80}]}});
    server.post(SERVICES, &service).await.is(201);
    assert_eq!(get("s:80").await.is(503).message(), "no endpoints available for service \"s\"");

    create_pod(&server, "p", "n").await;
    let addresses = json!({"status": {"podIP": "239.1.1.1", "podIPs": [{"ip": "239.1.1.1"}]}});
    server.patch(&format!("{PODS}/p/status"), MERGE, &addresses).await.is(200);

    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    let metadata = json!({"name": "s-1", "labels": {"kubernetes.io/service-name": "s"}});
    let slice = json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"name": "web", "port": 8}]});
    server.post(slices, &slice).await.is(201);

    // The pod's address is multicast, so a request that finds it gets 400, and nothing is dialed.
    for (namespace, pod, ip, is_ready, code) in [
        ("default", "p", "239.1.1.1", true, 400),
        ("default", "p", "239.1.1.1", false, 503),
        ("default", "p", "239.1.1.2", true, 503),
        ("default", "none", "239.1.1.1", true, 503),
        ("other", "p", "239.1.1.1", true, 503),
    ] {
        let target = json!({"kind": "Pod", "namespace": namespace, "name": pod});
        let endpoint = json!({"addresses": [ip], "conditions": {"ready": is_ready}, "targetRef": target});
        server
            .patch(&format!("{slices}/s-1"), MERGE, &json!({"endpoints": [endpoint]}))
            .await
            .is(200);
        get("s:80").await.is(code);
        get("s:other").await.is(503);
    }
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

async fn pods_at(server: &Server, revision: u64) -> Value {
    let list = server
        .get(&format!("{PODS}?resourceVersion={revision}&resourceVersionMatch=Exact"))
        .await;
    list.is(200).json()["items"].clone()
}

#[tokio::test]
async fn an_evicted_pod_has_its_condition_before_it_terminates() {
    let server = Server::start().await;
    create_pod(&server, "p", "n").await;
    server
        .post(&format!("{PODS}/p/eviction"), &json!({"metadata": {"name": "p"}}))
        .await
        .is(201);

    let terminating = server.get(&format!("{PODS}/p")).await.json();
    let before = pods_at(&server, revision(&terminating) - 1).await;
    assert_eq!(condition(&before[0], "DisruptionTarget")["status"], "True");
    assert!(before[0]["metadata"]["deletionTimestamp"].is_null());
}

#[tokio::test]
async fn a_deleted_pod_has_the_resource_version_of_its_deletion() {
    let server = Server::start().await;
    create_pod(&server, "p", "").await;
    let deleted = server.delete(&format!("{PODS}/p")).await.is(200).json();
    assert_eq!(pods_at(&server, revision(&deleted)).await, json!([]));
}
