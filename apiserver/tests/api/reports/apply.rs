//! Server-side apply: what goes with what, whose it is, and who is told.

use serde_json::{Value, json};

use super::{DEPLOYMENTS, deployment, said};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};

/// `manager:operation` of each owner.
fn owners(object: &Value) -> String {
    let entries = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let owner =
        |entry: &Value| format!("{}:{}", entry["manager"].as_str().unwrap(), entry["operation"].as_str().unwrap());
    entries.iter().map(owner).collect::<Vec<_>>().join(" ")
}

fn merged(mut object: Value, path: &str, value: Value) -> Value {
    *object.pointer_mut(path).unwrap() = value;
    object
}

#[tokio::test]
async fn the_last_label_goes_and_the_object_stays() {
    let server = Server::start().await;
    let path = format!("{CONFIG_MAPS}/a");
    let plain = config_map("a");
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    let owner = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner["metadata"]["uid"]}]);
    for (field, value) in [
        ("labels", json!({"x": "z"})),
        ("annotations", json!({"x": "z"})),
        ("finalizers", json!(["example.com/x"])),
        ("ownerReferences", owner),
    ] {
        let mut more = plain.clone();
        more["metadata"][field] = value.clone();
        let applied = server.apply(&path, "tool", &more).await.json();
        assert_eq!(applied["metadata"][field], value);
        let again = server.apply(&path, "tool", &plain).await.is(200).json();
        assert_eq!((&again["metadata"][field], &again["metadata"]["name"]), (&Value::Null, &json!("a")), "{field}");
        assert_eq!(again["metadata"]["uid"], applied["metadata"]["uid"]);
    }
}

#[tokio::test]
async fn an_emptied_spec_has_its_defaults_again() {
    let server = Server::start().await;
    let path = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/a";
    let policy = |spec: Value| json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"}, "spec": spec});
    let full = policy(json!({"podSelector": {"matchLabels": {"a": "b"}}, "policyTypes": ["Egress"]}));
    server.apply(path, "tool", &full).await.is(201);
    let mut without = policy(json!({}));
    without.as_object_mut().unwrap().remove("spec");
    let applied = server.apply(path, "tool", &without).await.is(200).json();
    assert_eq!(applied["spec"], json!({"podSelector": {}, "policyTypes": ["Ingress"]}));
}

#[tokio::test]
async fn an_emptied_volume_source_stays_one() {
    let server = Server::start().await;
    let path = format!("{DEPLOYMENTS}/a");
    let with = |source: Value| {
        let mut object = deployment("a", json!({}));
        object["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v", "emptyDir": source}]);
        object
    };
    server.apply(&path, "tool", &with(json!({"sizeLimit": "1Gi"}))).await.is(201);
    let applied = server.apply(&path, "tool", &with(json!({}))).await.is(200).json();
    assert_eq!(applied["spec"]["template"]["spec"]["volumes"], json!([{"name": "v", "emptyDir": {}}]));
}

/// The user applies in one version, a controller writes the status in another one.
#[tokio::test]
async fn owners_in_two_versions() {
    let server = Server::start().await;
    let text = json!({"type": "string"});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"a": text, "b": text}},
        "status": {"type": "object", "properties": {"phase": text}}}}});
    let version = |name: &str, storage: bool| json!({"name": name, "served": true, "storage": storage, "schema": schema, "subresources": {"status": {}}});
    server.define("parts", "Part", json!([version("v1", true), version("v1beta1", false)])).await;
    let path = |version: &str| format!("/apis/example.org/{version}/namespaces/default/parts/x");
    let part = |spec: Value| json!({"apiVersion": "example.org/v1beta1", "kind": "Part", "metadata": {"name": "x"}, "spec": spec});
    server.apply(&path("v1beta1"), "user", &part(json!({"a": "1", "b": "1"}))).await.is(201);
    let status = format!("{}/status?fieldManager=controller", path("v1"));
    let ready = server.patch(&status, MERGE, &json!({"status": {"phase": "Ready"}})).await.is(200).json();
    assert_eq!(owners(&ready), "user:Apply controller:Update");
    let applied = server.apply(&path("v1beta1"), "user", &part(json!({"a": "1"}))).await.is(200).json();
    assert_eq!(applied["spec"], json!({"a": "1"}));
}

