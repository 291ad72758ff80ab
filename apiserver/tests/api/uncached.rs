//! Resources that are served from the store, because of `--watch-cache-sizes` or for lack of memory.

use kuorum_cache::MemoryShares;
use kuorum_schema::{Value, json};

use crate::custom_resources::{CRDS, create_crd, widget, widget_crd};
use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map, without_service_accounts};

/// Together, they take three pages.
const OBJECTS: usize = 12;
const OBJECT_BYTES: usize = 900_000;
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

pub async fn without_caches() -> Server {
    let mut config = without_service_accounts();
    config.memory.watch_cache_sizes = ["configmaps#0", "secrets#0", "widgets.example.com#0"].map(str::to_owned).into();
    let server = Server::with_config(config).await;
    assert!(server.app.resource_named("", "v1", "configmaps").unwrap().1.is_uncached());
    server
}

fn all_names() -> Vec<String> {
    (0..OBJECTS).map(|number| format!("c{number:02}")).collect()
}

async fn create_large_objects(server: &Server) {
    for (number, name) in all_names().into_iter().enumerate() {
        let metadata = json!({"name": name, "labels": {"last": (number == OBJECTS - 1).to_string()}});
        server.post(CONFIG_MAPS, &json!({"metadata": metadata, "data": {"k": "x".repeat(OBJECT_BYTES)}})).await.is(201);
    }
}

fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().unwrap().iter();
    items.map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

/// Returns the type and the name of each event.
fn events(watch: &TestResponse) -> Vec<String> {
    let events = serde_json::Deserializer::from_slice(&watch.body).into_iter::<Value>().map(Result::unwrap);
    let describe = |event: Value| {
        [&event["type"], &event["object"]["metadata"]["name"]].map(|text| text.as_str().unwrap_or_default()).join(" ")
    };
    events.map(describe).collect()
}

#[tokio::test]
async fn pages_are_short_and_consistent() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    let mut page = server.get(&format!("{CONFIG_MAPS}?limit=500&resourceVersion=0")).await.is(200).json();
    let mut found = names(&page);
    assert!(found.len() < OBJECTS && page["metadata"]["remainingItemCount"].is_null());
    server.delete(&format!("{CONFIG_MAPS}/c11")).await.is(200);
    while let Some(token) = page["metadata"]["continue"].as_str() {
        page = server.get(&format!("{CONFIG_MAPS}?limit=500&continue={token}")).await.is(200).json();
        found.extend(names(&page));
    }
    assert_eq!(found, all_names());
}

#[tokio::test]
async fn a_list_without_a_limit_is_complete_in_every_format() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    let list = async |query: &str, accept: &str| {
        server.call_with("GET", &format!("{CONFIG_MAPS}?{query}"), &[("accept", accept)], None::<String>).await.is(200)
    };
    let metadata = "as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    for accept in ["*/*", &format!("{PROTOBUF}, */*"), &format!("{PROTOBUF};{metadata},application/json;{metadata}")] {
        let list = list("", accept).await.json();
        assert_eq!((names(&list), &list["metadata"]["continue"]), (all_names(), &Value::Null), "{accept}");
    }
    let table = list("", "application/json;as=Table;g=meta.k8s.io;v=v1").await.json();
    assert_eq!(table["rows"].as_array().unwrap().len(), OBJECTS);
    let protobuf = list("", PROTOBUF).await;
    assert!(protobuf.headers["content-type"] == PROTOBUF && protobuf.body.len() > OBJECTS * OBJECT_BYTES);
    assert_eq!(names(&list("labelSelector=last=true", "*/*").await.json()), ["c11"]);
}

