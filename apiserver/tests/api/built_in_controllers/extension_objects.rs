//! The garbage collector, the quota controller and policies with the objects of an extension API server.

use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_schema::{Value, json};

use super::extension_server::{ExtensionServer, WIDGETS};
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};
use crate::unloading::forbid_creates;

const COLLECTOR: &str = "garbage-collector-controller";
const QUOTA: &str = "/api/v1/namespaces/default/resourcequotas/widgets";
const COUNT: &str = "count/widgets.extension.example.com";

async fn start() -> (Server, ExtensionServer) {
    let server = Server::start().await;
    let extension = ExtensionServer::start(&server).await;
    (server, extension)
}

fn widget(name: &str) -> Value {
    json!({"apiVersion": "extension.example.com/v1", "kind": "Widget", "metadata": {"name": name}})
}

fn owned_by(owner: &Value, mut object: Value) -> Value {
    object["metadata"]["ownerReferences"] = json!([{
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"], "blockOwnerDeletion": true,
    }]);
    object
}

/// Creates a ConfigMap `top` that owns a widget `middle`, which owns a ConfigMap `leaf`. Returns their paths.
async fn create_owner_chain(server: &Server) -> [String; 3] {
    let top = server.post(CONFIG_MAPS, &config_map("top")).await.is(201).json();
    let middle = server.post(WIDGETS, &owned_by(&top, widget("middle"))).await.is(201).json();
    server.post(CONFIG_MAPS, &owned_by(&middle, config_map("leaf"))).await.is(201);
    [format!("{CONFIG_MAPS}/top"), format!("{WIDGETS}/middle"), format!("{CONFIG_MAPS}/leaf")]
}

async fn create_quota(server: &Server) {
    let quota = json!({"metadata": {"name": "widgets"}, "spec": {"hard": {COUNT: "100"}}});
    server.post("/api/v1/namespaces/default/resourcequotas", &quota).await.is(201);
}

async fn wait_for_usage(server: &Server, used: &str) {
    server.wait_until(QUOTA, |quota| quota["status"]["used"][COUNT] == used).await;
}

#[tokio::test]
async fn a_deletion_cascades_into_and_out_of_the_server() {
    let (server, extension) = start().await;
    let controllers = server.run_controllers(COLLECTOR);
    extension.wait_for_requests("watch=true", 1).await;
    let [top, middle, leaf] = create_owner_chain(&server).await;
    server.delete(&top).await.is(200);
    server.wait_until_gone(&leaf).await;
    server.get(&middle).await.is(404);
    controllers.stop().await;
}

