//! The count of the stored values by their keys, and the problem that a front-end has while it lacks one of those.

use kuorum_apiserver_state::census;
use kuorum_cache::Txn;
use kuorum_encryption::census::{Census, Count, PATH, Page};
use tokio::time::{Duration, sleep};

use crate::encryption::{A, B, SECRETS, key, keys, secret, start_encrypted};
use crate::harness::Server;
use crate::missing_keys::commit;

const PROBLEM: &str = "it cannot read stored";

async fn counts(server: &Server, resource: &str) -> Vec<String> {
    let mut census = Census::default();
    let mut next = Some(String::new());
    while let Some(token) = next {
        let response = server.get(&format!("{PATH}?continue={token}")).await.is(200);
        let page: Page = serde_json::from_slice(&response.body).unwrap();
        census.append(page.census);
        next = page.next;
    }

    assert!(census.resources.contains(resource), "{:?}", census.resources);
    let line = |count: &Count| format!("{} {} {:?}", count.objects, count.provider, count.state);
    let of_resource = census.counts.iter().filter(|count| count.resource == resource);
    of_resource.map(line).collect()
}

/// Stores values of a resource that is not served, under a key that the front-end lacks.
async fn store_unserved(server: &Server, count: usize) {
    for index in 0..count {
        let key = format!("/registry/example.com/vaults/{index}");
        commit(server, Txn::new().put(key, "k8s:enc:aesgcm:v1:gone:x")).await;
    }
}

fn watch_keys(server: &Server) {
    let encryption = server.app.encryption.get().unwrap().clone();
    tokio::spawn(census::watch_lacking_keys(server.app.clone(), encryption));
}

async fn problems(server: &Server) -> String {
    // The clock is paused, so this waits until the other tasks are idle.
    sleep(Duration::from_secs(1)).await;
    server.get("/debug/clients").await.is(200).json()["problems"].to_string()
}

#[tokio::test]
async fn values_are_counted_by_what_their_keys_can_do() {
    let s = start_encrypted(&key("'one:1'", A)).await;
    s.server.post(SECRETS, &secret("a")).await.is(201);
    s.reload(&keys(("two", B), ("'one:1'", A))).await;
    s.server.post(SECRETS, &secret("b")).await.is(201);
    assert_eq!(counts(&s.server, "secrets").await, ["1 aesgcm:v1:one:1 Outdated", "1 aesgcm:v1:two Current"]);

    s.reload(&keys(("two", A), ("'one:1'", A))).await;
    assert_eq!(counts(&s.server, "secrets").await, ["1 aesgcm:v1:one:1 Outdated", "1 aesgcm:v1:two Unreadable"]);
    assert_eq!(counts(&s.server, "podtemplates").await, [""; 0]);
}

#[tokio::test]
async fn values_that_no_api_serves_are_counted_in_several_batches() {
    let server = Server::start().await;
    store_unserved(&server, 2500).await;
    assert_eq!(counts(&server, "vaults.example.com").await, ["2500 aesgcm:v1:gone Unreadable"]);

    server.get(&format!("{PATH}?continue=!")).await.is(400);
    assert_eq!(server.get(&format!("{PATH}?continue=____")).await.is(200).json()["counts"].to_string(), "[]");
}

#[tokio::test]
async fn a_long_count_continues_on_the_next_page() {
    let server = Server::start().await;
    let put = |txn: Txn, index: usize| txn.put(format!("/registry/a.example.com/r{index:05}/a"), "{}");
    for first in (0..11_000).step_by(100) {
        commit(&server, (first..first + 100).fold(Txn::new(), put)).await;
    }

    assert!(server.get(PATH).await.is(200).json()["continue"].is_string());
    assert_eq!(counts(&server, "r10000.a.example.com").await, ["1 identity Current"]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_has_left_is_a_problem_while_stored_values_need_it() {
    let s = start_encrypted(&keys(("two", B), ("one", A))).await;
    watch_keys(&s.server);
    s.server.post(SECRETS, &secret("a")).await.is(201);
    s.reload(&key("two", B)).await;
    assert!(!problems(&s.server).await.contains(PROBLEM));

    s.reload(&key("one", A)).await;
    let found = problems(&s.server).await;
    assert!(found.contains(PROBLEM) && found.contains("1 objects are stored with aesgcm:v1:two"), "{found}");
    s.reload(&keys(("one", A), ("two", B))).await;
    assert!(!problems(&s.server).await.contains(PROBLEM));

    s.reload(&key("one", A)).await;
    assert!(problems(&s.server).await.contains(PROBLEM));
    let delete = Txn::new().delete("/registry/core/secrets/default/a".to_owned());
    commit(&s.server, delete).await;
    sleep(Duration::from_secs(60)).await;
    assert!(!problems(&s.server).await.contains(PROBLEM));
}

#[tokio::test(start_paused = true)]
async fn a_start_finds_the_missing_keys_of_resources_that_are_not_served() {
    let s = start_encrypted(&key("one", A)).await;
    store_unserved(&s.server, 1).await;
    let of_api_that_is_off = "/registry/internal.apiserver.k8s.io/storageversions/a";
    commit(&s.server, Txn::new().put(of_api_that_is_off, "k8s:enc:aesgcm:v1:gone:x")).await;
    s.server.get("/apis/internal.apiserver.k8s.io").await.is(404);

    watch_keys(&s.server);
    let found = problems(&s.server).await;
    for plural in ["vaults", "storageversions"] {
        assert!(found.contains(&format!("{PROBLEM} {plural}")), "{found}");
    }
}
