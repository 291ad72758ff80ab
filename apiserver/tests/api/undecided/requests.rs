//! The ways into the server: verbs, subresources, reviews, and requests that need a further permission.

use base64::prelude::{BASE64_STANDARD, Engine};
use kuorum_schema::{Value, json};

use super::guards::Credentials;
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};

const PODS: &str = "/api/v1/namespaces/default/pods";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const CONTROLLERS: &str = "/api/v1/namespaces/default/replicationcontrollers";
const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const AUTHORIZATION: &str = "/apis/authorization.k8s.io/v1";
const AUTHENTICATION: &str = "/apis/authentication.k8s.io/v1";
pub const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// What a mutating policy adds to an object.
pub const MUTATED: &str = "mutated";

pub struct Request {
    pub name: &'static str,
    method: &'static str,
    path: String,
    body: Value,
}

#[derive(Debug)]
pub struct Outcome {
    pub code: u16,
    /// Whether a policy has mutated the object, or the answer of a review is yes.
    pub is_marked: bool,
    has_retry_after: bool,
    /// Only for the message of a failed test.
    _body: String,
}

impl Outcome {
    pub fn is_retryable(&self) -> bool {
        self.code == 504 || matches!(self.code, 429 | 503) && self.has_retry_after
    }
}

impl Request {
    pub async fn send(&self, server: &Server, credentials: &Credentials, query: &str) -> Outcome {
        let mut headers: Vec<_> = credentials.iter().map(|(name, value)| (*name, value.as_str())).collect();
        headers.extend(match self.name {
            "apply" => Some(("content-type", "application/apply-patch+yaml")),
            "impersonate" => Some(("impersonate-user", "carol")),
            _ => (self.method == "PATCH").then_some(("content-type", MERGE)),
        });

        let path = format!("{}{}{query}", self.path, if self.path.contains('?') { '&' } else { '?' });
        let body = (!self.body.is_null()).then(|| self.body.to_string());
        let response = server.call_with(self.method, &path, &headers, body).await;
        let body = String::from_utf8_lossy(&response.body);
        let is_mutated = self.method != "GET" && response.code < 300 && body.contains(MUTATED);
        Outcome {
            code: response.code,
            is_marked: is_mutated
                || [r#""allowed":true"#, r#""authenticated":true"#]
                    .iter()
                    .any(|yes| body.contains(yes)),
            has_retry_after: response.headers.contains_key("retry-after"),
            _body: body.chars().take(300).collect(),
        }
    }
}

fn pod(metadata: Value, node: &str) -> Value {
    json!({"metadata": metadata, "spec": {
        "nodeName": node, "serviceAccountName": "robot", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "configMap": {"name": "read"}}],
    }})
}

/// Creates the objects that the requests read and change. No two requests change the same one.
pub async fn create_objects(server: &Server) {
    let csr = rcgen::CertificateParams::default()
        .serialize_request(&rcgen::KeyPair::generate().unwrap())
        .unwrap();
    let csr = json!({"request": BASE64_STANDARD.encode(csr.pem().unwrap()), "signerName": "a.io/b", "usages": ["client auth"]});
    let mut template = pod(json!({"labels": {"a": "b"}}), "");
    template["spec"]["volumes"] = Value::Null;

    let others = [
        (ACCOUNTS, json!({"metadata": {"name": "robot"}})),
        (CONTROLLERS, json!({"metadata": {"name": "c"}, "spec": {"template": template}})),
        (CSRS, json!({"metadata": {"name": "r"}, "spec": csr})),
    ];

    let config_maps =
        ["read", "update", "patch", "apply", "delete", "collection"].map(|name| (CONFIG_MAPS, config_map(name)));
    let pods =
        [("running", "n"), ("evict", "n"), ("bind", "")].map(|(name, node)| (PODS, pod(json!({"name": name}), node)));
    for (path, object) in others.into_iter().chain(config_maps).chain(pods) {
        server.post(path, &object).await.is(201);
    }
}

pub fn named(name: &str) -> Request {
    all().into_iter().find(|request| request.name == name).unwrap()
}

