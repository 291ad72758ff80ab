//! The NodeRestriction admission plugin: a kubelet's permissions through all layers.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::authentication::with_tokens;
use crate::harness::{MERGE, Server, TestResponse, without_service_accounts};

const DEFAULT: &str = "/api/v1/namespaces/default";

async fn server() -> Server {
    restricted(with_tokens()).await
}

/// Starts a server with NodeRestriction, the ServiceAccount `bot`, and the nodes n1 and n2.
pub async fn restricted(config: Config) -> Server {
    let server = Server::with_config(Config {
        enable_admission_plugins: vec!["NodeRestriction".to_owned()],
        ..config
    })
    .await;
    server
        .post(&format!("{DEFAULT}/serviceaccounts"), &json!({"metadata": {"name": "bot"}}))
        .await
        .is(201);

    for name in ["n1", "n2"] {
        server.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.is(201);
    }
    server
}

/// Sends a request as the kubelet of n1.
pub async fn as_kubelet(server: &Server, method: &str, path: &str, body: Option<&Value>) -> TestResponse {
    let headers = [("impersonate-user", "system:node:n1"), ("impersonate-group", "system:nodes")];
    let kind = ("content-type", if method == "PATCH" { MERGE } else { "application/json" });
    server
        .call_with(method, path, &[headers[0], headers[1], kind], body.map(Value::to_string))
        .await
}

