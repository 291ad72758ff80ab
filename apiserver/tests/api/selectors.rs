//! A field selector selects what it says, by every way of reading, also if its values are empty or contradict each
//! other.

use futures_util::future::join_all;
use kuorum_apiserver_http::request::query::escape;
use kuorum_schema::{Value, json};

use crate::harness::{Server, config_map};
use crate::pages::overflow_ring;

/// The name of each namespace begins with that of another, as the keys of their objects do.
const NAMESPACES: [&str; 3] = ["a", "a-b", "a0"];
const NAMES: [&str; 2] = ["a", "b"];
/// Leaves out the objects that a server creates by itself. A list without it takes another path.
const LABELED: &str = "labelSelector=test";

#[derive(Clone, Copy)]
struct Term {
    field: &'static str,
    is_equal: bool,
    value: &'static str,
}

/// Returns each pair of terms on the namespace and the name. A term that is paired with itself acts alone.
fn selectors() -> Vec<[Term; 2]> {
    let mut terms = Vec::new();
    for field in ["namespace", "name"] {
        terms.extend(["", "a", "a-b", "a/b"].map(|value| Term { field, is_equal: true, value }));
        terms.extend(["", "a"].map(|value| Term { field, is_equal: false, value }));
    }
    let pairs = (0..terms.len()).flat_map(|first| (first..terms.len()).map(move |second| [first, second]));
    pairs.map(|pair| pair.map(|index| terms[index])).collect()
}

fn query(selector: [Term; 2]) -> String {
    let text = |term: Term| format!("metadata.{}{}{}", term.field, if term.is_equal { "=" } else { "!=" }, term.value);
    format!("fieldSelector={}", escape(&selector.map(text).join(","), b""))
}

/// Returns the UIDs of the objects that `selector` selects.
fn selected(objects: &[Value], selector: [Term; 2]) -> Vec<Value> {
    let holds = |object: &Value, term: &Term| {
        (object["metadata"][term.field].as_str().unwrap_or_default() == term.value) == term.is_equal
    };
    let matching = objects.iter().filter(|object| selector.iter().all(|term| holds(object, term)));
    matching.map(uid).collect()
}

fn uid(object: &Value) -> Value {
    object["metadata"]["uid"].clone()
}

async fn populated() -> Server {
    let server = Server::start().await;
    for namespace in NAMESPACES {
        let metadata = json!({"name": namespace, "labels": {"test": ""}});
        server.post("/api/v1/namespaces", &json!({"metadata": metadata})).await.is(201);
        for name in NAMES {
            let secret = json!({"metadata": {"name": name, "labels": {"test": ""}}});
            server
                .post(&format!("/api/v1/namespaces/{namespace}/secrets"), &secret)
                .await
                .is(201);
        }
    }
    for name in NAMES {
        let class = json!({"metadata": {"name": name, "labels": {"test": ""}}, "handler": "runc"});
        server.post("/apis/node.k8s.io/v1/runtimeclasses", &class).await.is(201);
    }
    server
}

/// Follows the continue tokens.
async fn list(server: &Server, path: &str) -> Vec<Value> {
    let mut page = server.get(path).await.is(200).json();
    let mut objects = page["items"].as_array().unwrap().to_vec();
    while let Some(token) = page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()) {
        page = server.get(&format!("{path}&continue={token}")).await.is(200).json();
        objects.extend(page["items"].as_array().unwrap().iter().cloned());
    }
    objects
}

async fn check_reads(server: &Server, collection: &str, exact: &str) {
    let all = list(server, &format!("{collection}?")).await;
    assert!(!all.is_empty());

    let mut watches = Vec::new();
    for selector in selectors() {
        let path = format!("{collection}?{}", query(selector));
        let expected = selected(&all, selector);
        for options in ["", "limit=1", "resourceVersion=0", exact, LABELED] {
            let path = format!("{path}&{options}");
            assert_eq!(Vec::from_iter(list(server, &path).await.iter().map(uid)), expected, "{path}");
        }

        let initial_events = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&timeoutSeconds=60";
        let watch = server.watch(&format!("{path}&{initial_events}")).await;
        watches.push(async { (watch.await, expected, path) });
    }

    for (watch, expected, path) in join_all(watches).await {
        let body = String::from_utf8(watch.is(200).body).unwrap();
        let events = body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let added = events
            .filter(|event| event["type"] == "ADDED")
            .map(|event| uid(&event["object"]));
        assert_eq!(Vec::from_iter(added), expected, "the initial events of {path}");
    }
}

#[tokio::test(start_paused = true)]
async fn lists_and_initial_events_select_the_same_from_memory_and_from_the_store() {
    for collection in ["/api/v1/secrets", "/api/v1/namespaces/a/secrets", "/apis/node.k8s.io/v1/runtimeclasses"] {
        let server = populated().await;
        let exact = format!("resourceVersion={}&resourceVersionMatch=Exact", server.cache.revision());
        check_reads(&server, collection, &exact).await;
        server.cache.evict_all().await;
        check_reads(&server, collection, &exact).await;
    }
}

#[tokio::test]
async fn a_past_revision_has_nothing_in_the_empty_namespace() {
    let server = Server::start().await;
    server
        .post("/api/v1/namespaces/default/configmaps", &config_map("a"))
        .await
        .is(201);
    let exact = format!("resourceVersion={}&resourceVersionMatch=Exact", server.cache.revision());
    overflow_ring(&server, "other").await;

    for (namespace, expected) in [("", 0), ("default", 1)] {
        let path = format!("/api/v1/configmaps?fieldSelector=metadata.namespace%3D{namespace}&{exact}");
        assert_eq!(list(&server, &path).await.len(), expected, "{path}");
    }
}

#[tokio::test]
async fn a_deletecollection_deletes_only_what_its_selector_says() {
    let server = populated().await;
    for collection in ["/api/v1/namespaces/a/secrets", "/apis/node.k8s.io/v1/runtimeclasses"] {
        let all = list(&server, &format!("{collection}?")).await;
        for selector in selectors() {
            let path = format!("{collection}?{}&dryRun=All", query(selector));
            let deleted = server.delete(&path).await.is(200).json();
            let deleted = deleted["items"].as_array().into_iter().flatten().map(uid);
            assert_eq!(Vec::from_iter(deleted), selected(&all, selector), "{path}");
        }
    }
}
