//! CRDs: every front-end serves them as soon as they are established, and deleting one deletes its objects.

mod concurrent_changes;
mod edge_cases;
mod kept_status;
mod released_schemas;
mod type_meta;

use kuorum_apiserver_controllers::bootstrap;
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_some;

use crate::harness::{MERGE, Server, without_service_accounts};

pub const APPLY: &str = "application/apply-patch+yaml";
pub const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";

/// Returns a CRD for widgets whose `spec` has this schema.
pub fn widget_crd(spec: Value) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"], "categories": ["all"]},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}},
                "subresources": {"status": {}},
            }],
        },
    })
}

pub fn widget(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec})
}

/// Polls until `predicate` holds for the response.
async fn poll_until(server: &Server, path: &str, predicate: impl Fn(u16, &Value) -> bool) -> Value {
    until_some(path, async || {
        let response = server.get(path).await;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        predicate(response.code, &body).then_some(body)
    })
    .await
}

/// Creates a CRD and waits until it is established.
pub async fn create_crd(server: &Server, manifest: &Value) -> Value {
    let name = manifest["metadata"]["name"].as_str().unwrap();
    server.post(CRDS, manifest).await.is(201);
    poll_until(server, &format!("{CRDS}/{name}"), |_, crd| {
        crd["status"]["conditions"].as_array().is_some_and(|all| {
            all.iter()
                .any(|condition| condition["type"] == "Established" && condition["status"] == "True")
        })
    })
    .await
}

#[tokio::test]
async fn crd_is_served_until_it_is_deleted() {
    let server = Server::start().await;
    server.get(WIDGETS).await.is(404);
    let spec = json!({"type": "object", "properties": {"size": {"type": "integer", "default": 3, "maximum": 9}}});
    let crd = create_crd(&server, &widget_crd(spec)).await;
    assert_eq!(crd["status"]["acceptedNames"]["listKind"], "WidgetList");

    // Defaulting, pruning and validation.
    let created = server.post(WIDGETS, &widget("a", json!({"other": 1}))).await.is(201).json();
    assert_eq!(created["spec"], json!({"size": 3}));

    let rejected = server.post(WIDGETS, &widget("b", json!({"size": 10}))).await.is(422);
    assert!(
        rejected
            .message()
            .contains("spec.size in body should be less than or equal to 9")
    );

    // The generation changes with the spec, not with the status.
    let status = json!({"status": {"ready": true}, "spec": {"size": 5}});
    let path = format!("{WIDGETS}/a");
    let patched = server.patch(&format!("{path}/status"), MERGE, &status).await.is(200).json();
    assert_eq!((&patched["metadata"]["generation"], &patched["spec"]["size"]), (&json!(1), &json!(3)));

    let patched = server.patch(&path, MERGE, &json!({"spec": {"size": 5}})).await.is(200).json();
    assert_eq!(patched["metadata"]["generation"], 2);
    server.put(&path, &widget("a", json!({}))).await.is(422);

    let list = server.get("/apis/example.com/v1").await.is(200).json();
    assert_eq!(list["resources"][0]["shortNames"], json!(["wd"]));
    let openapi = server.get("/openapi/v3/apis/example.com/v1").await.is(200).json();
    assert!(openapi["components"]["schemas"]["com.example.v1.Widget"].is_object());

    let name = format!("{CRDS}/widgets.example.com");
    let marked = server.delete(&name).await.is(200).json();
    assert_eq!(marked["metadata"]["finalizers"], json!(["customresourcecleanup.apiextensions.k8s.io"]));

    poll_until(&server, &name, |code, _| code == 404).await;
    server.get(&path).await.is(404);
    // The CRD's objects were deleted with it.
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    assert_eq!(server.get(WIDGETS).await.is(200).json()["items"], json!([]));
}

