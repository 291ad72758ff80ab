//! Lists, pagination, tables and watches.

use http::Request;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};

use crate::harness::{CONFIG_MAPS, MERGE, Server, config_map};
use crate::pages::overflow_ring;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const PARTIAL_LIST: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().expect("a list");
    items
        .iter()
        .map(|item| item["metadata"]["name"].as_str().unwrap_or_default().to_owned())
        .collect()
}

/// A watch that is read line by line.
struct WatchStream {
    body: Body,
    text: Vec<u8>,
}

impl WatchStream {
    async fn start(server: &Server, query: &str, accept: &str) -> Self {
        let request = Request::builder()
            .uri(format!("{CONFIG_MAPS}?watch=1&{query}"))
            .header("authorization", "Bearer admin-token")
            .header("accept", accept);

        let connection = ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new());
        let response = server
            .app
            .handle(connection.into(), request.body(Payload::from(bytes::Bytes::new())).unwrap())
            .await;
        assert_eq!(response.status(), 200);
        WatchStream { body: response.into_body(), text: Vec::new() }
    }

    /// Returns the next event, or `None` when the stream has ended.
    async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.text.iter().position(|b| *b == b'\n') {
                let line: Vec<u8> = self.text.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let part = self.body.frame().await?.unwrap().into_data().ok()?;
            self.text.extend_from_slice(&part.into_bytes());
        }
    }

    /// Returns the type and object name of the next `count` events.
    async fn events(&mut self, count: usize) -> Vec<(String, String)> {
        let mut seen = Vec::new();
        for _ in 0..count {
            let event = self.next().await.expect("an event");
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            seen.push((text(&event["type"]), text(&event["object"]["metadata"]["name"])));
        }
        seen
    }
}

fn pairs(events: &[(&str, &str)]) -> Vec<(String, String)> {
    events
        .iter()
        .map(|(kind, name)| ((*kind).to_owned(), (*name).to_owned()))
        .collect()
}

#[tokio::test]
async fn pages_come_from_one_snapshot() {
    let server = Server::start().await;
    let all: Vec<String> = (0..7).map(|i| format!("c{i}")).collect();
    for name in &all {
        server.post(CONFIG_MAPS, &config_map(name)).await.is(201);
    }
    let first = server.get(&format!("{CONFIG_MAPS}?limit=3")).await.is(200).json();
    assert_eq!(first["metadata"]["remainingItemCount"], 4);

    // Later pages do not reflect concurrent changes.
    server.delete(&format!("{CONFIG_MAPS}/c4")).await.is(200);
    server.post(CONFIG_MAPS, &config_map("c33")).await.is(201);

    let mut seen = names(&first);
    let mut page = first.clone();
    while let Some(token) = page["metadata"]["continue"].as_str() {
        page = server
            .get(&format!("{CONFIG_MAPS}?limit=3&continue={token}"))
            .await
            .is(200)
            .json();
        assert_eq!(page["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
        seen.extend(names(&page));
    }
    assert_eq!(seen, all);

    // With a selector, the remaining count is unknown.
    let selected = server
        .get(&format!("{CONFIG_MAPS}?limit=2&fieldSelector=metadata.name!%3Dc0"))
        .await
        .is(200)
        .json();
    assert_eq!(names(&selected), ["c1", "c2"]);
    assert!(selected["metadata"]["remainingItemCount"].is_null() && selected["metadata"]["continue"].is_string());
}

#[tokio::test]
async fn scale_table_has_its_own_columns() {
    let server = Server::start().await;
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let controller = json!({"metadata": {"name": "r"}, "spec": {"replicas": 2, "template": template}});
    let path = "/api/v1/namespaces/default/replicationcontrollers";
    server.post(path, &controller).await.is(201);

    let scale = server
        .call_with("GET", &format!("{path}/r/scale"), &[("accept", TABLE)], None::<String>)
        .await;
    let scale = scale.is(200).json();
    let columns = scale["columnDefinitions"].as_array().expect("columns");
    let columns: Vec<&Value> = columns.iter().map(|column| &column["name"]).collect();
    assert_eq!(columns, ["Name", "Desired", "Available", "Age"]);

    let cells = scale["rows"][0]["cells"].as_array().expect("cells");
    assert_eq!(cells[..3], [json!("r"), json!(2), json!(0)]);
    server.get(&format!("{path}/r/scale?resourceVersion=x")).await.is(422);
}

#[tokio::test]
async fn list_options_are_validated_in_order() {
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);

    // query, status code, message prefix
    for (query, code, expected_text) in [
        // Parse errors come first, then invalid option combinations, then unknown fields.
        ("labelSelector=a%20b&resourceVersionMatch=Exact", 400, "unable to parse requirement: found 'b'"),
        ("fieldSelector=x%3D1&resourceVersionMatch=Exact", 422, "ListOptions.meta.k8s.io \"\" is invalid"),
        ("fieldSelector=x%3D1", 400, "\"x\" is not a known field selector"),
        ("watch=1&resourceVersion=x", 500, "resourceVersion: Invalid value: \"x\": strconv.ParseUint: parsing \"x\""),
        ("continue=x", 400, "invalid continue token"),
        ("continue=x&fieldSelector=metadata.name%3Da", 400, "invalid continue token"),
    ] {
        let response = server.get(&format!("{CONFIG_MAPS}?{query}")).await.is(code);
        assert!(response.message().starts_with(expected_text), "{query}: {}", response.message());
    }

    server
        .get("/apis/rbac.authorization.k8s.io/v1/clusterroles?fieldSelector=metadata.namespace%3D")
        .await
        .is(200);

    let cluster_scoped = server
        .get("/api/v1/nodes?fieldSelector=metadata.namespace%3D")
        .await
        .is(400)
        .message();
    assert_eq!(cluster_scoped, "field label not supported: metadata.namespace");

    let other = "/api/v1/watch/namespaces/default/configmaps/a?fieldSelector=metadata.name%3Db";
    assert_eq!(server.get(other).await.is(400).message(), "fieldSelector metadata.name doesn't match requested name");

    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        server
            .call(method, "/api/v1/watch/namespaces/default/configmaps/a", Some(&config_map("a")))
            .await
            .is(405);
    }

    let unnamed = server.get(&format!("{CONFIG_MAPS}/a%25")).await.is(400).message();
    assert_eq!(unnamed, "Name parameter invalid: \"a%\": may not contain '%'");

    let exported = server.get(&format!("{CONFIG_MAPS}/a?export=true")).await.is(400).message();
    assert_eq!(exported, "the export parameter, deprecated since v1.14, is no longer supported");
}