#[tokio::test]
async fn a_foreground_deletion_waits_for_dependents_on_both_sides() {
    let (server, _extension) = start().await;
    let [top, middle, leaf] = create_owner_chain(&server).await;
    server
        .patch(&leaf, MERGE, &json!({"metadata": {"finalizers": ["example.com/held"]}}))
        .await
        .is(200);
    server.delete(&format!("{top}?propagationPolicy=Foreground")).await.is(200);

    let controllers = server.run_controllers(COLLECTOR);
    server
        .wait_until(&leaf, |leaf| leaf["metadata"]["deletionTimestamp"].is_string())
        .await;
    for path in [&top, &middle] {
        assert_eq!(server.get(path).await.is(200).json()["metadata"]["finalizers"], json!(["foregroundDeletion"]));
    }

    server
        .patch(&leaf, MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    server.wait_until_gone(&top).await;
    server.get(&middle).await.is(404);
    controllers.stop().await;
}

#[tokio::test]
async fn an_owner_is_kept_until_its_dependents_in_the_server_are_orphaned() {
    let (server, extension) = start().await;
    let [top, middle, leaf] = create_owner_chain(&server).await;
    extension.inject(|request| request.contains("/widgets").then(|| (503, String::new())));

    let controllers = server.run_controllers(COLLECTOR);
    server.delete(&format!("{top}?propagationPolicy=Orphan")).await.is(200);
    extension.wait_for_requests("/namespaces/default/widgets?limit", 2).await;
    server.get(&top).await.is(200);
    extension.inject(|_| None);
    server.wait_until_gone(&top).await;
    assert!(server.get(&middle).await.is(200).json()["metadata"]["ownerReferences"][0].is_null());

    server.delete(&format!("{middle}?propagationPolicy=Orphan")).await.is(200);
    server.wait_until_gone(&middle).await;
    assert!(server.get(&leaf).await.is(200).json()["metadata"]["ownerReferences"][0].is_null());
    controllers.stop().await;
}

#[tokio::test]
async fn a_leftover_api_service_does_not_block_orphaning() {
    let server = Server::start().await;
    let spec = json!({
        "group": "gone.example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10,
        "service": {"namespace": "default", "name": "gone"}, "insecureSkipTLSVerify": true,
    });
    let leftover = json!({"metadata": {"name": "v1.gone.example.com"}, "spec": spec});
    server
        .post("/apis/apiregistration.k8s.io/v1/apiservices", &leftover)
        .await
        .is(201);
    server.post(CONFIG_MAPS, &config_map("owner")).await.is(201);

    let controllers = server.run_controllers(COLLECTOR);
    let owner = format!("{CONFIG_MAPS}/owner");
    server.delete(&format!("{owner}?propagationPolicy=Orphan")).await.is(200);
    server.wait_until_gone(&owner).await;
    controllers.stop().await;
}

#[tokio::test]
async fn a_dependent_is_kept_unless_the_server_says_that_its_owner_is_gone() {
    let (server, extension) = start().await;
    let controllers = server.run_controllers(COLLECTOR);
    let unknown_resource = r#"{"kind": "Status", "code": 404, "reason": "NotFound", "details": {}}"#;
    let responses =
        [(404, "404 page not found"), (404, unknown_resource), (403, ""), (503, ""), (200, "{}"), (200, "OK")];
    extension.inject(move |request| {
        let (code, body) = responses[request.rsplit_once("/owner-")?.1.parse::<usize>().ok()?];
        Some((code, body.to_owned()))
    });

    let create_dependent = async |name: &str, owner_name: &str| {
        let mut owner = widget(owner_name);
        owner["metadata"]["uid"] = owner_name.into();
        server.post(CONFIG_MAPS, &owned_by(&owner, config_map(name))).await.is(201);
    };
    for index in 0..responses.len() {
        create_dependent(&format!("kept-{index}"), &format!("owner-{index}")).await;
    }

    extension.wait_for_requests("/owner-", responses.len()).await;
    // This deletion takes more steps than any of the others would have left.
    create_dependent("garbage", "absent").await;
    server.wait_until_gone(&format!("{CONFIG_MAPS}/garbage")).await;
    for index in 0..responses.len() {
        server.get(&format!("{CONFIG_MAPS}/kept-{index}")).await.is(200);
    }
    controllers.stop().await;
}

#[tokio::test]
async fn a_quota_counts_the_objects() {
    let (server, extension) = start().await;
    server.post(WIDGETS, &widget("a")).await.is(201);
    create_quota(&server).await;
    let controllers = server.run_controllers("resourcequota-controller");
    wait_for_usage(&server, "1").await;

    let elsewhere = WIDGETS.replace("default", "kube-system");
    extension.backend().post(&elsewhere, &widget("other")).await.is(201);
    extension.backend().post(WIDGETS, &widget("b")).await.is(201);
    wait_for_usage(&server, "2").await;

    // A server's own admission charges the quota before it creates an object, and an unrelated sync keeps that.
    server
        .patch(&format!("{QUOTA}/status"), MERGE, &json!({"status": {"used": {COUNT: "3"}}}))
        .await
        .is(200);
    server
        .patch(QUOTA, MERGE, &json!({"spec": {"hard": {COUNT: "50"}}}))
        .await
        .is(200);
    let synced = server.wait_until(QUOTA, |quota| quota["status"]["hard"][COUNT] == "50").await;
    assert_eq!(synced["status"]["used"][COUNT], "3");

    server.delete(&format!("{WIDGETS}/a")).await.is(200);
    wait_for_usage(&server, "1").await;
    controllers.stop().await;
}

#[tokio::test]
async fn a_resource_that_exceeds_the_memory_budget_is_not_counted_until_it_has_shrunk() {
    let (server, extension) = start().await;
    create_quota(&server).await;
    let large =
        |name: String| json!({"metadata": {"namespace": "default", "name": name, "finalizers": ["x".repeat(4 << 20)]}});
    let pages = AtomicUsize::new(0);
    extension.inject(move |request| {
        let item = large(format!("old-{}", pages.fetch_add(1, Ordering::Relaxed)));
        request
            .contains("/widgets?limit")
            .then(|| (200, json!({"metadata": {"continue": "more"}, "items": [item]}).to_string()))
    });
    let controllers = server.run_controllers("resourcequota-controller");

    // 15 objects fit.
    extension.wait_for_requests("continue=more", 15).await;
    assert!(server.get(QUOTA).await.is(200).json()["status"]["used"][COUNT].is_null());

    extension.inject(move |request| {
        let list = || json!({"metadata": {"resourceVersion": "1"}, "items": [large("new".to_owned())]});
        request.contains("/widgets?limit").then(|| (200, list().to_string()))
    });
    wait_for_usage(&server, "1").await;
    controllers.stop().await;
}

#[tokio::test]
async fn a_policy_takes_its_parameter_from_the_server_and_is_not_skipped_if_that_is_busy() {
    let (server, extension) = start().await;
    let param = server.post(WIDGETS, &widget("param")).await.is(201).json();
    forbid_creates(&server, "configmaps", "Ignore", &param).await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(422);

    extension.inject(|request| request.ends_with("/param").then(|| (429, String::new())));
    server.post(CONFIG_MAPS, &config_map("a")).await.is(503);

    // A policy with `Ignore` must not block what would repair a broken server.
    extension.inject(|request| request.ends_with("/param").then(|| (500, String::new())));
    server.post(CONFIG_MAPS, &config_map("b")).await.is(201);

    extension.inject(|_| None);
    server.delete(&format!("{WIDGETS}/param")).await.is(200);
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
}
