//! An object that fails or hangs delays no other, and the status page says what is wrong with it.

use kuorum_cache_testing::InMemory;
use kuorum_schema::json;

use super::{claim, pass_seconds, pod};
use crate::admission_edge_cases::{rule, store_unreadable, unreachable_webhook};
use crate::garbage_collection::owned;
use crate::harness::{CONFIG_MAPS, Server, config_map};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

#[tokio::test(start_paused = true)]
async fn namespaces_that_hang_delay_no_other() {
    let server = Server::start().await;
    let delete_new_namespace = async |name: &str| {
        server
            .post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))
            .await
            .is(201);
        server.delete(&format!("/api/v1/namespaces/{name}")).await.is(200);
    };
    for number in 0..40 {
        delete_new_namespace(&format!("old-{number}")).await;
    }

    let backend = server.cache.memory_backend().unwrap();
    backend.hold_transactions_after(0);
    let _controllers = server.run_controllers("namespace");
    pass_seconds(2).await;
    backend.admit_transactions();

    delete_new_namespace("web").await;
    pass_seconds(1).await;
    server.get("/api/v1/namespaces/web").await.is(404);
    server.get("/api/v1/namespaces/old-0").await.is(200);
}

#[tokio::test(start_paused = true)]
async fn the_status_page_names_stuck_objects_while_their_neighbors_go() {
    let server = Server::start().await;
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    for name in ["guarded", "other"] {
        server.post(CONFIG_MAPS, &owned(name, &[&owner])).await.is(201);
    }

    store_unreadable(&server, "core/secrets/default/lost").await;
    let lost = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "lost", "uid": "lost"}});
    server.post(CONFIG_MAPS, &owned("of-lost", &[&lost])).await.is(201);

    let mut user = pod("user", "node");
    user["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "mounted"}}]);
    server.post("/api/v1/namespaces/default/pods", &user).await.is(201);
    for name in ["guarded", "mounted", "other"] {
        server.post(CLAIMS, &claim(name)).await.is(201);
        server.delete(&format!("{CLAIMS}/{name}")).await.is(200);
    }

    let is_guarded = "oldObject != null && oldObject.metadata.name == 'guarded'";
    unreachable_webhook(&server, "validating", rule("*", "*"), is_guarded).await;
    server
        .delete(&format!("{CONFIG_MAPS}/owner?propagationPolicy=Foreground"))
        .await
        .is(200);
    let _controllers = server.run_controllers("garbagecollector,pvc-protection");
    pass_seconds(60).await;

    server.get(&format!("{CONFIG_MAPS}/other")).await.is(404);
    server.get(&format!("{CLAIMS}/other")).await.is(404);

    let state = server.get("/ui/state").await.is(200).json();
    let stuck = state["stuckObjects"].as_array().unwrap();
    let expected = [
        ("/registry/core/configmaps/default/guarded", "failed calling webhook \"down.example.com\""),
        ("/registry/core/configmaps/default/of-lost", "secrets/default/lost"),
        ("/registry/core/configmaps/default/owner", "its dependent /registry/core/configmaps/default/guarded"),
        ("default/guarded", "failed calling webhook \"down.example.com\""),
        ("default/mounted", "pods/default/user"),
    ];
    assert_eq!(stuck.len(), expected.len(), "{state}");

    for (entry, (key, cause)) in stuck.iter().zip(expected) {
        assert!(entry["key"] == key && entry["cause"].as_str().unwrap().contains(cause), "{entry}");
        assert!(entry["failures"].as_u64().unwrap() < 20, "retries back off: {entry}");
    }
}
