//! The Pod collector finishes deletions, and starts some only if it is selected by name.

use kuorum_schema::json;

use super::{has_condition, pass_seconds, pod};
use crate::garbage_collection::with_finalizer;
use crate::harness::{MERGE, Server};

const PODS: &str = "/api/v1/namespaces/default/pods";
const NODES: &str = "/api/v1/nodes";

async fn create_node(server: &Server, name: &str) {
    server.post(NODES, &json!({"metadata": {"name": name}})).await.is(201);
}

async fn pod_names(server: &Server) -> Vec<String> {
    let list = server.get(PODS).await.is(200).json();
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn terminating_pods_go_if_their_node_stays_away_or_is_out_of_service() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("*");
    for node in ["broken", "healthy", "missing", "returning"] {
        create_node(&server, node).await;
        server.post(PODS, &pod(node, node)).await.is(201);
        server.delete(&format!("{PODS}/{node}")).await.is(200);
    }
    pass_seconds(100).await;

    let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
    server
        .patch(&format!("{NODES}/broken"), MERGE, &json!({"spec": {"taints": [taint]}}))
        .await
        .is(200);
    for node in ["missing", "returning"] {
        server.delete(&format!("{NODES}/{node}")).await.is(200);
    }

    pass_seconds(39).await;
    assert_eq!(pod_names(&server).await, ["healthy", "missing", "returning"]);

    create_node(&server, "returning").await;
    pass_seconds(100).await;
    assert_eq!(pod_names(&server).await, ["healthy", "returning"]);
}

#[tokio::test(start_paused = true)]
async fn other_pods_of_a_missing_node_go_only_if_the_collector_is_named() {
    let server = Server::start().await;
    server.post(PODS, &pod("stranded", "missing")).await.is(201);
    server.post(PODS, &pod("unscheduled", "")).await.is(201);

    for (selection, expected) in [("*", &["stranded", "unscheduled"][..]), ("*,podgc", &["unscheduled"])] {
        let controllers = server.run_controllers(selection);
        pass_seconds(100).await;
        assert_eq!(pod_names(&server).await, expected, "{selection}");
        controllers.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_a_finalizer_keeps_is_marked_as_failed() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("*");
    for (name, node, is_disrupted) in [("stranded", "missing", true), ("unscheduled", "", false)] {
        let path = format!("{PODS}/{name}");
        server
            .post(PODS, &with_finalizer(pod(name, node), "batch.kubernetes.io/job-tracking"))
            .await
            .is(201);
        server.delete(&path).await.is(200);
        pass_seconds(41).await;

        let pod = server.get(&path).await.is(200).json();
        assert_eq!(pod["status"]["phase"], "Failed");
        assert_eq!(pod["metadata"]["deletionGracePeriodSeconds"], 0);
        assert_eq!(has_condition(&pod, "DeletionByPodGC"), is_disrupted);
    }
}
