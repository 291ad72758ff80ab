//! Server-side apply: field removal, ownership and conflict reporting.

use kuorum_schema::{Value, json};

use super::{DEPLOYMENTS, deployment, format_status, start};
use crate::harness::{CONFIG_MAPS, MERGE, config_map};

/// Returns `manager:operation` for each managedFields entry.
fn managers(object: &Value) -> String {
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
async fn removing_the_last_metadata_entry_keeps_the_object() {
    let server = start().await;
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

        let reapplied = server.apply(&path, "tool", &plain).await.is(200).json();
        assert_eq!(
            (&reapplied["metadata"][field], &reapplied["metadata"]["name"]),
            (&Value::Null, &json!("a")),
            "{field}"
        );
        assert_eq!(reapplied["metadata"]["uid"], applied["metadata"]["uid"]);
    }
}

#[tokio::test]
async fn an_emptied_spec_has_its_defaults_again() {
    let server = start().await;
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
async fn emptied_volume_source_is_kept() {
    let server = start().await;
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

/// The user applies in one version, and a controller updates the status in another.
#[tokio::test]
async fn managers_in_two_api_versions() {
    let server = start().await;
    let text = json!({"type": "string"});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": {"type": "object", "properties": {"a": text, "b": text}},
        "status": {"type": "object", "properties": {"phase": text}}}}});
    let version = |name: &str, storage: bool| json!({"name": name, "served": true, "storage": storage, "schema": schema, "subresources": {"status": {}}});
    server
        .create_crd("parts", "Part", json!([version("v1", true), version("v1beta1", false)]))
        .await;

    let path = |version: &str| format!("/apis/example.org/{version}/namespaces/default/parts/x");
    let part = |spec: Value| json!({"apiVersion": "example.org/v1beta1", "kind": "Part", "metadata": {"name": "x"}, "spec": spec});
    server
        .apply(&path("v1beta1"), "user", &part(json!({"a": "1", "b": "1"})))
        .await
        .is(201);

    let status = format!("{}/status?fieldManager=controller", path("v1"));
    let ready = server
        .patch(&status, MERGE, &json!({"status": {"phase": "Ready"}}))
        .await
        .is(200)
        .json();
    assert_eq!(managers(&ready), "user:Apply controller:Update");

    let applied = server
        .apply(&path("v1beta1"), "user", &part(json!({"a": "1"})))
        .await
        .is(200)
        .json();
    assert_eq!(applied["spec"], json!({"a": "1"}));
}

#[tokio::test]
async fn managed_fields_can_be_reset() {
    let server = start().await;
    let path = format!("{CONFIG_MAPS}/c");
    server
        .post(&format!("{CONFIG_MAPS}?fieldManager=ci"), &config_map("c"))
        .await
        .is(201);

    let changed = merged(config_map("c"), "/data/k", json!("2"));
    // The create made an Update entry, which conflicts with an Apply by a manager of the same name.
    let rejected = server.apply(&path, "ci", &changed).await.is(409).message();
    assert_eq!(rejected, r#"Apply failed with 1 conflict: conflict with "ci" using v1: .data.k"#);

    let patched = server
        .patch(&path, MERGE, &json!({"metadata": {"managedFields": [{}]}}))
        .await
        .is(200)
        .json();
    assert_eq!(managers(&patched), "");

    let rejected = server.apply(&path, "kubectl", &changed).await.is(409).message();
    assert!(rejected.ends_with(r#"conflict with "before-first-apply" using v1: .data.k"#), "{rejected}");
    let forced = server.apply(&path, "kubectl&force=true", &changed).await.is(200).json();
    assert_eq!((&forced["data"], &*managers(&forced)), (&json!({"k": "2"}), "kubectl:Apply before-first-apply:Update"));
}

/// Two managers apply the same manifest. They only conflict if a value is not in its canonical stored form.
#[tokio::test]
async fn two_managers_apply_the_same_manifest() {
    let server = start().await;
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
        let path = format!("{DEPLOYMENTS}/{name}");
        let file = deployment(name, more);
        server.apply(&path, "one", &file).await.is(201);
        let second = server.apply(&path, "two", &file).await;
        match field {
            None => drop(second.is(200)),
            Some(field) => assert_eq!(format_status(&second), conflict(field)),
        }
    }
}

#[tokio::test]
async fn every_conflict_is_reported_once() {
    let server = start().await;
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

    let rejected = server.apply(&path, "two", &file(7)).await.is(409).json();
    let causes = rejected["details"]["causes"].as_array().unwrap();
    let mut fields: Vec<&str> = causes.iter().map(|cause| cause["field"].as_str().unwrap()).collect();
    fields.sort_unstable();

    let pod = ".spec.template.spec.";
    let container_fields = [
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
    want.extend(
        container_fields
            .iter()
            .map(|field| format!(r#"{pod}containers[name="c"].{field}"#)),
    );

    want.push(format!("{pod}tolerations"));
    assert_eq!(fields, want);
    assert!(
        rejected["message"]
            .as_str()
            .unwrap()
            .starts_with("Apply failed with 12 conflicts: ")
    );
}

#[tokio::test]
async fn malformed_metadata_is_rejected_only_in_an_embedded_resource_of_the_spec() {
    const PATH: &str = "/apis/example.org/v1/namespaces/default/widgets/w";
    let server = start().await;
    let embedded =
        json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
    let part = json!({"type": "object", "properties": {"template": embedded}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": part, "status": part}}});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
    server.create_crd("widgets", "Widget", json!([version])).await;

    let metadata = json!({"name": "w", "creationTimestamp": "soon"});
    let content = json!({"template": {"apiVersion": "v1", "kind": "Pod", "metadata": metadata}});
    let mut widget = json!({"apiVersion": "example.org/v1", "kind": "Widget", "metadata": metadata, "status": content});
    let created = server.apply(PATH, "user", &widget).await.is(201).json();

    widget["spec"] = content;
    let message = server.apply(PATH, "user", &widget).await.is(422).message();
    assert!(message.contains("spec.template.metadata: Invalid value"), "{message}");

    let updated = server
        .apply(&format!("{PATH}/status"), "controller", &widget)
        .await
        .is(200)
        .json();
    assert_eq!(updated["metadata"]["creationTimestamp"], created["metadata"]["creationTimestamp"]);
    assert_eq!(updated["status"]["template"]["metadata"], json!({"name": "w"}));
}
