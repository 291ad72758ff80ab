//! Requests that set or remove the fields that the server normally fills in.

use kuorum_schema::json;

use super::{DEPLOYMENTS, deployment, start};
use crate::harness::{CONFIG_MAPS, MERGE, config_map};

#[tokio::test]
async fn a_create_wipes_the_grace_period() {
    let server = start().await;
    let mut object = config_map("a");
    object["metadata"] = json!({"name": "a", "deletionGracePeriodSeconds": 5, "resourceVersion": "1"});
    let posted = server.post(&format!("{CONFIG_MAPS}?dryRun=All"), &object).await.is(201).json();
    assert!(posted["metadata"]["deletionGracePeriodSeconds"].is_null());
    assert_eq!(posted["metadata"]["resourceVersion"], "1");

    let applied = server.apply(&format!("{CONFIG_MAPS}/a"), "tool", &object).await.is(201).json();
    // kube-apiserver keeps it until 1.37.
    assert!(applied["metadata"]["deletionGracePeriodSeconds"].is_null());
    assert_ne!(applied["metadata"]["resourceVersion"], "1");
    object["metadata"] = json!({"name": "b", "resourceVersion": "x"});
    server.apply(&format!("{CONFIG_MAPS}/b"), "tool", &object).await.is(500);
}

#[tokio::test]
async fn a_patch_may_remove_the_kind_but_not_the_version() {
    let server = start().await;
    let path = format!("{CONFIG_MAPS}/a");
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    server.patch(&path, MERGE, &json!({"kind": null})).await.is(200);
    server.patch(&path, MERGE, &json!({"apiVersion": null})).await.is(400);
}

#[tokio::test]
async fn the_metadata_of_a_scale_is_validated() {
    let server = start().await;
    let path = format!("{DEPLOYMENTS}/a/scale");
    server.post(DEPLOYMENTS, &deployment("a", json!({}))).await.is(201);
    server
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"a b": ""}}}))
        .await
        .is(422);
    server.patch(&path, MERGE, &json!({"metadata": {"uid": "other"}})).await.is(409);
}

#[tokio::test]
async fn the_scale_of_a_custom_resource_needs_replicas_but_ignores_a_patched_uid() {
    const PARTS: &str = "/apis/example.org/v1/namespaces/default/parts";
    let server = start().await;
    let path = format!("{PARTS}/a/scale");
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let scale = json!({"specReplicasPath": ".spec.count", "statusReplicasPath": ".status.count"});
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"scale": scale}});
    server.create_crd("parts", "Part", json!([version])).await;
    server
        .post(PARTS, &json!({"apiVersion": "example.org/v1", "kind": "Part", "metadata": {"name": "a"}}))
        .await
        .is(201);

    server.patch(&path, MERGE, &json!({})).await.is(400);
    server
        .patch(&path, MERGE, &json!({"metadata": {"uid": "other"}, "spec": {"replicas": 0}}))
        .await
        .is(200);
}

#[tokio::test]
async fn the_first_update_of_a_claim_is_always_written() {
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    let server = start().await;
    let path = format!("{CLAIMS}/a");
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let created = server
        .post(CLAIMS, &json!({"metadata": {"name": "a"}, "spec": spec}))
        .await
        .is(201)
        .json();
    let updated = server.put(&path, &created).await.is(200).json();
    assert_ne!(updated["metadata"]["resourceVersion"], created["metadata"]["resourceVersion"]);
    assert_eq!(server.put(&path, &updated).await.is(200).json(), updated);
}

#[tokio::test]
async fn a_dry_run_skips_what_the_storage_layer_does() {
    let server = start().await;
    let path = format!("{CONFIG_MAPS}/a");
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);

    for (query, link, key) in [("?dryRun=All", json!("x"), "Key: /configmaps/"), ("", json!(null), "Key: /registry/")] {
        let path = format!("{path}{query}");
        let patched = server
            .patch(&path, MERGE, &json!({"metadata": {"selfLink": "x"}}))
            .await
            .is(200)
            .json();
        assert_eq!(patched["metadata"]["selfLink"], link);

        let message = server
            .put(&path, &json!({"metadata": {"name": "a", "uid": "other"}}))
            .await
            .is(409)
            .message();
        assert!(message.contains(key), "{message}");
    }
}