#[tokio::test]
async fn owners_can_be_thrown_away() {
    let server = Server::start().await;
    let path = format!("{CONFIG_MAPS}/c");
    server.post(&format!("{CONFIG_MAPS}?fieldManager=ci"), &config_map("c")).await.is(201);
    let changed = merged(config_map("c"), "/data/k", json!("2"));
    // What was created is another's, even of the same name.
    let refused = server.apply(&path, "ci", &changed).await.is(409).message();
    assert_eq!(refused, r#"Apply failed with 1 conflict: conflict with "ci" using v1: .data.k"#);
    let patched = server.patch(&path, MERGE, &json!({"metadata": {"managedFields": [{}]}})).await.is(200).json();
    assert_eq!(owners(&patched), "");
    let refused = server.apply(&path, "kubectl", &changed).await.is(409).message();
    assert!(refused.ends_with(r#"conflict with "before-first-apply" using v1: .data.k"#), "{refused}");
    let forced = server.apply(&path, "kubectl&force=true", &changed).await.is(200).json();
    assert_eq!((&forced["data"], &*owners(&forced)), (&json!({"k": "2"}), "kubectl:Apply before-first-apply:Update"));
}

/// Two tools apply the same file: they agree, unless something in it is written otherwise than it is kept.
#[tokio::test]
async fn two_tools_with_one_file() {
    let server = Server::start().await;
    let conflict = |field: &str| {
        format!(
            r#"409 Conflict: Apply failed with 1 conflict: conflict with "one": .spec.template.spec.containers[name="c"].{field}"#
        )
    };
    let get = json!({"port": 80, "httpHeaders": null});
    for (name, more, field) in [
        ("a", json!({"resources": {"limits": {"cpu": "1"}}}), None),
        ("b", json!({"resources": {"limits": {"cpu": "1000m"}}}), Some("resources.limits.cpu")),
        ("c", json!({"readinessProbe": {"httpGet": get}}), Some("readinessProbe.httpGet.httpHeaders")),
        ("d", json!({"env": []}), None),
        ("e", json!({"resources": {}}), None),
        (
            "f",
            json!({"readinessProbe": {"initialDelaySeconds": 0, "httpGet": {"port": 80}}}),
            Some("readinessProbe.initialDelaySeconds"),
        ),
    ] {
        let (path, file) = (format!("{DEPLOYMENTS}/{name}"), deployment(name, more));
        server.apply(&path, "one", &file).await.is(201);
        let second = server.apply(&path, "two", &file).await;
        match field {
            None => drop(second.is(200)),
            Some(field) => assert_eq!(said(&second), conflict(field)),
        }
    }
}

#[tokio::test]
async fn every_conflict_is_told_once() {
    let server = Server::start().await;
    let probe =
        |n: i64| json!({"exec": {"command": ["cat", n.to_string()]}, "initialDelaySeconds": n, "periodSeconds": n});
    let file = |n: i64| {
        let text = n.to_string();
        let mut object = deployment(
            "probe",
            json!({
                "image": text, "args": [text], "livenessProbe": probe(n), "readinessProbe": probe(n + 1),
                "env": [{"name": "A", "value": text}], "ports": [{"containerPort": 80, "protocol": "TCP", "name": format!("p{n}")}],
            }),
        );
        object["metadata"]["labels"] = json!({"v": text});
        object["spec"]["template"]["spec"]["tolerations"] = json!([{"key": text, "operator": "Exists"}]);
        object
    };
    let path = format!("{DEPLOYMENTS}/probe");
    server.apply(&path, "one", &file(5)).await.is(201);
    let refused = server.apply(&path, "two", &file(7)).await.is(409).json();
    let causes = refused["details"]["causes"].as_array().unwrap();
    let mut fields: Vec<&str> = causes.iter().map(|cause| cause["field"].as_str().unwrap()).collect();
    fields.sort_unstable();
    let pod = ".spec.template.spec.";
    let of_container = [
        "args",
        r#"env[name="A"].value"#,
        "image",
        "livenessProbe.exec.command",
        "livenessProbe.initialDelaySeconds",
        "livenessProbe.periodSeconds",
        r#"ports[containerPort=80,protocol="TCP"].name"#,
        "readinessProbe.exec.command",
        "readinessProbe.initialDelaySeconds",
        "readinessProbe.periodSeconds",
    ];
    let mut want = vec![".metadata.labels.v".to_owned()];
    want.extend(of_container.iter().map(|field| format!(r#"{pod}containers[name="c"].{field}"#)));
    want.push(format!("{pod}tolerations"));
    assert_eq!(fields, want);
    assert!(refused["message"].as_str().unwrap().starts_with("Apply failed with 12 conflicts: "));
}