#[tokio::test]
async fn every_front_end_serves_an_established_crd() {
    let cache = Cache::memory();
    let first = Server::on_store(without_service_accounts(), cache.clone());
    bootstrap::run(first.app.clone(), 6443).await;
    let second = Server::on_store(without_service_accounts(), cache.clone());
    create_crd(&first, &widget_crd(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}))).await;

    // The other front-end serves the CRD immediately.
    second.post(WIDGETS, &widget("a", json!({"any": "thing"}))).await.is(201);
    assert_eq!(first.get(&format!("{WIDGETS}/a")).await.is(200).json()["spec"]["any"], "thing");

    // So does a front-end that starts later.
    let third = Server::on_store(without_service_accounts(), cache);
    assert_eq!(third.get(&format!("{WIDGETS}/a")).await.is(200).json()["spec"]["any"], "thing");
    second.delete(&format!("{CRDS}/widgets.example.com")).await.is(200);
    poll_until(&first, WIDGETS, |code, _| code == 404).await;
}

/// Replaces the versions of the widgets CRD through one front-end.
async fn update_crd_versions(server: &Server, versions: Value) {
    let patch = json!({"spec": {"versions": versions}});
    server
        .patch(&format!("{CRDS}/widgets.example.com"), MERGE, &patch)
        .await
        .is(200);
}

/// Returns the `versions` of a CRD whose `spec` has this schema.
fn versions(spec: Value) -> Value {
    widget_crd(spec)["spec"]["versions"].clone()
}

#[tokio::test]
async fn crd_update_takes_effect_on_every_front_end_immediately() {
    let cache = Cache::memory();
    let first = Server::on_store(without_service_accounts(), cache.clone());
    bootstrap::run(first.app.clone(), 6443).await;
    let second = Server::on_store(without_service_accounts(), cache);
    create_crd(&first, &widget_crd(json!({"type": "object"}))).await;

    let mut properties = json!({});
    for round in 0..20 {
        let field = format!("f{round}");
        let name = format!("w{round}");
        properties[&field] = json!({"type": "integer", "default": round});
        update_crd_versions(&first, versions(json!({"type": "object", "properties": properties}))).await;
        let created = second.post(WIDGETS, &widget(&name, json!({field: 7}))).await.is(201).json();
        assert_eq!(created["spec"][&field], 7, "the newest field is kept");

        let older = first.get(&format!("{WIDGETS}/w0")).await.is(200).json();
        assert_eq!(older["spec"][&field], if round == 0 { 7 } else { round });

        // The OpenAPI documents are updated too.
        let schema = |document: &Value, root: &str| document.pointer(root).unwrap()["com.example.v1.Widget"].clone();
        let v3 = second.get("/openapi/v3/apis/example.com/v1").await.is(200).json();
        assert!(schema(&v3, "/components/schemas")["properties"]["spec"]["properties"][&field].is_object());

        if round % 10 == 0 {
            let v2 = first.get("/openapi/v2").await.is(200).json();
            assert!(schema(&v2, "/definitions")["properties"]["spec"]["properties"][&field].is_object());
        }
    }

    // Fields that were removed from the schema are pruned on every front-end.
    update_crd_versions(&second, versions(json!({"type": "object"}))).await;
    assert_eq!(first.get(&format!("{WIDGETS}/w0")).await.is(200).json()["spec"], json!({}));
    assert_eq!(first.get(WIDGETS).await.is(200).json()["items"][0]["spec"], json!({}));
}

#[tokio::test]
async fn discovery_lists_every_established_crd() {
    let cache = Cache::memory();
    let first = Server::on_store(without_service_accounts(), cache.clone());
    bootstrap::run(first.app.clone(), 6443).await;

    let second = Server::on_store(without_service_accounts(), cache);
    for round in 0..30 {
        let plural = format!("things{round}");
        let group = format!("g{}.example.com", round % 3);
        let mut crd = widget_crd(json!({"type": "object"}));
        crd["metadata"]["name"] = format!("{plural}.{group}").into();
        crd["spec"]["group"] = group.as_str().into();
        crd["spec"]["names"] = json!({"plural": plural, "kind": format!("Thing{round}")});
        create_crd(&first, &crd).await;

        let list = second.get(&format!("/apis/{group}/v1")).await.is(200).json();
        let names: Vec<&str> = list["resources"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|r| r["name"].as_str())
            .collect();
        assert!(names.contains(&plural.as_str()), "{names:?}");

        let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
        let all = second.call_with("GET", "/apis", &accept, None::<String>).await.is(200).json();
        let entry = all["items"]
            .as_array()
            .unwrap()
            .iter()
            .find(|item| item["metadata"]["name"] == group.as_str())
            .unwrap();
        let resources = entry["versions"][0]["resources"].as_array().unwrap();
        assert!(resources.iter().any(|resource| resource["resource"] == plural.as_str()));
        assert!(second.get("/apis").await.is(200).json()["groups"].to_string().contains(&group));
    }
}

