//! What the pages of a list cost the store, wherever their revision is.

use kuorum_cache::{Txn, value};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use tokio::time::{Duration, Instant};

use crate::harness::{CONFIG_MAPS, Server};

const OBJECTS: usize = 100;

/// Writes a ConfigMap directly to the store, which is faster than a request.
pub async fn put(server: &Server, namespace: &str, index: usize, bytes: usize) {
    let head = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"#;
    let digit = index % 10;
    let pad = "x".repeat(bytes);
    let metadata = format!(r#""name":"c{index:03}","namespace":"{namespace}","labels":{{"digit":"{digit}"}}"#);
    let value = value::pack(format!(r#"{head}{metadata}}},"data":{{"k":"{pad}"}}}}"#).as_bytes(), head.len() as u32);
    let txn = Txn::new().put(format!("/registry/core/configmaps/{namespace}/c{index:03}"), value);
    server
        .cache
        .commit(txn, Instant::now() + Duration::from_secs(60))
        .await
        .unwrap();
}

/// Evicts all earlier events from the ring, with ten writes.
pub async fn overflow_ring(server: &Server, namespace: &str) {
    for _ in 0..10 {
        put(server, namespace, 0, 1 << 20).await;
    }
}

async fn populated() -> Server {
    let server = Server::start().await;
    for index in 0..OBJECTS {
        put(&server, "default", index, 1).await;
    }
    server
}

async fn list(server: &Server, query: &str) -> Value {
    server.get(&format!("{CONFIG_MAPS}?{query}")).await.is(200).json()
}

fn items(list: &Value) -> Vec<Value> {
    list["items"].as_array().unwrap().to_vec()
}

fn rows_read(server: &Server) -> usize {
    server.cache.memory_backend().unwrap().take_past_reads().rows
}

#[tokio::test]
async fn two_hundred_lists_in_progress_are_served_from_memory() {
    let server = populated().await;
    let mut tokens = Vec::new();
    for bytes in 0..200 {
        put(&server, "default", 1, bytes).await;
        tokens.push(
            list(&server, "limit=1").await["metadata"]["continue"]
                .as_str()
                .unwrap()
                .to_owned(),
        );
    }

    overflow_ring(&server, "other").await;
    for (bytes, token) in tokens.iter().enumerate() {
        let page = list(&server, &format!("limit=1&continue={token}")).await;
        assert_eq!(page["items"][0]["data"]["k"].as_str().unwrap().len(), bytes);
    }
    assert_eq!(rows_read(&server), 0);
}

#[tokio::test]
async fn a_page_from_the_store_reads_one_more_object_than_it_returns() {
    let server = populated().await;
    let exact = format!("resourceVersion={}&resourceVersionMatch=Exact", server.cache.revision());
    overflow_ring(&server, "other").await;
    let first = list(&server, &format!("{exact}&limit=1")).await;
    assert_eq!((items(&first).len(), rows_read(&server)), (1, 2));

    let second = list(&server, &format!("limit=10&continue={}", first["metadata"]["continue"].as_str().unwrap())).await;
    assert_eq!((items(&second).len(), rows_read(&server)), (10, 11));
    assert_eq!(second["metadata"]["remainingItemCount"], 89);
    let named = list(&server, &format!("{exact}&fieldSelector=metadata.name%3Dc050")).await;
    assert_eq!((items(&named).len(), rows_read(&server), server.cache.pinned().bytes), (1, 1, 0));
}

#[tokio::test]
async fn pages_of_a_past_revision_ignore_later_changes() {
    for is_in_store in [false, true] {
        let server = populated().await;
        server.delete(&format!("{CONFIG_MAPS}/c050")).await.is(200);
        let revision = server.cache.revision();
        let mut lists = Vec::new();
        for selector in ["", "labelSelector=digit%3D9", "labelSelector=none"] {
            lists.push((selector, items(&list(&server, selector).await)));
        }

        for index in (10..30).chain(95..OBJECTS) {
            server.delete(&format!("{CONFIG_MAPS}/c{index:03}")).await.is(200);
        }
        for index in [0, 0, 19, 50, 59, 109] {
            put(&server, "default", index, 2).await;
        }
        if is_in_store {
            overflow_ring(&server, "other").await;
        }

        for (selector, expected) in lists {
            let mut position = Some(format!("resourceVersion={revision}"));
            let mut listed = Vec::new();
            while let Some(from) = position {
                let page = list(&server, &format!("{selector}&limit=3&{from}")).await;
                position = page["metadata"]["continue"].as_str().map(|token| format!("continue={token}"));
                listed.extend(items(&page));
                assert!(position.is_none() || items(&page).len() == 3 && listed.len() < expected.len());
            }
            assert_eq!(listed, expected, "{selector}");
        }
        assert_eq!(rows_read(&server) > 0, is_in_store);
    }
}

#[tokio::test]
async fn resource_version_0_ignores_the_limit_except_for_events() {
    let server = populated().await;
    assert_eq!(items(&list(&server, "resourceVersion=0&limit=2").await).len(), OBJECTS);
    assert_eq!(items(&list(&server, "resourceVersion=00&limit=2").await).len(), 2);

    for name in ["a", "b", "c"] {
        let event = json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}});
        server.post("/api/v1/namespaces/default/events", &event).await.is(201);
    }

    for api in ["/api/v1", "/apis/events.k8s.io/v1"] {
        let page = server
            .get(&format!("{api}/events?resourceVersion=0&limit=2"))
            .await
            .is(200)
            .json();
        assert_eq!((items(&page).len(), page["metadata"]["continue"].is_string()), (2, true));
    }
}
