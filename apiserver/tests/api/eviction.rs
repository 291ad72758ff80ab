//! Resources that are served from the store, because of `--watch-cache-sizes` or for lack of memory.

use kuorum_cache::{Governor, MemoryShares};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::until_true;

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
    assert!(server.app.resource_named("", "v1", "configmaps").unwrap().1.is_evicted());
    server
}

fn all_names() -> Vec<String> {
    (0..OBJECTS).map(|number| format!("c{number:02}")).collect()
}

async fn create_large_objects(server: &Server) {
    for (number, name) in all_names().into_iter().enumerate() {
        let metadata = json!({"name": name, "labels": {"last": (number == OBJECTS - 1).to_string()}});
        server
            .post(CONFIG_MAPS, &json!({"metadata": metadata, "data": {"k": "x".repeat(OBJECT_BYTES)}}))
            .await
            .is(201);
    }
}

fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().unwrap().iter();
    items
        .map(|item| item["metadata"]["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Returns the type and the name of each event.
fn events(watch: &TestResponse) -> Vec<String> {
    let events = serde_json::Deserializer::from_slice(&watch.body)
        .into_iter::<Value>()
        .map(Result::unwrap);
    let describe = |event: Value| {
        [&event["type"], &event["object"]["metadata"]["name"]]
            .map(|text| text.as_str().unwrap_or_default())
            .join(" ")
    };
    events.map(describe).collect()
}

#[tokio::test]
async fn pages_are_short_and_consistent() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    let mut page = server
        .get(&format!("{CONFIG_MAPS}?limit=500&resourceVersion=0"))
        .await
        .is(200)
        .json();
    let mut found = names(&page);
    assert!(found.len() < OBJECTS && page["metadata"]["remainingItemCount"] == json!(OBJECTS - found.len()));

    server.delete(&format!("{CONFIG_MAPS}/c11")).await.is(200);
    while let Some(token) = page["metadata"]["continue"].as_str() {
        page = server
            .get(&format!("{CONFIG_MAPS}?limit=500&continue={token}"))
            .await
            .is(200)
            .json();
        found.extend(names(&page));
    }
    assert_eq!(found, all_names());
}

#[tokio::test]
async fn a_list_without_a_limit_is_complete_in_every_format() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    let list = async |query: &str, accept: &str| {
        server
            .call_with("GET", &format!("{CONFIG_MAPS}?{query}"), &[("accept", accept)], None::<String>)
            .await
            .is(200)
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
    let deleted = server
        .delete(&format!("{CONFIG_MAPS}?labelSelector=last=false"))
        .await
        .is(200)
        .json();
    assert_eq!(names(&deleted), all_names()[..OBJECTS - 1]);
    assert_eq!(names(&server.get(CONFIG_MAPS).await.json()), ["c11"]);
}

#[tokio::test]
async fn deletecollection_goes_on_after_a_compaction_unless_its_revision_is_exact() {
    for is_exact in [false, true] {
        let server = without_caches().await;
        create_large_objects(&server).await;
        let version = if is_exact {
            server.cache.revision().to_string()
        } else {
            String::new()
        };
        let path = format!("{CONFIG_MAPS}?resourceVersion={version}");

        let backend = server.cache.memory_backend().unwrap();
        backend.hold_transactions_after(1);
        let compaction = async {
            until_true("the second deletion", async || backend.has_held_transactions()).await;
            backend.compact(u64::MAX);
            backend.admit_transactions();
            backend.release_transactions();
        };
        // Without options in the body, the query's version would also be a precondition for each object.
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions"});
        let (response, ()) = tokio::join!(server.call("DELETE", &path, Some(&options)), compaction);

        let left = names(&server.get(CONFIG_MAPS).await.json());
        if is_exact {
            assert_eq!(response.is(410).json()["reason"], "Expired");
            assert_eq!(left.last(), all_names().last());
        } else {
            assert_eq!(response.is(200).json()["status"], "Success");
            assert_eq!(left, [""; 0]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_gets_initial_and_later_events() {
    let server = without_caches().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let all = server.watch(&format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1&{query}")).await;
    let selected = server
        .watch(&format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1&labelSelector=x"))
        .await;

    server.post(CONFIG_MAPS, &config_map("b")).await.is(201);
    for label in [json!("y"), Value::Null] {
        server
            .patch(&format!("{CONFIG_MAPS}/a"), MERGE, &json!({"metadata": {"labels": {"x": label}}}))
            .await
            .is(200);
    }

    server.delete(&format!("{CONFIG_MAPS}/b")).await.is(200);
    let (all, selected) = tokio::join!(all, selected);
    assert_eq!(events(&all)[..6], ["ADDED a", "BOOKMARK ", "ADDED b", "MODIFIED a", "MODIFIED a", "DELETED b"]);
    assert_eq!(events(&selected), ["ADDED a", "DELETED a"]);
}

#[tokio::test(start_paused = true)]
async fn the_largest_resource_leaves_the_cache_without_a_gap_in_its_watches() {
    let server = Server::start().await;
    let watch = server.watch(&format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1")).await;
    create_large_objects(&server).await;
    server.cache.set_memory(MemoryShares::of(16 << 20));
    Governor::new(&server.cache, server.app.clone()).settle().await;
    assert!(server.cache.memory_usage().objects < 1 << 20);
    assert_eq!(events(&watch.await), all_names().iter().map(|name| format!("ADDED {name}")).collect::<Vec<_>>());

    server.get(&format!("{CONFIG_MAPS}/c00")).await.is(200);
    assert_eq!(server.get("/ui/state").await.json()["uncached"], json!(["configmaps"]));
}

#[tokio::test]
async fn all_resources_share_the_budget_for_history() {
    let server = Server::start().await;
    let shares = MemoryShares::of(64 << 20);
    server.cache.set_memory(shares);
    for path in [CONFIG_MAPS, "/api/v1/namespaces/default/secrets", "/api/v1/namespaces/default/serviceaccounts"] {
        server.post(path, &json!({"metadata": {"name": "a"}})).await.is(201);
        for round in 0..10 {
            let patch = json!({"metadata": {"annotations": {"a": round.to_string().repeat(200_000)}}});
            server.patch(&format!("{path}/a"), MERGE, &patch).await.is(200);
            assert!((1..=shares.recent_events()).contains(&server.cache.memory_usage().recent_events));
        }
    }
}

#[tokio::test]
async fn controllers_count_and_delete_what_is_not_cached() {
    const NAMESPACE: &str = "/api/v1/namespaces/team";
    let server = without_caches().await;
    let controllers = server.run_controllers("*");
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    server
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "team"}}))
        .await
        .is(201);

    for namespace in ["team", "default", "kube-public"] {
        let path = format!("/apis/example.com/v1/namespaces/{namespace}/widgets");
        server.post(&path, &widget("w", json!({}))).await.is(201);
    }

    server
        .post(&format!("{NAMESPACE}/secrets"), &json!({"metadata": {"name": "s"}}))
        .await
        .is(201);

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

#[tokio::test]
async fn a_list_that_cannot_be_streamed_and_does_not_fit_is_refused() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    let past = server.cache.revision();
    server.delete(&format!("{CONFIG_MAPS}/c00")).await.is(200);
    server.cache.evict_all().await;
    server.app.set_memory(MemoryShares::of(64 << 20));

    // The size of the first is known in advance, and that of the second only while it is read.
    for query in [String::new(), format!("resourceVersion={past}&resourceVersionMatch=Exact")] {
        for accept in [PROTOBUF, "application/yaml"] {
            let list = async |limit| {
                let path = format!("{CONFIG_MAPS}?limit={limit}&{query}");
                server.call_with("GET", &path, &[("accept", accept)], None::<String>).await
            };
            list(0).await.is(429);
            list(2).await.is(200);
        }
    }
    assert_eq!(server.app.overload.bodies.lists.held(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_list_waits_for_its_memory_before_it_begins() {
    let server = without_caches().await;
    create_large_objects(&server).await;
    server.app.set_memory(MemoryShares::of(64 << 20));

    let unread = server.watch(CONFIG_MAPS).await;
    server.get(CONFIG_MAPS).await.is(429);

    let (waiting, first) = tokio::join!(server.get(CONFIG_MAPS), unread);
    for list in [first, waiting] {
        assert_eq!(names(&list.is(200).json()), all_names());
    }
}

#[tokio::test(start_paused = true)]
async fn a_get_keeps_its_memory_reserved_until_it_is_read() {
    let server = without_caches().await;
    create_large_objects(&server).await;

    let unread = server.watch(&format!("{CONFIG_MAPS}/c00")).await;
    assert!(server.app.overload.bodies.lists.held() > OBJECT_BYTES);

    unread.await.is(200);
    assert_eq!(server.app.overload.bodies.lists.held(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_by_node_gets_the_events_of_an_evicted_custom_resource() {
    const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
    let server = without_caches().await;
    let mut crd = widget_crd(json!({"type": "object", "properties": {"nodeName": {"type": "string"}}}));
    crd["spec"]["versions"][0]["selectableFields"] = json!([{"jsonPath": ".spec.nodeName"}]);
    create_crd(&server, &crd).await;

    let watch = server
        .watch(&format!("{WIDGETS}?watch=1&timeoutSeconds=1&fieldSelector=spec.nodeName=a"))
        .await;
    server.post(WIDGETS, &widget("w", json!({"nodeName": "a"}))).await.is(201);
    server
        .patch(&format!("{WIDGETS}/w"), MERGE, &json!({"spec": {"nodeName": "b"}}))
        .await
        .is(200);
    assert_eq!(events(&watch.await), ["ADDED w", "DELETED w"]);
}

#[tokio::test(start_paused = true)]
async fn controllers_read_no_bodies_that_a_change_does_not_concern() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

    let server = without_caches().await;
    let controllers = server.run_controllers("garbagecollector,serviceaccount-token");
    let owner = server
        .post(ACCOUNTS, &json!({"metadata": {"name": "owner"}}))
        .await
        .is(201)
        .json();
    for name in all_names() {
        server.post(SECRETS, &json!({"metadata": {"name": name}})).await.is(201);
    }

    server
        .post(CONFIG_MAPS, &crate::garbage_collection::owned("dependent", &[&owner]))
        .await
        .is(201);

    server
        .delete(&format!("{ACCOUNTS}/owner?propagationPolicy=Foreground"))
        .await
        .is(200);
    server.wait_until_gone(&format!("{ACCOUNTS}/owner")).await;
    let reads = server.cache.memory_backend().unwrap().take_past_reads();
    assert!(reads.rows < OBJECTS, "{reads:?}");
    controllers.stop().await;
}

#[tokio::test]
async fn only_an_administrator_can_evict_the_caches() {
    const EVICT: &str = "/debug/cache/evict";
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let evicted = async || server.get("/ui/state").await.json()["uncached"].clone();

    server
        .call_with("POST", EVICT, &[("authorization", "Bearer alice-token")], None::<String>)
        .await
        .is(403);
    server.get(EVICT).await.is(405);
    assert_eq!(evicted().await, json!([]));

    server.call("POST", EVICT, None).await.is(200);
    assert_eq!(evicted().await, json!(["configmaps"]));
}
