//! The garbage collector: dependents are deleted or orphaned according to the propagation policy.

use std::time::Duration;

use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};

use crate::custom_resources::{CRDS, create_crd, widget, widget_crd};
use crate::eviction::without_caches;
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};

const EVENTS: &str = "/api/v1/namespaces/default/events";
const NODES: &str = "/api/v1/nodes";

/// Returns a ConfigMap with these owners.
pub fn owned(name: &str, owners: &[&Value]) -> Value {
    with_owners(config_map(name), owners)
}

pub fn with_owners(mut object: Value, owners: &[&Value]) -> Value {
    let reference = |owner: &&Value| {
        json!({
            "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
            "uid": owner["metadata"]["uid"], "blockOwnerDeletion": true,
        })
    };
    object["metadata"]["ownerReferences"] = owners.iter().map(reference).collect();
    object
}

pub fn with_finalizer(mut object: Value, finalizer: &str) -> Value {
    object["metadata"]["finalizers"] = json!([finalizer]);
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
async fn more_dependents_than_one_batch_are_all_deleted() {
    for policy in ["Background", "Foreground"] {
        let server = Server::start().await;
        let controllers = server.run_controllers("garbage-collector-controller");
        let owner = server.post(CONFIG_MAPS, &config_map("top")).await.is(201).json();
        for number in 0..1100 {
            let mut dependent = with_owners(config_map(&format!("d{number}")), &[&owner]);
            dependent["metadata"]["ownerReferences"][0]["blockOwnerDeletion"] = (number % 2 == 0).into();
            server.post(CONFIG_MAPS, &dependent).await.is(201);
        }

        server
            .delete(&format!("{}?propagationPolicy={policy}", path_of("top")))
            .await
            .is(200);
        server.wait_until(CONFIG_MAPS, |list| list["items"] == json!([])).await;
        controllers.stop().await;
    }
}

#[tokio::test]
async fn more_finalizing_owners_than_the_backlog_holds_are_all_deleted() {
    let server = Server::start().await;
    let delete = async |numbers: std::ops::Range<u32>| {
        for name in numbers.map(|number| format!("owner-{number}")) {
            server.post(CONFIG_MAPS, &config_map(&name)).await.is(201);
            server
                .delete(&format!("{}?propagationPolicy=Orphan", path_of(&name)))
                .await
                .is(200);
        }
    };
    delete(2000..3300).await;

    // These sort before the place that the pass has reached.
    let controllers = server.run_controllers("garbage-collector-controller");
    delete(1000..1100).await;
    server.wait_until(CONFIG_MAPS, |list| list["items"] == json!([])).await;
    controllers.stop().await;
}

#[tokio::test]
async fn foreground_deletion_waits_for_dependents() {
    for server in [Server::start().await, without_caches().await] {
        create_owner_chain(&server).await;
        let held = json!({"metadata": {"finalizers": ["example.com/held"]}});
        server.patch(&path_of("leaf"), MERGE, &held).await.is(200);

        // A deletion requested before the collector starts is still processed.
        server
            .delete(&format!("{}?propagationPolicy=Foreground", path_of("top")))
            .await
            .is(200);

        let controllers = server.run_controllers("garbage-collector-controller");
        server
            .wait_until(&path_of("leaf"), |leaf| leaf["metadata"]["deletionTimestamp"].is_string())
            .await;
        for name in ["top", "middle"] {
            let waiting = server.get(&path_of(name)).await.is(200).json();
            assert_eq!(waiting["metadata"]["finalizers"], json!(["foregroundDeletion"]), "{name}");
        }

        server
            .patch(&path_of("leaf"), MERGE, &json!({"metadata": {"finalizers": null}}))
            .await
            .is(200);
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
        server
            .delete(&format!("{}?propagationPolicy=Orphan", path_of("top")))
            .await
            .is(200);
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
    server
        .patch(&path_of("dependent"), MERGE, &owned("dependent", &[&owner]))
        .await
        .is(200);
    server.wait_until_gone(&path_of("dependent")).await;
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn events_and_dependents_with_unresolvable_references_outlive_their_owner() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("garbagecollector");
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();

    let references = [
        ("unserved-version", "apiVersion", "v1alpha1", 200),
        ("wrong-group", "apiVersion", "apps/v1", 200),
        ("upper-case", "kind", "CONFIGMAP", 200),
        ("invalid-name", "name", "a/b", 200),
        ("lower-case", "kind", "configmap", 404),
    ];
    for (name, field, value, _) in references {
        let mut dependent = owned(name, &[&owner]);
        dependent["metadata"]["ownerReferences"][0][field] = value.into();
        server.post(CONFIG_MAPS, &dependent).await.is(201);
    }

    let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
    server.post(EVENTS, &with_owners(event, &[&owner])).await.is(201);
    tokio::time::sleep(Duration::from_secs(1)).await;

    server.delete(&path_of("owner")).await.is(200);
    tokio::time::sleep(Duration::from_secs(100)).await;

    for (name, _, _, code) in references {
        assert_eq!(server.get(&path_of(name)).await.code, code, "{name}");
    }
    server.get(&format!("{EVENTS}/e")).await.is(200);
}

#[tokio::test(start_paused = true)]
async fn the_dependents_of_a_deleted_event_are_collected() {
    for server in [Server::start().await, without_caches().await] {
        let controllers = server.run_controllers("garbagecollector");
        let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
        server.post(EVENTS, &event).await.is(201);

        // Validation forbids only an Event of the core group as an owner.
        let grouped = server
            .get("/apis/events.k8s.io/v1/namespaces/default/events/e")
            .await
            .is(200)
            .json();
        server.post(CONFIG_MAPS, &owned("grouped", &[&grouped])).await.is(201);
        tokio::time::sleep(Duration::from_secs(40)).await;
        server.get(&path_of("grouped")).await.is(200);

        server.delete(&format!("{EVENTS}/e")).await.is(200);
        tokio::time::sleep(Duration::from_secs(40)).await;
        server.get(&path_of("grouped")).await.is(404);
        controllers.stop().await;
    }
}

#[tokio::test]
async fn an_orphaning_owner_protects_a_dependent_whose_other_owner_is_gone() {
    let server = Server::start().await;
    server.cache.memory_backend().unwrap().interleave_transactions();
    let a = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    let b = server
        .post(CONFIG_MAPS, &with_finalizer(owned("b", &[&a]), "orphan"))
        .await
        .is(201)
        .json();

    // There are more of them than workers, so `b` is deleted before some have had their turn.
    let names: Vec<_> = (0..80).map(|number| format!("c{number}")).collect();
    for name in &names {
        server.post(CONFIG_MAPS, &owned(name, &[&a, &b])).await.is(201);
    }
    server.delete(&path_of("a")).await.is(200);
    server.delete(&path_of("b")).await.is(200);

    let controllers = server.run_controllers("garbagecollector");
    server.wait_until_gone(&path_of("b")).await;

    for name in &names {
        assert!(server.get(&path_of(name)).await.is(200).json()["metadata"]["ownerReferences"].is_null());
    }
    controllers.stop().await;
}

#[tokio::test]
async fn foreground_deletion_also_deletes_the_dependents_that_do_not_block() {
    for server in [Server::start().await, without_caches().await] {
        let controllers = server.run_controllers("garbagecollector");
        let owner = with_finalizer(config_map("owner"), "example.com/hold");
        let owner = server.post(CONFIG_MAPS, &owner).await.is(201).json();
        for number in 0..80 {
            let mut dependent = owned(&format!("d{number}"), &[&owner]);
            dependent["metadata"]["ownerReferences"][0]["blockOwnerDeletion"] = false.into();
            server.post(CONFIG_MAPS, &dependent).await.is(201);
        }

        server
            .delete(&format!("{}?propagationPolicy=Foreground", path_of("owner")))
            .await
            .is(200);
        let is_released = |owner: &Value| owner["metadata"]["finalizers"] == json!(["example.com/hold"]);
        server.wait_until(&path_of("owner"), is_released).await;

        assert_eq!(server.get(CONFIG_MAPS).await.json()["items"].as_array().unwrap().len(), 1);
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_dependent_of_a_blocked_owner_stays_until_the_deletion_goes_on() {
    let server = Server::start().await;
    let _controllers = server.run_controllers("garbagecollector");
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    server
        .post(CONFIG_MAPS, &with_finalizer(owned("held", &[&owner]), "example.com/hold"))
        .await
        .is(201);

    server
        .delete(&format!("{}?propagationPolicy=Foreground", path_of("owner")))
        .await
        .is(200);
    server
        .wait_until(&path_of("held"), |held| held["metadata"]["deletionTimestamp"].is_string())
        .await;

    server.post(CONFIG_MAPS, &owned("late", &[&owner])).await.is(201);
    tokio::time::sleep(Duration::from_secs(100)).await;
    server.get(&path_of("late")).await.is(200);

    server
        .patch(&path_of("held"), MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    server.wait_until_gone(&path_of("owner")).await;
    server.get(&path_of("late")).await.is(404);
}

#[tokio::test(start_paused = true)]
async fn a_dependent_is_orphaned_when_its_crd_serves_a_version_again() {
    const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
    let server = Server::start().await;
    let _controllers = server.run_controllers("garbagecollector");
    let mut crd = widget_crd(json!({"type": "object"}));
    create_crd(&server, &crd).await;

    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    server
        .post(WIDGETS, &with_owners(widget("w", json!({})), &[&owner]))
        .await
        .is(201);

    let mut set_served = async |served: bool| {
        crd["spec"]["versions"][0]["served"] = served.into();
        server.patch(&format!("{CRDS}/widgets.example.com"), MERGE, &crd).await.is(200);
        server
            .wait_until(WIDGETS, |list| (list["kind"] == "WidgetList") == served)
            .await;
    };

    set_served(false).await;
    server
        .delete(&format!("{}?propagationPolicy=Orphan", path_of("owner")))
        .await
        .is(200);
    tokio::time::sleep(Duration::from_secs(1)).await;
    set_served(true).await;

    server.wait_until_gone(&path_of("owner")).await;
    assert!(server.get(&format!("{WIDGETS}/w")).await.is(200).json()["metadata"]["ownerReferences"].is_null());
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
    server
        .wait_until(&format!("{JOBS}/j"), |job| job["metadata"]["deletionTimestamp"].is_string())
        .await;
    controllers.stop().await;
}