#[tokio::test]
async fn watch_ends_when_the_crd_schema_changes() {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let watch = server.watch(&format!("{WIDGETS}?watch=1&resourceVersion=0")).await;
    let (watched, ()) = tokio::join!(watch, async {
        // A change that does not affect the schema keeps the watch open.
        let label = json!({"metadata": {"labels": {"a": "b"}}});
        server
            .patch(&format!("{CRDS}/widgets.example.com"), MERGE, &label)
            .await
            .is(200);
        server.post(WIDGETS, &widget("a", json!({"new": 1}))).await.is(201);
        update_crd_versions(&server, versions(json!({"type": "object", "properties": {"new": {"type": "integer"}}})))
            .await;
    });
    let events = String::from_utf8(watched.is(200).body).unwrap();
    assert!(events.lines().count() <= 1 && !events.contains("ERROR"), "{events}");
}

#[tokio::test]
async fn reads_use_the_current_schema() {
    let server = Server::start().await;
    let old = json!({"type": "object", "properties": {"a": {"type": "string"}, "gone": {"type": "string"}}});
    create_crd(&server, &widget_crd(old)).await;
    server.post(WIDGETS, &widget("a", json!({"a": "x", "gone": "y"}))).await.is(201);

    let new =
        json!({"type": "object", "properties": {"a": {"type": "string"}, "new": {"type": "integer", "default": 7}}});
    update_crd_versions(&server, versions(new)).await;
    let current = json!({"a": "x", "new": 7});
    assert_eq!(server.get(&format!("{WIDGETS}/a")).await.is(200).json()["spec"], current);
    assert_eq!(server.get(WIDGETS).await.is(200).json()["items"][0]["spec"], current);
}

#[tokio::test]
async fn defaults_apply_after_a_storage_version_change() {
    let server = Server::start().await;
    let version = |name: &str, storage: bool, properties: Value| {
        let mut version = versions(json!({"type": "object", "properties": properties}))[0].clone();
        version["name"] = name.into();
        version["storage"] = storage.into();
        version
    };

    let old = json!({"a": {"type": "string"}});
    let mut crd = widget_crd(json!({}));
    crd["spec"]["versions"] = json!([version("v1", true, old.clone()), version("v2", false, old)]);
    create_crd(&server, &crd).await;
    server.post(WIDGETS, &widget("a", json!({"a": "x"}))).await.is(201);

    let new = json!({"a": {"type": "string"}, "size": {"type": "integer", "default": 3}});
    update_crd_versions(&server, json!([version("v1", false, new.clone()), version("v2", true, new)])).await;
    for version in ["v1", "v2"] {
        let path = WIDGETS.replace("v1", version);
        let object = server.get(&format!("{path}/a")).await.is(200).json();
        assert_eq!((&object["spec"], &object["metadata"]["generation"]), (&json!({"a": "x", "size": 3}), &json!(1)));
        assert_eq!(server.get(&path).await.is(200).json()["items"][0]["spec"]["size"], 3);
        let label = json!({"metadata": {"labels": {"by": version}}});
        let labelled = server.patch(&format!("{path}/a"), MERGE, &label).await.is(200).json();
        assert_eq!(labelled["metadata"]["generation"], 1, "nothing but a label changed");
    }
}

