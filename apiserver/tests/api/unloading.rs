//! A front-end that is closed, because a resource does not fit into its memory.

use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Namespaces, Resource};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::{Duration, sleep};

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::custom_resources::{create_crd, widget, widget_crd};
use crate::garbage_collection::with_owners;
use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map, without_service_accounts};

pub const CORE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

pub fn deployment(name: &str) -> Value {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod("")["spec"]});
    json!({"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}})
}

pub fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}})
}

fn resource(server: &Server, name: &str) -> Resource {
    server.cache.resource(&format!("/registry/{name}/")).unwrap()
}

async fn load_again(server: &Server, resource: &Resource) {
    server.cache.memory_backend().unwrap().reload(resource);
    server.cache.wait_for_residence(|| !server.cache.is_closed()).await;
}

async fn as_alice(server: &Server, path: &str) -> TestResponse {
    let token = [("authorization", "Bearer alice-token")];
    server.call_with("GET", path, &token, None::<String>).await
}

#[track_caller]
fn assert_sent_away(response: TestResponse) {
    let response = response.is(429);
    assert!(response.headers.contains_key("retry-after") && response.headers["connection"] == "close");
    assert!(response.message().contains("this front-end is closed"));
}

pub fn annotation(bytes: usize) -> Value {
    json!({"metadata": {"annotations": {"a": "x".repeat(bytes)}}})
}

/// Creates objects that depend on others for their survival, and guards that each refuse one of [`forbidden_writes`].
pub async fn populate(server: &Server) {
    let create = async |path: &str, object: Value| server.post(path, &object).await.is(201).json();
    create_crd(server, &widget_crd(json!({"type": "object"}))).await;

    create("/api/v1/nodes", json!({"metadata": {"name": "n"}})).await;
    let custom = create(WIDGETS, widget("w", json!({}))).await;
    let owner = create(CONFIG_MAPS, with_owners(config_map("owner"), &[&custom])).await;
    create(PODS, with_owners(pod("owned"), &[&owner])).await;
    create(&format!("{CORE}/services"), json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 1}]}})).await;

    let rules = json!([{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]);
    create(&format!("{RBAC}/clusterroles"), json!({"metadata": {"name": "r"}, "rules": rules})).await;
    let binding = json!({
        "metadata": {"name": "r"}, "subjects": [{"kind": "User", "name": "alice"}],
        "roleRef": {"kind": "ClusterRole", "name": "r"},
    });
    create(&format!("{RBAC}/clusterrolebindings"), binding).await;

    let limits = json!([{"type": "Container", "max": {"cpu": "1"}}]);
    create(&format!("{CORE}/limitranges"), json!({"metadata": {"name": "l"}, "spec": {"limits": limits}})).await;
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "0"}}});
    create(&format!("{CORE}/resourcequotas"), quota).await;
    let level = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    server.patch(CORE, MERGE, &level).await.is(200);

    forbid_creates(server, "podtemplates", "Ignore", &owner).await;
    forbid_creates(server, "serviceaccounts", "Ignore", &custom).await;
}

/// Creates a policy that denies each create of `resource`, provided that it finds its parameter `param`.
pub async fn forbid_creates(server: &Server, resource: &str, failure_policy: &str, param: &Value) {
    let policy = json!({"metadata": {"name": resource}, "spec": {
        "failurePolicy": failure_policy, "paramKind": {"apiVersion": param["apiVersion"], "kind": param["kind"]},
        "matchConstraints": {"resourceRules": [rule("CREATE", resource)]},
        "validations": [{"expression": "params.metadata.name == ''"}],
    }});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)
        .await
        .is(201);

    let binding = json!({"metadata": {"name": resource}, "spec": {
        "policyName": resource, "validationActions": ["Deny"],
        "paramRef": {"name": param["metadata"]["name"], "namespace": "default", "parameterNotFoundAction": "Allow"},
    }});
    server
        .post(&format!("{ADMISSION}/validatingadmissionpolicybindings"), &binding)
        .await
        .is(201);
}