#[tokio::test]
async fn expired_list_returns_a_new_continue_token() {
    let server = Server::start().await;
    for i in 0..4 {
        server.post(CONFIG_MAPS, &config_map(&format!("c{i}"))).await.is(201);
    }
    let first = server.get(&format!("{CONFIG_MAPS}?limit=2")).await.is(200).json();
    let token = first["metadata"]["continue"].as_str().unwrap();

    // Compaction expires the token, although the first page's snapshot is still in memory.
    server
        .patch(&format!("{CONFIG_MAPS}/c3"), MERGE, &json!({"data": {"n": "1"}}))
        .await
        .is(200);
    server.cache.memory_backend().unwrap().compact(u64::MAX);

    let expired = server
        .get(&format!("{CONFIG_MAPS}?limit=2&continue={token}"))
        .await
        .is(410)
        .json();
    assert_eq!(expired["reason"], "Expired");

    let token = expired["metadata"]["continue"].as_str().expect("a new continue token");
    let rest = server
        .get(&format!("{CONFIG_MAPS}?limit=9&continue={token}"))
        .await
        .is(200)
        .json();
    assert_eq!(names(&rest), ["c2", "c3"]);

    let version = first["metadata"]["resourceVersion"].as_str().unwrap();
    let exact = format!("{CONFIG_MAPS}?resourceVersion={version}&resourceVersionMatch=Exact");
    assert!(server.get(&exact).await.is(410).message().contains("too old"));
}

