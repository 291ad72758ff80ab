//! Quantities: null values and canonical formatting.

use kuorum_schema::{Value, json};

use super::{DEPLOYMENTS, container, deployment, start, warnings};
use crate::harness::{CONFIG_MAPS, MERGE};

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

fn quota(name: &str, hard: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": {"hard": hard}})
}

/// A Helm chart leaves `cpu: null` in the limits.
#[tokio::test]
async fn null_in_a_map_becomes_the_zero_value() {
    let server = start().await;
    let created = server
        .post(QUOTAS, &quota("q", json!({"limits.cpu": null, "pods": "5"})))
        .await
        .is(201)
        .json();
    assert_eq!(created["spec"]["hard"], json!({"limits.cpu": "0", "pods": "5"}));

    let patch = json!({"spec": {"hard": {"limits.cpu": null}}});
    let patched = server.patch(&format!("{QUOTAS}/q"), MERGE, &patch).await.is(200).json();
    assert_eq!(patched["spec"]["hard"], json!({"pods": "5"}));

    let above = deployment("a", json!({"resources": {"limits": {"cpu": null}, "requests": {"cpu": "100m"}}}));
    let rejected = server.post(DEPLOYMENTS, &above).await.is(422).message();
    assert!(rejected.contains(r#"Invalid value: "100m": must be less than or equal to cpu limit of 0"#), "{rejected}");

    let nulls = json!({"args": [null, "x"], "env": [{"name": "A", "value": null}], "resources": {"limits": {"memory": null}, "requests": null}});
    let created = server.post(DEPLOYMENTS, &deployment("b", nulls)).await.is(201).json();
    let created = container(&created);
    assert_eq!(created["args"], json!(["", "x"]));
    assert_eq!(created["env"], json!([{"name": "A"}]));
    assert_eq!(created["resources"], json!({"limits": {"memory": "0"}}));

    let map = json!({"metadata": {"name": "c", "labels": {"x": null}}, "data": {"a": null, "b": "1"}});
    let created = server.post(CONFIG_MAPS, &map).await.is(201).json();
    assert_eq!((&created["data"], &created["metadata"]["labels"]), (&json!({"a": "", "b": "1"}), &json!({"x": ""})));
}

#[tokio::test]
async fn quantities_are_stored_as_upstream_formats_them() {
    let server = start().await;
    let written = json!({
        "cpu": "0.1e1", "memory": "1.0Gi", "pods": "1k", "requests.storage": "1048576Ki", "services": "+5", "secrets": 10,
        "configmaps": "010", "limits.cpu": "1500m", "limits.memory": "1E", "requests.cpu": ".5", "requests.memory": "129M",
    });

    let stored = json!({
        "cpu": "1", "memory": "1Gi", "pods": "1k", "requests.storage": "1Gi", "services": "+5", "secrets": "10",
        "configmaps": "010", "limits.cpu": "1500m", "limits.memory": "1E", "requests.cpu": "500m", "requests.memory": "129M",
    });
    let created = server.post(QUOTAS, &quota("q", written)).await.is(201).json();
    assert_eq!(created["spec"]["hard"], stored);
    assert_eq!(server.get(&format!("{QUOTAS}/q")).await.json()["spec"]["hard"], stored);

    let written = json!({"cpu": "1.250", "memory": "1.125G", "requests.cpu": "2.50", "requests.memory": "1.5G"});
    let stored = json!({"cpu": "1.250", "memory": "1.125G", "requests.cpu": "2500m", "requests.memory": "1500M"});
    assert_eq!(server.post(QUOTAS, &quota("r", written)).await.is(201).json()["spec"]["hard"], stored);

    // The same holds for each patch type.
    let patch = json!({"spec": {"hard": {"pods": "0001Gi"}}});
    for kind in [MERGE, super::STRATEGIC] {
        let patched = server.patch(&format!("{QUOTAS}/r"), kind, &patch).await.is(200).json();
        assert_eq!(patched["spec"]["hard"]["pods"], "0001Gi");
    }
}

#[tokio::test]
async fn fractional_bytes_cause_a_warning() {
    let server = start().await;
    for (memory, value) in [("1.1Gi", Some("1181116006400m")), ("512m", Some("512m")), ("1.5Gi", None)] {
        let object = deployment("w", json!({"resources": {"requests": {"memory": memory}}}));
        let created = server.post(&format!("{DEPLOYMENTS}?dryRun=All"), &object).await.is(201);
        let warning = value.map(|value| {
            format!("299 - \"spec.template.spec.containers[0].resources.requests[memory]: fractional byte value \\\"{value}\\\" is invalid, must be an integer\"")
        });
        assert_eq!(warnings(&created), Vec::from_iter(warning), "{memory}");
    }
}
