//! The garbage collector: dependents are deleted or orphaned according to the propagation policy.

use kuorum_schema::{Value, json};

use crate::custom_resources::{CRDS, create_crd, widget, widget_crd};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};
use crate::uncached::without_caches;

const NODES: &str = "/api/v1/nodes";

/// Returns a ConfigMap with these owners.
fn owned(name: &str, owners: &[&Value]) -> Value {
    let reference = |owner: &&Value| {
        json!({
            "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"], "blockOwnerDeletion": true,
        })
    };
    let mut object = config_map(name);
    object["metadata"]["ownerReferences"] = owners.iter().map(reference).collect();
    object
}

/// Creates three ConfigMaps: `top` owns `middle`, which owns `leaf`.
async fn create_owner_chain(server: &Server) {
    let top = server.post(CONFIG_MAPS, &config_map("top")).await.is(201).json();
    let middle = server.post(CONFIG_MAPS, &owned("middle", &[&top])).await.is(201).json();
    server.post(CONFIG_MAPS, &owned("leaf", &[&middle])).await.is(201);
}

fn path_of(name: &str) -> String {
    format!("{CONFIG_MAPS}/{name}")
}

#[tokio::test]
async fn background_deletion_removes_dependents() {
    for server in [Server::start().await, without_caches().await] {
        let controllers = server.run_controllers("garbage-collector-controller");
        create_owner_chain(&server).await;
        server.delete(&path_of("top")).await.is(200);
        server.wait_until_gone(&path_of("leaf")).await;
        server.get(&path_of("middle")).await.is(404);
        controllers.stop().await;
    }
}

#[tokio::test]
async fn foreground_deletion_waits_for_dependents() {
    for server in [Server::start().await, without_caches().await] {
        create_owner_chain(&server).await;
        let held = json!({"metadata": {"finalizers": ["example.com/held"]}});
        server.patch(&path_of("leaf"), MERGE, &held).await.is(200);
        // A deletion requested before the collector starts is still processed.
        server.delete(&format!("{}?propagationPolicy=Foreground", path_of("top"))).await.is(200);
        let controllers = server.run_controllers("garbage-collector-controller");
        server.wait_until(&path_of("leaf"), |leaf| leaf["metadata"]["deletionTimestamp"].is_string()).await;
        for name in ["top", "middle"] {
            let waiting = server.get(&path_of(name)).await.is(200).json();
            assert_eq!(waiting["metadata"]["finalizers"], json!(["foregroundDeletion"]), "{name}");
        }
        server.patch(&path_of("leaf"), MERGE, &json!({"metadata": {"finalizers": null}})).await.is(200);
        server.wait_until_gone(&path_of("top")).await;
        server.get(&path_of("middle")).await.is(404);
        controllers.stop().await;
    }
}

#[tokio::test]
async fn orphan_deletion_keeps_dependents() {
    for server in [Server::start().await, without_caches().await] {
        let controllers = server.run_controllers("garbage-collector-controller");
        create_owner_chain(&server).await;
        server.delete(&format!("{}?propagationPolicy=Orphan", path_of("top"))).await.is(200);
        server.wait_until_gone(&path_of("top")).await;
        let orphan = server.get(&path_of("middle")).await.is(200).json();
        assert!(orphan["metadata"].get("ownerReferences").is_none());
        assert!(server.get(&path_of("leaf")).await.is(200).json()["metadata"]["ownerReferences"].is_array());
        controllers.stop().await;
    }
}

