//! The object in a bookmark event. Typed clients parse it, so it must contain the fields that their models require.

use kuorum_schema::{Value, json};

use super::start;
use crate::harness::Server;

async fn bookmark(server: &Server, path: &str) -> Value {
    let query =
        "watch=1&timeoutSeconds=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let response = server.get(&format!("{path}?{query}")).await.is(200);
    let events = response.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let mut events = events.map(|line| serde_json::from_slice::<Value>(line).unwrap());
    let mut object = events.find(|event| event["type"] == "BOOKMARK").unwrap()["object"].take();
    object["metadata"].as_object_mut().unwrap().remove("resourceVersion").unwrap();
    object
}

#[tokio::test]
async fn bookmarks_contain_zero_valued_objects() {
    let server = start().await;
    let template = json!({"metadata": {}, "spec": {"containers": null}});
    let cases = [
        ("batch/v1", "jobs", "Job", json!({"spec": {"template": template}, "status": {}})),
        (
            "apps/v1",
            "deployments",
            "Deployment",
            json!({"spec": {"replicas": 0, "selector": null, "template": template, "strategy": {}}, "status": {}}),
        ),
        (
            "apps/v1",
            "replicasets",
            "ReplicaSet",
            json!({"spec": {"replicas": 0, "selector": null, "template": template}, "status": {"replicas": 0}}),
        ),
        (
            "apps/v1",
            "statefulsets",
            "StatefulSet",
            json!({"spec": {"replicas": 0, "selector": null, "template": template, "serviceName": "", "updateStrategy": {}}, "status": {"replicas": 0, "availableReplicas": 0}}),
        ),
        ("rbac.authorization.k8s.io/v1", "clusterroles", "ClusterRole", json!({"rules": null})),
        (
            "discovery.k8s.io/v1",
            "endpointslices",
            "EndpointSlice",
            json!({"addressType": "", "endpoints": null, "ports": null}),
        ),
    ];

    let end = json!({"k8s.io/initial-events-end": "true"});
    for (api_version, plural, kind, rest) in cases {
        let mut want = json!({"apiVersion": api_version, "kind": kind, "metadata": {"annotations": end}});
        want.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
        assert_eq!(bookmark(&server, &format!("/apis/{api_version}/{plural}")).await, want);
    }

    let sets = bookmark(&server, "/apis/apps/v1/daemonsets").await;
    assert_eq!(sets["metadata"]["annotations"]["deprecated.daemonset.template.generation"], "0");
}
