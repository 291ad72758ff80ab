//! Owner references that cross namespaces.

use kuorum_schema::{Value, json};

use super::start;
use crate::harness::{CONFIG_MAPS, config_map};

const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";

fn owned_by(mut object: Value, owner: &Value) -> Value {
    let metadata = &owner["metadata"];
    object["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": metadata["name"], "uid": metadata["uid"]}]);
    object
}

#[tokio::test]
async fn an_owner_in_another_namespace_is_reported() {
    let server = start().await;
    let controllers = server.run_controllers("garbage-collector-controller");
    let parent = server.post(CONFIG_MAPS, &config_map("parent")).await.is(201).json();
    let elsewhere = "/api/v1/namespaces/kube-public";
    server
        .post(&format!("{elsewhere}/configmaps"), &owned_by(config_map("stranger"), &parent))
        .await
        .is(201);

    let role = json!({"metadata": {"name": "role"}, "rules": []});
    server.post(ROLES, &owned_by(role, &parent)).await.is(201);
    server.wait_until_gone(&format!("{elsewhere}/configmaps/stranger")).await;

    let about = |name: &'static str| {
        move |list: &Value| {
            let events = list["items"].as_array().unwrap();
            events
                .iter()
                .any(|event| event["involvedObject"]["name"] == name && event["reason"] == "OwnerRefInvalidNamespace")
        }
    };

    let events = server.wait_until(&format!("{elsewhere}/events"), about("stranger")).await;
    let uid = parent["metadata"]["uid"].as_str().unwrap();
    assert_eq!(
        events["items"][0]["message"],
        format!(
            r#"ownerRef [v1/ConfigMap, namespace: kube-public, name: parent, uid: {uid}] does not exist in namespace "kube-public""#
        )
    );

    // A cluster-scoped dependent is kept, and its Event goes to the default namespace.
    server.wait_until("/api/v1/namespaces/default/events", about("role")).await;
    server.get(&format!("{ROLES}/role")).await.is(200);
    server.get(&format!("{CONFIG_MAPS}/parent")).await.is(200);
    controllers.stop().await;
}