pub fn all() -> Vec<Request> {
    let none = || Value::Null;
    let generated = || json!({"generateName": "a-"});
    let label = || json!({"metadata": {"labels": {"a": "b"}}});
    let only = |name: &str| format!("{CONFIG_MAPS}?fieldSelector=metadata.name={name}");
    let mounted = json!({"verb": "get", "resource": "configmaps", "namespace": "default", "name": "read"});
    let of_node = json!({"user": "system:node:n", "groups": ["system:nodes"], "resourceAttributes": mounted});

    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1", "blockOwnerDeletion": true});
    let everything = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]);
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"});
    let approved = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": generated()});
    #[rustfmt::skip]
    let table = [
        ("discovery", "GET", "/apis".to_owned(), none()),
        ("get", "GET", format!("{CONFIG_MAPS}/read"), none()),
        ("list", "GET", only("read"), none()),
        ("watch", "GET", only("read") + "&watch=1&timeoutSeconds=-1", none()),
        ("create", "POST", CONFIG_MAPS.to_owned(), json!({"metadata": generated()})),
        ("dry run", "POST", format!("{CONFIG_MAPS}?dryRun=All"), json!({"metadata": generated()})),
        ("create pod", "POST", PODS.to_owned(), json!({"metadata": generated(), "spec": {"containers": [{"name": "c", "image": "new"}]}})),
        ("create custom resource", "POST", "/apis/example.com/v1/namespaces/default/widgets".to_owned(), widget),
        ("update", "PUT", format!("{CONFIG_MAPS}/update"), json!({"metadata": {"name": "update"}})),
        ("create by update", "PUT", "/apis/coordination.k8s.io/v1/namespaces/default/leases/a".to_owned(), json!({"metadata": {"name": "a"}})),
        ("patch", "PATCH", format!("{CONFIG_MAPS}/patch"), label()),
        ("apply", "PATCH", format!("{CONFIG_MAPS}/apply?fieldManager=m"), config_map("apply")),
        ("delete", "DELETE", format!("{CONFIG_MAPS}/delete"), none()),
        ("delete collection", "DELETE", only("collection"), none()),
        ("status", "PATCH", format!("{PODS}/running/status"), json!({"status": {"message": "m"}})),
        ("scale", "PATCH", format!("{CONTROLLERS}/c/scale"), json!({"spec": {"replicas": 2}})),
        ("binding", "POST", format!("{PODS}/bind/binding"), json!({"metadata": {"name": "bind"}, "target": {"name": "m"}})),
        ("eviction", "POST", format!("{PODS}/evict/eviction"), json!({"metadata": {"name": "evict"}})),
        ("token", "POST", format!("{ACCOUNTS}/robot/token"), json!({"spec": {}})),
        ("exec", "GET", format!("{PODS}/missing/exec?command=a&stdout=1"), none()),
        ("approval", "PATCH", format!("{CSRS}/r/approval"), approved),
        ("impersonate", "GET", "/version".to_owned(), none()),
        ("escalate", "POST", format!("{RBAC}/clusterroles"), json!({"metadata": generated(), "rules": everything})),
        ("bind", "POST", format!("{RBAC}/clusterrolebindings"), json!({"metadata": generated(), "roleRef": role})),
        ("block an owner", "POST", CONFIG_MAPS.to_owned(), json!({"metadata": {"name": "owned", "ownerReferences": [owner]}})),
        ("token review", "POST", format!("{AUTHENTICATION}/tokenreviews"), json!({"spec": {"token": "other"}})),
        ("self review", "POST", format!("{AUTHENTICATION}/selfsubjectreviews"), json!({})),
        ("access review", "POST", format!("{AUTHORIZATION}/subjectaccessreviews"), json!({"spec": of_node})),
        ("self access review", "POST", format!("{AUTHORIZATION}/selfsubjectaccessreviews"), json!({"spec": {"resourceAttributes": {"verb": "ban"}}})),
        ("rules review", "POST", format!("{AUTHORIZATION}/selfsubjectrulesreviews"), json!({"spec": {"namespace": "default"}})),
    ];

    table
        .into_iter()
        .map(|(name, method, path, body)| Request { name, method, path, body })
        .collect()
}