#[tokio::test]
async fn long_list_is_consistent_across_formats() {
    let server = Server::start().await;
    let count = 300;
    for i in 0..count {
        let mut object = config_map(&format!("c{i:03}"));
        // Large objects are sent without copying, and small ones are copied.
        object["data"]["k"] = json!("x".repeat(if i % 3 == 0 { 10 } else { 1500 }));
        server.post(CONFIG_MAPS, &object).await.is(201);
    }

    let list = server.get(CONFIG_MAPS).await.is(200);
    assert!(list.body.ends_with(b"}\n"));

    let list = list.json();
    assert_eq!((&list["kind"], names(&list).len()), (&json!("ConfigMapList"), count));
    assert!(list["items"][0]["kind"].is_null());
    let one = server.get(&format!("{CONFIG_MAPS}/c001")).await.is(200).json();
    assert_eq!((&list["items"][1]["data"], &list["items"][1]["metadata"]), (&one["data"], &one["metadata"]));

    let as_json = async |accept: &str| {
        server
            .call_with("GET", CONFIG_MAPS, &[("accept", accept)], None::<String>)
            .await
            .is(200)
            .json()
    };
    let table = as_json(TABLE).await;
    assert_eq!(table["rows"].as_array().unwrap().len(), count);
    assert_eq!(table["rows"][1]["cells"][0], "c001");
    assert_eq!(table["rows"][1]["object"]["metadata"], one["metadata"]);

    let partial = as_json(PARTIAL_LIST).await;
    assert_eq!(names(&partial), names(&list));
    let yaml = server
        .call_with("GET", CONFIG_MAPS, &[("accept", "application/yaml")], None::<String>)
        .await
        .is(200);
    assert!(yaml.body.starts_with(b"apiVersion: v1\nitems:\n"));
}

#[tokio::test]
async fn selector_turns_updates_into_added_and_deleted_events() {
    let server = Server::start().await;
    let mut object = config_map("a");
    object["metadata"]["labels"] = json!({"on": "1"});

    let created = server.post(CONFIG_MAPS, &object).await.is(201).json();
    let version = created["metadata"]["resourceVersion"].as_str().unwrap();
    let mut on = WatchStream::start(&server, &format!("resourceVersion={version}&labelSelector=on%3D1"), "*/*").await;
    let mut off = WatchStream::start(&server, "labelSelector=on%3D0", "*/*").await;
    let path = format!("{CONFIG_MAPS}/a");
    for label in ["0", "0", "1"] {
        let change = json!({"metadata": {"labels": {"on": label}}, "data": {"n": created["metadata"]["uid"]}});
        server.patch(&path, MERGE, &change).await.is(200);
    }

    let last = server.patch(&path, MERGE, &json!({"data": {"n": "x"}})).await.is(200).json();
    server.delete(&path).await.is(200);
    let seen = on.events(3).await;
    assert_eq!(seen, pairs(&[("DELETED", "a"), ("ADDED", "a"), ("MODIFIED", "a")]));

    let deleted = on.next().await.unwrap();
    assert_eq!(deleted["type"], "DELETED");
    let revision = |object: &Value| object["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(revision(&deleted["object"]) > revision(&last));
    assert_eq!(off.events(2).await, pairs(&[("ADDED", "a"), ("DELETED", "a")]));
}

#[tokio::test]
async fn initial_events_end_with_a_bookmark() {
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut plain = WatchStream::start(&server, query, "*/*").await;
    let mut table = WatchStream::start(&server, query, TABLE).await;
    assert_eq!(plain.events(1).await, pairs(&[("ADDED", "a")]));

    let bookmark = plain.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    assert_eq!(bookmark["object"]["kind"], "ConfigMap");
    assert_eq!(bookmark["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");

    // Only the first event of a Table watch has column definitions.
    let first = table.next().await.unwrap();
    let second = table.next().await.unwrap();
    assert!(first["object"]["columnDefinitions"].is_array());
    assert_eq!((&second["type"], &second["object"]["columnDefinitions"]), (&json!("BOOKMARK"), &Value::Null));
    server.post(CONFIG_MAPS, &config_map("b")).await.is(201);
    assert_eq!(plain.events(1).await, pairs(&[("ADDED", "b")]));
}

#[tokio::test]
async fn expired_resource_version_is_an_error_event() {
    let server = Server::start().await;
    let created = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    let version = created["metadata"]["resourceVersion"].as_str().unwrap();

    // Write more events than the watch ring holds, then compact the history.
    for i in 0..17_000 {
        let txn = kuorum_cache::Txn::new().put("/registry/core/configmaps/default/a", packed(i));
        let soon = tokio::time::Instant::now() + std::time::Duration::from_secs(30);
        server.cache.commit(txn, soon).await.unwrap();
    }

    server.cache.memory_backend().unwrap().compact(u64::MAX);
    let mut watch = WatchStream::start(&server, &format!("resourceVersion={version}"), "*/*").await;
    let error = watch.next().await.unwrap();
    assert_eq!((&error["type"], &error["object"]["code"]), (&json!("ERROR"), &json!(410)));
    assert_eq!(error["object"]["reason"], "Expired");
    assert_eq!(watch.next().await, None);
}

#[tokio::test]
async fn a_watch_that_pauses_gets_every_change() {
    for query in ["resourceVersion=0", "sendInitialEvents=true&resourceVersionMatch=NotOlderThan"] {
        let server = Server::start().await;
        server.post(CONFIG_MAPS, &config_map("c000")).await.is(201);
        let mut watch = WatchStream::start(&server, query, TABLE).await;
        overflow_ring(&server, "default").await;
        assert_eq!(watch.next().await.unwrap()["type"], "ADDED");
        assert_eq!(watch.events(10).await, pairs(&[("MODIFIED", ""); 10]));
        assert!(server.cache.memory_backend().unwrap().take_past_reads().rows > 0);
    }
}

#[tokio::test]
async fn a_watch_that_cannot_start_gets_429() {
    let server = Server::start().await;
    server.cache.memory_backend().unwrap().set_reads_unavailable(true);
    for query in ["", "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=1000000"] {
        server.get(&format!("{CONFIG_MAPS}?watch=1&{query}")).await.is(429);
    }
}

#[tokio::test]
async fn a_watch_from_resource_version_00_begins_with_the_current_state() {
    let server = Server::start().await;
    for name in ["deleted", "kept"] {
        server.post(CONFIG_MAPS, &config_map(name)).await.is(201);
    }
    server.delete(&format!("{CONFIG_MAPS}/deleted")).await.is(200);
    let mut watch = WatchStream::start(&server, "resourceVersion=00", "*/*").await;
    assert_eq!(watch.events(1).await, pairs(&[("ADDED", "kept")]));
}

fn packed(i: usize) -> bytes::Bytes {
    let json = format!(
        r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"name":"a","namespace":"default"}},"data":{{"n":"{i}"}}}}"#
    );
    let offset = json.find(r#""name""#).unwrap();
    kuorum_cache::value::pack(json.as_bytes(), offset as u32)
}

