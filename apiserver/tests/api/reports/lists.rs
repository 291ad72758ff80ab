//! Pagination with selectors, and watches from a future resourceVersion.

use kuorum_schema::{Value, json};

use super::start;
use crate::harness::{CONFIG_MAPS, Server, config_map};

async fn create_labeled(server: &Server) {
    for name in ["a", "b", "c", "d", "e", "f", "g"] {
        let mut object = config_map(name);
        object["metadata"]["labels"] = json!({"pick": if "bde".contains(name) { "yes" } else { "no" }});
        server.post(CONFIG_MAPS, &object).await.is(201);
    }
}

fn names(list: &Value) -> String {
    let items = list["items"].as_array().unwrap();
    items
        .iter()
        .map(|item| item["metadata"]["name"].as_str().unwrap())
        .collect::<Vec<_>>()
        .join(" ")
}

fn continue_token(list: &Value) -> String {
    list["metadata"]["continue"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn pages_with_a_selector() {
    let server = start().await;
    create_labeled(&server).await;
    for (query, pages) in [
        ("limit=3", "[a b c +4][d e f +1][g]"),
        ("limit=1&labelSelector=pick%3Dyes", "[b][d][e][]"),
        ("limit=2&labelSelector=pick%3Dyes", "[b d][e]"),
        ("limit=2&labelSelector=pick!%3Dyes", "[a c][f g]"),
        ("limit=3&fieldSelector=metadata.name!%3De", "[a b c][d f g]"),
        ("limit=1&labelSelector=pick%3Dmaybe", "[]"),
    ] {
        let mut token = String::new();
        let mut rendered = String::new();
        loop {
            let list = server
                .get(&format!("{CONFIG_MAPS}?{query}&continue={token}"))
                .await
                .is(200)
                .json();
            let remaining = list["metadata"]["remainingItemCount"]
                .as_i64()
                .map(|remaining| format!(" +{remaining}"));
            rendered += &format!("[{}{}]", names(&list), remaining.unwrap_or_default());
            token = continue_token(&list);

            if token.is_empty() {
                break;
            }
        }
        assert_eq!(rendered, pages, "{query}");
    }
}

#[tokio::test]
async fn resource_version_zero_ignores_the_limit() {
    let server = start().await;
    create_labeled(&server).await;
    let first = server.get(&format!("{CONFIG_MAPS}?limit=2")).await.json();
    server.post(CONFIG_MAPS, &config_map("bb")).await.is(201);

    let page = |more: &str| format!("{CONFIG_MAPS}?limit=2&continue={}{more}", continue_token(&first));
    assert_eq!(names(&server.get(&page("")).await.json()), "c d");
    assert_eq!(names(&server.get(&page("&resourceVersion=0")).await.json()), "c d e f g");
    assert_eq!(
        names(&server.get(&format!("{CONFIG_MAPS}?limit=2&resourceVersion=0")).await.json()),
        "a b bb c d e f g"
    );
    server.get(&page("&resourceVersion=1")).await.is(400);
}

#[tokio::test]
async fn watch_from_a_future_version_sends_no_events() {
    let server = start().await;
    let created = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    let version: u64 = created["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
    let path =
        format!("{CONFIG_MAPS}?watch=1&timeoutSeconds=1&allowWatchBookmarks=true&resourceVersion={}", version + 1000);
    let watch = server.get(&path);
    let (watched, _) = tokio::join!(watch, async {
        server.post(CONFIG_MAPS, &config_map("b")).await.is(201);
    });
    assert_eq!((watched.code, String::from_utf8(watched.body).unwrap()), (200, String::new()));
}
