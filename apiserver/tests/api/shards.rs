//! Lists, watches and deletions with a `shardSelector`.

use std::collections::BTreeSet;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::selector::shard::hash;
use kuorum_schema::{Value, catalog, json, protobuf};

use crate::custom_resources::{create_crd, widget, widget_crd};
use crate::harness::{Server, TestResponse, emulating};

const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const HALF: u128 = 1 << 63;

async fn start() -> Server {
    let feature_gates = vec!["ShardedListAndWatch=true".to_owned()];
    Server::with_config(Config { feature_gates, ..emulating(Release::new(37)) }).await
}

fn range(field: &str, start: u128, end: u128) -> String {
    format!("shardRange(object.metadata.{field}, '0x{start:016x}', '0x{end:016x}')")
}

fn sharded(path: &str, selector: &str) -> String {
    format!("{path}?shardSelector={}", escape_segment(selector))
}

/// Creates 30 objects, of which every other one has the label `even`. Returns the names in the lower half of the UIDs'
/// hashes.
async fn fill(server: &Server, path: &str) -> BTreeSet<String> {
    let mut lower = BTreeSet::new();
    for number in 0..30 {
        let name = format!("o{number}");
        let template = json!({"template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}});
        let mut object = if path == WIDGETS { widget(&name, json!({})) } else { template };
        object["metadata"] = json!({"name": name.as_str(), "labels": {"even": (number % 2 == 0).to_string()}});
        let created = server.post(path, &object).await.is(201).json();
        if u128::from(hash(created["metadata"]["uid"].as_str().unwrap())) < HALF {
            lower.insert(name);
        }
    }
    lower
}

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap().to_owned()
}

fn names(list: &Value) -> BTreeSet<String> {
    list["items"].as_array().unwrap().iter().map(name).collect()
}

/// Returns the names in the events of one type.
fn events(response: &TestResponse, kind: &str) -> BTreeSet<String> {
    let events = serde_json::Deserializer::from_slice(&response.body).into_iter::<Value>();
    let of_kind = events.map(Result::unwrap).filter(|event| event["type"] == kind);
    of_kind.map(|event| name(&event["object"])).collect()
}

#[tokio::test]
async fn a_shard_is_listed_in_pages_watched_and_deleted() {
    let server = start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let selector = range("uid", 0, HALF);
    for path in [TEMPLATES, WIDGETS] {
        let shard = sharded(path, &selector);
        let before = server.get(path).await.is(200).json()["metadata"]["resourceVersion"].clone();
        let lower = fill(&server, path).await;

        let mut paged = BTreeSet::new();
        let mut token = Some(String::new());
        while let Some(next) = token {
            let page = server.get(&format!("{shard}&limit=4&continue={next}")).await.is(200).json();
            assert_eq!(page["metadata"]["shardInfo"]["selector"], selector.as_str());
            assert!(page["metadata"]["remainingItemCount"].is_null());
            paged.extend(names(&page));
            token = page["metadata"]["continue"]
                .as_str()
                .filter(|next| !next.is_empty())
                .map(escape_segment);
        }
        assert_eq!(paged, lower);

        let even = names(&server.get(&format!("{path}?labelSelector=even=true")).await.is(200).json());
        let both = server.get(&format!("{shard}&labelSelector=even=true")).await.is(200).json();
        assert_eq!(names(&both), &lower & &even);

        let watch = format!("{shard}&watch=1&timeoutSeconds=1");
        let from_state = server.watch(&watch).await;
        let from_past = server
            .watch(&format!("{watch}&resourceVersion={}", before.as_str().unwrap()))
            .await;
        let upper = server
            .watch(&format!("{}&watch=1&timeoutSeconds=1", sharded(path, &range("uid", HALF, 2 * HALF))))
            .await;
        assert_eq!(names(&server.delete(&shard).await.is(200).json()), lower);

        let (from_state, from_past, upper) = tokio::join!(from_state, from_past, upper);
        for watch in [from_state, from_past] {
            assert_eq!([events(&watch, "ADDED"), events(&watch, "DELETED")], [lower.clone(), lower.clone()]);
        }
        let left = names(&server.get(path).await.is(200).json());
        assert_eq!((left.len(), events(&upper, "ADDED")), (30 - lower.len(), left));
        assert_eq!(events(&upper, "DELETED"), BTreeSet::new());
    }
}

#[tokio::test]
async fn a_namespace_is_in_one_shard_and_a_list_names_its_shard_in_protobuf() {
    let server = start().await;
    fill(&server, TEMPLATES).await;
    let own = u128::from(hash("default"));
    let others = format!("{} || {}", range("namespace", 0, own), range("namespace", own + 1, 2 * HALF));
    for (selector, count) in [(range("namespace", own, own + 1), 30), (others, 0)] {
        let accept = [("accept", "application/vnd.kubernetes.protobuf")];
        let path = sharded("/api/v1/podtemplates", &selector);
        let response = server.call_with("GET", &path, &accept, None::<String>).await.is(200);
        let schema = catalog().kind("", "v1", "PodTemplateList").unwrap();
        let list = protobuf::decode(protobuf::decode_envelope(&response.body).unwrap().raw, &schema).unwrap();
        assert_eq!(list["items"].as_array().map_or(0, Vec::len), count);
        assert_eq!(list["metadata"]["shardInfo"]["selector"], selector.as_str());
    }
}

#[tokio::test]
async fn an_invalid_selector_deletes_nothing() {
    let server = start().await;
    fill(&server, TEMPLATES).await;
    let path = sharded(TEMPLATES, &range("name", 0, HALF));
    for response in [server.get(&path).await, server.get(&format!("{path}&watch=1")).await, server.delete(&path).await]
    {
        assert!(
            response
                .is(400)
                .message()
                .starts_with("invalid shard selector: unsupported field path")
        );
    }
    assert_eq!(names(&server.get(TEMPLATES).await.is(200).json()).len(), 30);
}

#[tokio::test]
async fn without_the_gate_a_list_has_all_objects_and_no_shard_info() {
    let server = Server::with_config(emulating(Release::new(37))).await;
    fill(&server, TEMPLATES).await;
    let list = server.get(&sharded(TEMPLATES, &range("uid", 0, 1))).await.is(200).json();
    assert_eq!((names(&list).len(), list["metadata"].get("shardInfo")), (30, None));
}