/// Creates a pod with the ServiceAccount `bot` and returns its UID.
pub async fn create_pod(server: &Server, name: &str, node: &str, volumes: Value) -> String {
    let spec = json!({
        "nodeName": node, "serviceAccountName": "bot", "volumes": volumes, "containers": [{"name": "c", "image": "i"}],
    });
    let created = server
        .post(&format!("{DEFAULT}/pods"), &json!({"metadata": {"name": name}, "spec": spec}))
        .await
        .is(201);
    created.json()["metadata"]["uid"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn tokens_are_for_audiences_that_a_pod_uses() {
    let server = restricted(Config { emulated_version: Some(Release::new(36)), ..with_tokens() }).await;
    let driver = json!({
        "metadata": {"name": "disk.example.com"}, "spec": {"tokenRequests": [{"audience": "disk"}]},
    });
    server.post("/apis/storage.k8s.io/v1/csidrivers", &driver).await.is(201);

    let volumes = json!([
        {"name": "a", "projected": {"sources": [{"serviceAccountToken": {"audience": "vault", "path": "t"}}]}},
        {"name": "b", "csi": {"driver": "disk.example.com"}},
    ]);

    let own_uid = create_pod(&server, "own", "n1", volumes).await;
    let other_uid = create_pod(&server, "other", "n2", json!([])).await;
    let request_token = async |pod: &str, uid: &str, audiences: Value| {
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": uid});
        let request = json!({"spec": {"audiences": audiences, "boundObjectRef": bound}});
        as_kubelet(&server, "POST", &format!("{DEFAULT}/serviceaccounts/bot/token"), Some(&request)).await
    };
    for audiences in [json!([]), json!(["vault"]), json!(["disk"])] {
        request_token("own", &own_uid, audiences).await.is(201);
    }

    for (pod, uid, audiences, expected) in [
        (
            "own",
            own_uid.as_str(),
            json!(["evil"]),
            "audience \"evil\" not found in pod spec volume, system:node:n1 is not",
        ),
        ("own", &own_uid, json!(["vault", "disk"]), "node may only request 0 or 1 audiences"),
        ("own", "", json!([]), "node requested token with a pod binding without a uid"),
        ("other", &other_uid, json!([]), "node requested token bound to a pod scheduled on a different node"),
    ] {
        let rejected = request_token(pod, uid, audiences).await.is(403).message();
        assert!(rejected.contains(expected), "{rejected}");
    }

    // An administrator can grant permission for an audience.
    let rule = json!({"verbs": ["request-serviceaccounts-token-audience"], "apiGroups": [""], "resources": ["evil"]});
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

    let role = json!({"metadata": {"name": "evil"}, "rules": [rule]});
    server.post(&format!("{RBAC}/clusterroles"), &role).await.is(201);
    let binding = json!({
        "metadata": {"name": "evil"}, "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "evil"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "system:nodes"}],
    });
    server.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.is(201);
    request_token("own", &own_uid, json!(["evil"])).await.is(201);
}

#[tokio::test]
async fn node_cannot_change_its_owners_taints_or_restricted_labels() {
    let server = server().await;
    // A reference to a missing owner would make the garbage collector delete the Node, including its taints.
    let owner = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"}]);

    for (change, expected) in [
        (json!({"metadata": {"ownerReferences": owner}}), "is not allowed to modify ownerReferences"),
        (json!({"spec": {"taints": []}}), "is not allowed to modify taints"),
        (json!({"spec": {"configSource": {}}}), "is not allowed to update configSource"),
        (json!({"metadata": {"labels": {"node-restriction.kubernetes.io/x": "y"}}}), "is not allowed to modify labels"),
    ] {
        let rejected = as_kubelet(&server, "PATCH", "/api/v1/nodes/n1", Some(&change))
            .await
            .is(403)
            .message();
        assert!(rejected.contains(expected), "{rejected}");
    }

    let label = json!({"metadata": {"labels": {"kubernetes.io/os": "linux"}}});
    as_kubelet(&server, "PATCH", "/api/v1/nodes/n1", Some(&label)).await.is(200);
    as_kubelet(&server, "PATCH", "/api/v1/nodes/n2", Some(&label)).await.is(403);
}

#[tokio::test]
async fn mirror_pod_cannot_reference_api_objects() {
    let server = server().await;
    let uid = server.call("GET", "/api/v1/nodes/n1", None).await.is(200).json()["metadata"]["uid"].clone();
    let create_mirror_pod = async |uid: &Value, volumes: Value| {
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": uid, "controller": true});
        let metadata = json!({
            "name": "m", "annotations": {"kubernetes.io/config.mirror": "x"}, "ownerReferences": [owner],
        });
        let spec = json!({"nodeName": "n1", "volumes": volumes, "containers": [{"name": "c", "image": "i"}]});
        let pod = json!({"metadata": metadata, "spec": spec});
        as_kubelet(&server, "POST", &format!("{DEFAULT}/pods"), Some(&pod)).await
    };
    let message = create_mirror_pod(&json!("other"), json!([])).await.is(403).message();
    assert!(message.contains("node n1 UID mismatch: expected other got "), "{message}");

    let settings = json!([{"name": "c", "configMap": {"name": "c"}}]);
    let message = create_mirror_pod(&uid, settings).await.is(403).message();
    assert_eq!(message, "pods \"m\" is forbidden: node \"n1\" can not create pods that reference configmaps");
    create_mirror_pod(&uid, json!([{"name": "h", "hostPath": {"path": "/"}}]))
        .await
        .is(201);
}

#[tokio::test]
async fn with_the_default_authorizers_a_kubelet_leaves_other_nodes_alone() {
    for (modes, code) in [(&[][..], 403), (&["Node", "RBAC"], 200)] {
        let authorization_mode = modes.iter().map(|mode| (*mode).to_owned()).collect();
        let server = Server::with_config(Config { authorization_mode, ..without_service_accounts() }).await;
        server.post("/api/v1/nodes", &json!({"metadata": {"name": "n2"}})).await.is(201);
        create_pod(&server, "other", "n2", json!([])).await;

        let cordon = json!({"spec": {"unschedulable": true}});
        as_kubelet(&server, "PATCH", "/api/v1/nodes/n2", Some(&cordon)).await.is(code);
        as_kubelet(&server, "DELETE", &format!("{DEFAULT}/pods/other"), None)
            .await
            .is(code);
    }
}