pub fn forbidden_writes() -> [(&'static str, Value); 5] {
    let mut large = pod("large");
    large["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "2"}});
    let mut on_host = pod("on-host");
    on_host["spec"]["hostNetwork"] = true.into();

    [
        ("pods", large),
        ("pods", on_host),
        ("secrets", json!({"metadata": {"name": "s"}})),
        ("serviceaccounts", json!({"metadata": {"name": "a"}})),
        ("podtemplates", json!({"metadata": {"name": "t"}, "template": {"spec": pod("")["spec"]}})),
    ]
}

#[tokio::test(start_paused = true)]
async fn whichever_resource_is_unloaded_nothing_is_deleted_admitted_or_denied_because_of_it() {
    let config = Config {
        authorization_mode: vec!["Node".into(), "RBAC".into()],
        ..without_service_accounts()
    };
    let server = Server::with_config(config).await;
    let controllers = server.run_controllers("*");
    tokio::spawn(kuorum_apiserver_controllers::address_repair::run(server.app.clone()));
    tokio::spawn(kuorum_apiserver_controllers::api_services::run(server.app.clone()));
    tokio::spawn(kuorum_apiserver::diagnosis::run(server.app.clone()));
    populate(&server).await;
    sleep(Duration::from_secs(120)).await;

    let revision = server.cache.revision();
    let kinds: Vec<_> = server.app.kinds.load().registry.stored().cloned().collect();
    for kind in kinds {
        let name = kind.qualified_resource();
        let resource = server.app.resource(&kind).unwrap();
        resource.unload();
        if !resource.is_unloaded() {
            assert_eq!(name, "events");
            continue;
        }
        sleep(Duration::from_secs(120)).await;

        server.get("/readyz").await.is(500);
        server.get("/ui/state").await.is(200);
        as_alice(&server, "/livez").await.is(200);
        assert_sent_away(server.post(&format!("{CONFIG_MAPS}?dryRun=All"), &config_map("a")).await);
        assert_sent_away(as_alice(&server, "/api/v1/nodes/n").await);

        let custom = server.get(&format!("{WIDGETS}/w")).await.code;
        let discovery = server.get("/apis/example.com/v1").await.code;
        for code in [custom, discovery] {
            assert!([200, 429].contains(&code), "without {name}: {custom} and {discovery}");
        }

        // The revision shows below that the advice deletes nothing if it is followed as it is printed.
        let problems = server.get("/debug/clients").await.is(200).json()["problems"].to_string();
        match problems.split_once("`kubectl delete --raw ") {
            Some((_, command)) => drop(server.delete(command.split_once('`').unwrap().0).await),
            None => assert!(problems.contains("Deleting some frees no memory"), "without {name}: {problems}"),
        }
        let holds_others = ["namespaces", "customresourcedefinitions"].contains(&kind.descriptor.plural);
        assert_eq!(problems.contains("kubectl delete"), !holds_others, "{problems}");

        let collection = kind.collection_path("");
        server.get(&format!("{collection}?limit=1")).await.is(200);

        load_again(&server, &resource).await;
        sleep(Duration::from_secs(120)).await;
        server.get("/readyz").await.is(200);
        as_alice(&server, "/api/v1/nodes/n").await.is(200);
        for (plural, object) in forbidden_writes() {
            let code = server.post(&format!("{CORE}/{plural}?dryRun=All"), &object).await.code;
            assert!([403, 422].contains(&code), "after the return of {name}, {object} gets {code}");
        }
        assert_eq!(server.cache.revision(), revision, "a controller has written because of {name}");
    }
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_administrator_deletes_the_objects_of_any_unloaded_resource() {
    let server = Server::start().await;
    populate(&server).await;

    for (name, collection) in [
        ("core/pods", format!("{PODS}?gracePeriodSeconds=0")),
        ("core/configmaps", CONFIG_MAPS.to_owned()),
        ("networking.k8s.io/ipaddresses", format!("{CORE}/services")),
        ("core/limitranges", format!("{CORE}/limitranges")),
        ("core/resourcequotas", format!("{CORE}/resourcequotas")),
        ("core/nodes", "/api/v1/nodes".to_owned()),
        ("example.com/widgets", WIDGETS.to_owned()),
        ("rbac.authorization.k8s.io/clusterrolebindings", format!("{RBAC}/clusterrolebindings")),
        (
            "admissionregistration.k8s.io/validatingadmissionpolicies",
            format!("{ADMISSION}/validatingadmissionpolicies"),
        ),
    ] {
        let resource = resource(&server, name);
        resource.unload();
        server.delete(&collection).await.is(200);
        load_again(&server, &resource).await;
        let namespaces = if resource.spec().namespaced {
            Namespaces::Only("default")
        } else {
            Namespaces::All
        };
        assert_eq!(resource.count(namespaces).await, Ok(0), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_front_end_lets_an_administrator_read_and_repair_but_hold_no_lease() {
    const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
    let server = Server::start().await;
    let path = format!("{PODS}/a");
    server.post(PODS, &pod("a")).await.is(201);
    server.patch(&path, MERGE, &annotation(100)).await.is(200);
    server.post(LEASES, &json!({"metadata": {"name": "l"}})).await.is(201);
    server.post(DEPLOYMENTS, &deployment("d")).await.is(201);
    let watch = server.watch(&format!("{PODS}?watch=1")).await;

    resource(&server, "core/pods").unload();
    assert_eq!(watch.await.json()["type"], "ADDED");
    for path in [PODS, "/api/v1/pods?labelSelector=!k", "/api/v1/pods?fieldSelector=spec.nodeName=n"] {
        assert_eq!(server.get(path).await.is(200).json()["items"][0]["metadata"]["name"], "a");
    }
    assert_sent_away(server.get("/api/v1/pods?watch=1").await);
    assert_sent_away(server.post(PODS, &pod("b")).await);
    assert_sent_away(server.patch(&format!("{path}/status"), MERGE, &json!({})).await);
    assert_sent_away(server.patch(&format!("{LEASES}/l"), MERGE, &json!({})).await);

    server.patch(&path, MERGE, &annotation(5000)).await.is(507);
    server.patch(&path, MERGE, &annotation(99)).await.is(200);
    let stop = json!({"spec": {"replicas": 0}});
    server
        .patch(&format!("{DEPLOYMENTS}/d/scale?fieldManager=kubectl"), MERGE, &stop)
        .await
        .is(200);
    server.delete(&format!("{LEASES}/l")).await.is(200);

    let metrics = String::from_utf8(server.get("/metrics").await.body).unwrap();
    let series = r#"kuorum_unloaded_resource{resource="pods",path="/api/v1/namespaces/NAMESPACE/pods"} 1"#;
    assert!(metrics.contains(series));
}

#[tokio::test(start_paused = true)]
async fn a_write_fails_if_a_resource_is_unloaded_while_its_guards_decide() {
    let server = Server::start().await;
    let (sender, body) = tokio::sync::oneshot::channel();
    let body = futures_util::stream::once(async { body.await.map(bytes::Bytes::from) });
    let request = http::Request::post(CONFIG_MAPS).header("authorization", "Bearer admin-token");
    let create = server.send(
        request
            .body(kuorum_apiserver_http::body::Payload(axum::body::Body::from_stream(body)))
            .unwrap(),
    );

    let unload = async {
        sleep(Duration::from_secs(1)).await;
        let limit_ranges = resource(&server, "core/limitranges");
        limit_ranges.unload();
        load_again(&server, &limit_ranges).await;
        sender.send(config_map("a").to_string()).unwrap();
    };
    tokio::join!(create, unload).0.is(429);
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
}

#[tokio::test(start_paused = true)]
async fn a_repair_is_not_admitted_without_what_its_guards_need() {
    let server = Server::start().await;
    populate(&server).await;
    let policy = json!({"spec": {"matchConstraints": {"resourceRules": [rule("DELETE", "services")]}}});
    let policies = format!("{ADMISSION}/validatingadmissionpolicies");
    server
        .patch(&format!("{policies}/serviceaccounts"), MERGE, &policy)
        .await
        .is(200);

    for name in [
        "apiextensions.k8s.io/customresourcedefinitions",
        "admissionregistration.k8s.io/validatingadmissionpolicies",
        "admissionregistration.k8s.io/validatingadmissionpolicybindings",
    ] {
        let needed = resource(&server, name);
        needed.unload();
        sleep(Duration::from_secs(1)).await;
        server.delete(&format!("{CORE}/services/s")).await.is(429);
        load_again(&server, &needed).await;
        server.delete(&format!("{CORE}/services/s")).await.is(422);
    }
}

#[tokio::test(start_paused = true)]
async fn a_webhook_whose_service_is_unloaded_is_not_ignored() {
    let server = Server::start().await;
    let webhook = json!({
        "name": "a.example.com", "failurePolicy": "Ignore", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "rules": [rule("DELETE", "configmaps")], "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
    });
    let configuration = json!({"metadata": {"name": "a"}, "webhooks": [webhook]});
    server
        .post(&format!("{ADMISSION}/validatingwebhookconfigurations"), &configuration)
        .await
        .is(201);

    for (name, prefix) in [("a", "core/services"), ("b", "discovery.k8s.io/endpointslices")] {
        let unloaded = resource(&server, prefix);
        server.post(CONFIG_MAPS, &config_map(name)).await.is(201);
        unloaded.unload();
        server.delete(&format!("{CONFIG_MAPS}/{name}")).await.is(429);
        load_again(&server, &unloaded).await;
        server.delete(&format!("{CONFIG_MAPS}/{name}")).await.is(200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_leader_releases_its_lease() {
    let server = Server::with_config(Config { leader_elect: true, ..without_service_accounts() }).await;
    let controllers = server.run_controllers("*");
    let holder = async || {
        sleep(Duration::from_secs(30)).await;
        let lease = Client::new(server.app.clone())
            .get(&format!("{LEASES}/kuorum-controllers"))
            .await;
        lease.unwrap()["spec"]["holderIdentity"].clone()
    };
    assert_eq!(holder().await, "test");

    let pods = resource(&server, "core/pods");
    pods.unload();
    assert_eq!(holder().await, "");

    load_again(&server, &pods).await;
    assert_eq!(holder().await, "test");
    controllers.stop().await;
}

#[tokio::test]
async fn a_repacking_drops_cached_protobuf() {
    let server = Server::start().await;
    let mut large = pod("a");
    large["metadata"]["annotations"] = annotation(10_000)["metadata"]["annotations"].clone();
    server.post(PODS, &large).await.is(201);

    let pods = resource(&server, "core/pods");
    let accept = [("accept", "application/vnd.kubernetes.protobuf")];
    let before = server.call_with("GET", PODS, &accept, None::<String>).await.is(200);
    assert!(pods.view().unwrap().get("default", "a").unwrap().has_cached_message());

    pods.repack().await;
    assert!(!pods.view().unwrap().get("default", "a").unwrap().has_cached_message());
    assert_eq!(server.call_with("GET", PODS, &accept, None::<String>).await.body, before.body);
}