#[tokio::test]
async fn status_is_defaulted_before_its_first_write() {
    let server = Server::start().await;
    let waiting = json!({"conditions": [{"type": "Accepted", "status": "Unknown"}]});
    let text = json!({"type": "string"});
    let condition = json!({"type": "object", "properties": {"type": text, "status": text}});
    let mut crd = widget_crd(json!({"type": "object", "properties": {"a": text}}));
    let version = &mut crd["spec"]["versions"][0];
    version["schema"]["openAPIV3Schema"]["properties"]["status"] = json!({"type": "object", "default": waiting,
        "properties": {"conditions": {"type": "array", "items": condition}}});
    version["additionalPrinterColumns"] =
        json!([{"name": "Accepted", "type": "string", "jsonPath": ".status.conditions[?(@.type=='Accepted')].status"}]);
    create_crd(&server, &crd).await;

    let mut sent = widget("a", json!({"a": "1"}));
    sent["status"] = json!({"conditions": []});
    assert_eq!(server.post(WIDGETS, &sent).await.is(201).json()["status"], waiting);

    let path = format!("{WIDGETS}/a");
    assert_eq!(server.get(&path).await.is(200).json()["status"], waiting);
    assert_eq!(server.get(WIDGETS).await.is(200).json()["items"][0]["status"], waiting);
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = server.call_with("GET", WIDGETS, &table, None::<String>).await.is(200).json();
    assert_eq!(table["rows"][0]["cells"], json!(["a", "Unknown"]));

    let applied = server
        .patch(&format!("{WIDGETS}/b?fieldManager=m"), APPLY, &widget("b", json!({})))
        .await
        .is(201)
        .json();
    assert_eq!(applied["status"], waiting);

    let changed = server.patch(&path, MERGE, &json!({"spec": {"a": "2"}})).await.is(200).json();
    assert_eq!(changed["status"], waiting);

    // The first manager to write the status owns the fields that it wrote.
    let ready = json!({"conditions": [{"type": "Accepted", "status": "True"}]});
    let status = json!({"status": ready});
    let written = server
        .patch(&format!("{path}/status?fieldManager=controller"), MERGE, &status)
        .await
        .is(200)
        .json();
    assert_eq!(written["status"], ready);

    let owners = written["metadata"]["managedFields"].as_array().unwrap();
    let owner = owners.iter().find(|owner| owner["manager"] == "controller").unwrap();
    assert_eq!(
        (&owner["subresource"], &owner["fieldsV1"]),
        (&json!("status"), &json!({"f:status": {"f:conditions": {}}}))
    );
    assert_eq!(server.patch(&path, MERGE, &json!({"spec": {"a": "3"}})).await.is(200).json()["status"], ready);
}

#[tokio::test]
async fn applied_nulls_are_rejected_and_numbers_are_normalized() {
    let server = Server::start().await;
    let text = json!({"type": "string"});
    let spec = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {
        "name": text, "count": {"type": "integer"}, "flag": {"type": "boolean"}, "list": {"type": "array", "items": text},
        "in": {"type": "object", "properties": {"deep": text}}, "map": {"type": "object", "additionalProperties": text},
        "maybe": {"type": "string", "nullable": true}, "filled": {"type": "string", "default": "x"}}});
    create_crd(&server, &widget_crd(spec)).await;

    let apply = async |spec: Value| {
        server
            .patch(&format!("{WIDGETS}/a?fieldManager=m&force=true"), APPLY, &widget("a", spec))
            .await
    };

    for (spec, field, kind) in [
        (json!({"name": null}), "spec.name", "string"),
        (json!({"count": null}), "spec.count", "integer"),
        (json!({"flag": null}), "spec.flag", "boolean"),
        (json!({"list": null}), "spec.list", "array"),
        (json!({"in": null}), "spec.in", "object"),
        (json!({"in": {"deep": null}}), "spec.in.deep", "string"),
        (json!({"map": {"a": null}}), "spec.map.a", "string"),
    ] {
        let rejected = apply(spec).await.is(422).message();
        let want = format!("{field}: Invalid value: \"null\": {field} in body must be of type {kind}: \"null\"");
        assert!(rejected.contains(&want), "{rejected}");
    }

    let created = apply(json!({"maybe": null, "filled": null})).await.is(201).json();
    assert_eq!(created["spec"], json!({"maybe": null, "filled": "x"}));

    // Outside server-side apply, nulls are pruned.
    server.post(WIDGETS, &widget("b", json!({"name": null}))).await.is(201);
    let sent = r#"{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"n"},
        "spec":{"a":18446744073709551615,"b":-0.0,"c":1.0,"count":9007199254740993}}"#;
    let created = server.call_with("POST", WIDGETS, &[], Some(sent)).await.is(201);
    let rendered = String::from_utf8(created.body).unwrap();
    assert!(
        rendered.contains(r#""spec":{"a":18446744073709552000,"b":0,"c":1,"count":9007199254740993,"filled":"x"}"#),
        "{rendered}"
    );
}