#[tokio::test]
async fn deletecollection_deletes_all_pages_and_responds_with_them() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    let deleted = server.delete(&format!("{CONFIG_MAPS}?labelSelector=last=false")).await.is(200).json();
    assert_eq!(names(&deleted), all_names()[..OBJECTS - 1]);
    assert_eq!(names(&server.get(CONFIG_MAPS).await.json()), ["c11"]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_gets_initial_and_later_events() {
    let server = without_caches().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let all = server.watch(&format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1&{query}")).await;
    let selected = server.watch(&format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1&labelSelector=x")).await;
    server.post(CONFIG_MAPS, &config_map("b")).await.is(201);
    for label in [json!("y"), Value::Null] {
        server.patch(&format!("{CONFIG_MAPS}/a"), MERGE, &json!({"metadata": {"labels": {"x": label}}})).await.is(200);
    }
    server.delete(&format!("{CONFIG_MAPS}/b")).await.is(200);
    let (all, selected) = tokio::join!(all, selected);
    assert_eq!(events(&all)[..6], ["ADDED a", "BOOKMARK ", "ADDED b", "MODIFIED a", "MODIFIED a", "DELETED b"]);
    assert_eq!(events(&selected), ["ADDED a", "DELETED a"]);
}

#[tokio::test(start_paused = true)]
async fn the_largest_resource_leaves_the_cache_without_a_gap_in_its_watches() {
    let server = Server::start().await;
    server.store.set_memory(MemoryShares::of(16 << 20));
    let watch = server.watch(&format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1")).await;
    create_large_objects(&server).await;
    assert!(server.store.memory_usage().objects < 1 << 20);
    assert_eq!(events(&watch.await), all_names().iter().map(|name| format!("ADDED {name}")).collect::<Vec<_>>());
    server.get(&format!("{CONFIG_MAPS}/c00")).await.is(200);
    assert_eq!(server.get("/ui/state").await.json()["uncached"], json!(["configmaps"]));
}

#[tokio::test]
async fn a_resource_that_must_be_cached_stops_growing_and_can_be_deleted() {
    const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";
    let server = Server::start().await;
    server.store.set_memory(MemoryShares::of(8 << 20));
    let create = async |name: &str| {
        let container = json!({"name": "c", "image": "i", "args": ["x".repeat(400_000)]});
        server
            .post(TEMPLATES, &json!({"metadata": {"name": name}, "template": {"spec": {"containers": [container]}}}))
            .await
    };
    let mut count = 0;
    while create(&format!("t{count}")).await.code == 201 {
        count += 1;
        assert!(count < 20);
    }
    create("more").await.is(507);
    server
        .post("/apis/coordination.k8s.io/v1/namespaces/default/leases", &json!({"metadata": {"name": "a"}}))
        .await
        .is(201);
    server.delete(TEMPLATES).await.is(200);
    create("more").await.is(201);
}

#[tokio::test]
async fn all_resources_share_the_budget_for_history() {
    let (server, shares) = (Server::start().await, MemoryShares::of(64 << 20));
    server.store.set_memory(shares);
    for path in [CONFIG_MAPS, "/api/v1/namespaces/default/secrets", "/api/v1/namespaces/default/serviceaccounts"] {
        server.post(path, &json!({"metadata": {"name": "a"}})).await.is(201);
        for round in 0..10 {
            let patch = json!({"metadata": {"annotations": {"a": round.to_string().repeat(200_000)}}});
            server.patch(&format!("{path}/a"), MERGE, &patch).await.is(200);
            assert!((1..=shares.history()).contains(&server.store.memory_usage().history));
        }
    }
}

#[tokio::test]
async fn controllers_count_and_delete_what_is_not_cached() {
    const NAMESPACE: &str = "/api/v1/namespaces/team";
    let server = without_caches().await;
    let controllers = server.run_controllers("*");
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    server.post("/api/v1/namespaces", &json!({"metadata": {"name": "team"}})).await.is(201);
    for namespace in ["team", "default", "kube-public"] {
        let path = format!("/apis/example.com/v1/namespaces/{namespace}/widgets");
        server.post(&path, &widget("w", json!({}))).await.is(201);
    }
    server.post(&format!("{NAMESPACE}/secrets"), &json!({"metadata": {"name": "s"}})).await.is(201);
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "5"}}});
    server.post(&format!("{NAMESPACE}/resourcequotas"), &quota).await.is(201);
    server
        .wait_until(&format!("{NAMESPACE}/resourcequotas/q"), |quota| quota["status"]["used"]["secrets"] == "1")
        .await;

    server.delete(NAMESPACE).await.is(200);
    server.wait_until_gone(NAMESPACE).await;
    server.get(&format!("{NAMESPACE}/secrets/s")).await.is(404);
    assert_eq!(names(&server.get("/apis/example.com/v1/widgets").await.json()).len(), 2);

    server.delete(&format!("{CRDS}/widgets.example.com")).await.is(200);
    server.wait_until_gone(&format!("{CRDS}/widgets.example.com")).await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    assert!(names(&server.get("/apis/example.com/v1/widgets").await.is(200).json()).is_empty());
    controllers.stop().await;
}