#[tokio::test]
async fn a_drain_sends_a_last_bookmark() {
    let server = Server::start().await;
    let mut watch = WatchStream::start(&server, "resourceVersion=0&allowWatchBookmarks=true", "*/*").await;
    server.app.drain.cancel();
    let mut last = None;
    while let Some(event) = watch.next().await {
        last = Some(event);
    }
    assert_eq!(last.unwrap()["type"], "BOOKMARK");
}

#[tokio::test]
async fn a_drain_ends_watches_cleanly() {
    let server = Server::start().await;
    let mut watch = WatchStream::start(&server, "resourceVersion=0", "*/*").await;
    server.app.drain.cancel();
    while let Some(event) = watch.next().await {
        assert_eq!(event["type"], "ADDED");
    }
}

#[tokio::test]
async fn a_streamed_table_without_objects_marks_the_end_of_its_list() {
    let server = Server::start().await;
    server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
    let mut watch = WatchStream::start(&server, "allowWatchBookmarks=true&includeObject=None", TABLE).await;
    assert!(watch.next().await.unwrap()["object"]["rows"][0]["object"].is_null());
    let bookmark = watch.next().await.unwrap();
    assert_eq!(bookmark["object"]["rows"][0]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
}

#[tokio::test]
async fn a_continue_token_combines_with_any_field_selector() {
    let server = Server::start().await;
    for name in ["a", "b"] {
        server.post(CONFIG_MAPS, &config_map(name)).await.is(201);
    }

    let first = server.get(&format!("{CONFIG_MAPS}?limit=1")).await.is(200).json();
    let rest = format!("{CONFIG_MAPS}?continue={}", first["metadata"]["continue"].as_str().unwrap());
    for (selector, expected) in [("metadata.name=a", ""), ("metadata.name=b", "b"), ("!=", "b")] {
        let page = server.get(&format!("{rest}&fieldSelector={selector}")).await.is(200).json();
        assert_eq!(names(&page).concat(), expected);
    }

    assert!(
        server
            .get(&format!("{rest}&resourceVersion=x"))
            .await
            .is(400)
            .message()
            .ends_with("when using continue")
    );
}