#[tokio::test]
async fn creates_are_rejected_while_the_crd_terminates() {
    let server = Server::start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let mut held = widget("held", json!({}));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    server.post(WIDGETS, &held).await.is(201);
    server.delete(&format!("{CRDS}/widgets.example.com")).await.is(200);

    let expected =
        r#"widgets.example.com "new" is forbidden: create not allowed while custom resource definition is terminating"#;
    let new = widget("new", json!({}));
    assert_eq!(server.post(WIDGETS, &new).await.is(403).message(), expected);
    assert_eq!(
        server
            .patch(&format!("{WIDGETS}/new?fieldManager=m"), APPLY, &new)
            .await
            .is(403)
            .message(),
        expected
    );

    let path = format!("{WIDGETS}/held");
    poll_until(&server, &path, |_, held| held["metadata"]["deletionTimestamp"].is_string()).await;
    server
        .patch(&path, MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    poll_until(&server, "/apis/example.com", |code, _| code == 404).await;
    server.get(&path).await.is(404);
}

#[tokio::test]
async fn object_that_outlived_its_crd_is_pruned_and_defaulted_by_a_write() {
    let server = Server::start().await;
    let crd = format!("{CRDS}/widgets.example.com");
    let path = format!("{WIDGETS}/held");
    create_crd(&server, &widget_crd(json!({"type": "object", "properties": {"old": {"type": "integer"}}}))).await;

    let mut held = widget("held", json!({"old": 1}));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    server.post(WIDGETS, &held).await.is(201);
    server.delete(&crd).await.is(200);
    poll_until(&server, &path, |_, held| held["metadata"]["deletionTimestamp"].is_string()).await;
    server
        .patch(&crd, MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    poll_until(&server, "/apis/example.com", |code, _| code == 404).await;

    let spec = json!({"type": "object", "properties": {"size": {"type": "integer", "default": 3}}});
    create_crd(&server, &widget_crd(spec)).await;
    let patched = server
        .patch(&path, MERGE, &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .is(200)
        .json();
    assert_eq!(patched["spec"], json!({"size": 3}));
}

#[tokio::test]
async fn group_versions_have_api_services() {
    let server = Server::start().await;
    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    let apps = server.get(&format!("{services}/v1.apps")).await.is(200).json();
    assert_eq!(apps["status"]["conditions"][0]["reason"], "Local");

    tokio::spawn(kuorum_apiserver_controllers::api_services::run(server.app.clone()));
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let api_service = format!("{services}/v1.example.com");
    let service = poll_until(&server, &api_service, |code, _| code == 200).await;
    assert_eq!(service["spec"]["groupPriorityMinimum"], 1000);

    server.delete(&format!("{CRDS}/widgets.example.com")).await.is(200);
    poll_until(&server, &api_service, |code, _| code == 404).await;

    // An APIService whose extension API server does not exist.
    tokio::spawn(kuorum_apiserver_controllers::extension_servers::run(server.app.clone()));
    let remote = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.metrics.example.com"},
        "spec": {"group": "metrics.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "insecureSkipTLSVerify": true, "service": {"namespace": "kube-system", "name": "metrics"}},
    });
    server.post(services, &remote).await.is(201);

    let path = format!("{services}/v1.metrics.example.com");
    let service = poll_until(&server, &path, |_, service| service["status"]["conditions"].is_array()).await;
    assert_eq!(service["status"]["conditions"][0]["reason"], "ServiceNotFound");
    server.get("/apis/metrics.example.com/v1/nodes").await.is(503);
}