#[tokio::test]
async fn dependent_stays_while_any_owner_exists() {
    let server = Server::start().await;
    let controllers = server.run_controllers("garbage-collector-controller");
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}});
    let node = server.post(NODES, &node).await.is(201).json();
    let map = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    server.post(CONFIG_MAPS, &owned("both", &[&node, &map])).await.is(201);
    server.delete(&path_of("owner")).await.is(200);
    let has_one_owner = |object: &Value| object["metadata"]["ownerReferences"].as_array().map_or(0, Vec::len) == 1;
    assert_eq!(
        server.wait_until(&path_of("both"), has_one_owner).await["metadata"]["ownerReferences"][0]["kind"],
        "Node"
    );
    server.delete(&format!("{NODES}/n")).await.is(200);
    server.wait_until_gone(&path_of("both")).await;
    controllers.stop().await;
}

#[tokio::test]
async fn dependent_of_a_nonexistent_owner_is_deleted() {
    let server = Server::start().await;
    let controllers = server.run_controllers("garbage-collector-controller");
    let map = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    // An owner with the same name and another UID is a different object.
    let mut other = map.clone();
    other["metadata"]["uid"] = json!("00000000-0000-4000-8000-000000000000");
    server.post(CONFIG_MAPS, &owned("stray", &[&other])).await.is(201);
    server.wait_until_gone(&path_of("stray")).await;
    // An owner of an unknown kind cannot be verified as absent.
    let mut unknown = map.clone();
    unknown["kind"] = json!("Unheard");
    server.post(CONFIG_MAPS, &owned("kept", &[&unknown])).await.is(201);
    // A cluster-scoped object cannot have a namespaced owner, so the reference is not resolved.
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}});
    node["metadata"]["ownerReferences"] = owned("x", &[&map])["metadata"]["ownerReferences"].clone();
    server.post(NODES, &node).await.is(201);
    // Once another stray has been collected, the two objects above have been processed.
    server.post(CONFIG_MAPS, &owned("stray", &[&other])).await.is(201);
    server.wait_until_gone(&path_of("stray")).await;
    server.get(&path_of("kept")).await.is(200);
    server.get(&format!("{NODES}/n")).await.is(200);
    controllers.stop().await;
}

#[tokio::test]
async fn dependent_is_deleted_although_the_crd_of_its_owner_went_first() {
    let server = Server::start().await;
    let controllers = server.run_controllers("garbage-collector-controller");
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let widgets = "/apis/example.com/v1/namespaces/default/widgets";
    let owner = server.post(widgets, &widget("owner", json!({}))).await.is(201).json();
    // An owner of an unknown kind delays the decision, as a collector that is behind would.
    let unknown = json!({"apiVersion": "v1", "kind": "Unheard", "metadata": {"name": "x", "uid": "x"}});
    server.post(CONFIG_MAPS, &owned("dependent", &[&owner, &unknown])).await.is(201);
    server.get(widgets).await.is(200);

    let crd = format!("{CRDS}/widgets.example.com");
    server.delete(&crd).await.is(200);
    server.wait_until_gone(&crd).await;
    server.get(widgets).await.is(404);
    server.patch(&path_of("dependent"), MERGE, &owned("dependent", &[&owner])).await.is(200);
    server.wait_until_gone(&path_of("dependent")).await;
    controllers.stop().await;
}

#[tokio::test]
async fn finished_jobs_are_deleted_after_their_ttl() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let server = Server::start().await;
    let controllers = server.run_controllers("ttl-after-finished-controller");
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"},
        "spec": {"ttlSecondsAfterFinished": 0, "template": {"spec": {
            "restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}],
        }}},
    });
    server.post(JOBS, &job).await.is(201);
    let time = "2026-01-01T00:00:00Z";
    let condition = |kind: &str| json!({"type": kind, "status": "True", "lastTransitionTime": time});
    let status = json!({"status": {
        "startTime": time, "completionTime": time, "succeeded": 1,
        "conditions": [condition("SuccessCriteriaMet"), condition("Complete")],
    }});
    server.patch(&format!("{JOBS}/j/status"), MERGE, &status).await.is(200);
    server.wait_until(&format!("{JOBS}/j"), |job| job["metadata"]["deletionTimestamp"].is_string()).await;
    controllers.stop().await;
}
