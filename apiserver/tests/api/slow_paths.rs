//! Work is proportional to changes, also after a CRD was updated, and beside many Pods or stuck objects.

use kuorum_apiserver_state::warm_up;
use kuorum_apiserver_telemetry::monitoring;
use kuorum_schema::json;
use kuorum_test_support::wait::until_true;

use crate::custom_resources::{CRDS, create_crd, widget, widget_crd};
use crate::garbage_collection::owned;
use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map, without_service_accounts};
use crate::monitoring::{rerun_in_subprocess, sum};

const SLOW_PATH: &str = "kuorum_slow_path_objects_total";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const PODS: &str = "/api/v1/namespaces/default/pods";
const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

/// Returns the sum of a counter's series that have this label.
async fn count(server: &Server, name: &str, label: &str) -> u64 {
    let text = String::from_utf8(server.get("/metrics").await.is(200).body.to_vec()).unwrap();
    sum(&text, name, label).unwrap_or_default() as u64
}

#[tokio::test]
async fn an_update_of_a_crd_converts_each_object_once() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    for name in ["a", "b", "c"] {
        server.post(WIDGETS, &widget(name, json!({}))).await.is(201);
    }

    let spec = json!({"type": "object", "properties": {"size": {"type": "integer", "default": 7}}});
    let patch = json!({"spec": {"versions": widget_crd(spec)["spec"]["versions"]}});
    server
        .patch(&format!("{CRDS}/widgets.example.com"), MERGE, &patch)
        .await
        .is(200);
    server.wait_until(WIDGETS, |list| list["items"][2]["spec"]["size"] == 7).await;
    for path in [WIDGETS, &format!("{WIDGETS}/a"), WIDGETS] {
        server.get(path).await.is(200);
    }
    assert_eq!(count(&server, SLOW_PATH, "conversion").await, 3);
}

#[tokio::test]
async fn equal_versions_share_one_conversion_that_precedes_the_first_read() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["action"] = json!({"type": "string"});
    create_crd(&server, &crd).await;

    // In the second object, `apiVersion` is not the first member.
    let mut objects = [widget("a", json!({})), widget("b", json!({}))];
    objects[1]["action"] = "go".into();
    for object in &objects {
        server.post(WIDGETS, object).await.is(201);
    }

    let stored = server.get(WIDGETS).await.json()["items"].clone();
    tokio::spawn(warm_up::run(server.app.clone()));
    let mut versions = [crd["spec"]["versions"][0].clone(), crd["spec"]["versions"][0].clone()];
    versions[0]["storage"] = false.into();
    versions[1]["name"] = "v2".into();

    let patch = json!({"spec": {"versions": versions.to_vec()}});
    server
        .patch(&format!("{CRDS}/widgets.example.com"), MERGE, &patch)
        .await
        .is(200);
    until_true("both conversions", async || count(&server, SLOW_PATH, "conversion").await >= 2).await;

    for version in ["v2", "v1", "v2"] {
        let path = WIDGETS.replace("v1", version);
        let list = server.get(&path).await.is(200).json();
        for (index, name) in ["a", "b"].into_iter().enumerate() {
            let mut expected = stored[index].clone();
            expected["apiVersion"] = format!("example.com/{version}").into();
            assert_eq!(list["items"][index], expected);
            assert_eq!(server.get(&format!("{path}/{name}")).await.json(), expected);
        }
    }
    assert_eq!(count(&server, SLOW_PATH, "conversion").await, 2);
}

#[tokio::test]
async fn a_recount_of_a_quota_reads_only_the_pods_that_have_changed() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::with_config(without_service_accounts()).await;
    for cpu in 1..=5 {
        let containers = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu.to_string()}}}]);
        server
            .post(PODS, &json!({"metadata": {"name": format!("p{cpu}")}, "spec": {"containers": containers}}))
            .await
            .is(201);
    }

    let _controllers = server.run_controllers("resourcequota-controller");
    let quota = format!("{QUOTAS}/q");
    server
        .post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": {"hard": {"cpu": "99"}}}))
        .await
        .is(201);

    let wait_for_usage = async |name: &str, used: &str| {
        server.wait_until(&quota, |quota| quota["status"]["used"][name] == used).await;
    };
    wait_for_usage("cpu", "15").await;

    let before = count(&server, SLOW_PATH, "quota_usage").await;
    server.delete(&format!("{PODS}/p5")).await.is(200);
    wait_for_usage("cpu", "10").await;
    server
        .patch(&format!("{PODS}/p4/status"), MERGE, &json!({"status": {"phase": "Failed"}}))
        .await
        .is(200);
    wait_for_usage("cpu", "6").await;

    // The deleted Pod may have been read once more, while it was terminating.
    let read = count(&server, SLOW_PATH, "quota_usage").await - before;
    assert!(before >= 5 && (1..=2).contains(&read), "{before} {read}");

    server
        .patch(&quota, MERGE, &json!({"spec": {"hard": {"pods": "9"}}}))
        .await
        .is(200);
    wait_for_usage("pods", "3").await;
}

#[tokio::test]
async fn objects_that_wait_for_finalizers_are_not_deleted_again() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;

    let mut held = widget("held", json!({}));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    server.post(WIDGETS, &held).await.is(201);
    server.delete(&format!("{CRDS}/widgets.example.com")).await.is(200);
    server
        .wait_until(&format!("{WIDGETS}/held"), |held| held["metadata"]["deletionTimestamp"].is_string())
        .await;

    let after_two_checks = async || {
        let checks = async || count(&server, "workqueue_adds_total", r#"name="crd""#).await;
        let first = checks().await;
        until_true("two more checks of the CRD", async || checks().await >= first + 2).await;
        count(&server, "apiserver_request_total", r#"verb="DELETE"#).await
    };
    let deletes = after_two_checks().await;
    assert!(deletes >= 2, "the CRD and its objects were deleted");
    assert_eq!(after_two_checks().await, deletes);
}

#[tokio::test]
async fn a_new_crd_rechecks_only_the_dependents_of_unknown_kinds() {
    if rerun_in_subprocess() {
        return;
    }

    monitoring::start();
    let server = Server::start().await;
    let _controllers = server.run_controllers("garbagecollector");
    let owner = server.post(CONFIG_MAPS, &config_map("owner")).await.is(201).json();
    for number in 0..20 {
        server
            .post(CONFIG_MAPS, &owned(&format!("kept-{number}"), &[&owner]))
            .await
            .is(201);
    }

    let absent = |api_version: &str, kind: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "absent", "uid": kind}});
    server
        .post(CONFIG_MAPS, &owned("of-widget", &[&absent("example.com/v1", "Widget")]))
        .await
        .is(201);
    server
        .post(CONFIG_MAPS, &owned("last", &[&absent("v1", "Secret")]))
        .await
        .is(201);
    server.wait_until_gone(&format!("{CONFIG_MAPS}/last")).await;

    let checks = async || count(&server, "workqueue_adds_total", "garbage_collector").await;
    let before = checks().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    server.wait_until_gone(&format!("{CONFIG_MAPS}/of-widget")).await;

    assert!((1..=2).contains(&(checks().await - before)));
}
