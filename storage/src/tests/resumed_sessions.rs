//! A session that resumes at any event's revision gets every later event, also those of the same transaction.

use kuorum_proto::release::REVISION_PER_CHANGE_LEVEL;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{Event, StatusRequest};
use kuorum_storage_testing::{Client, delete, put, put_with_ttl};
use kuorum_test_support::wait::{until_some, until_true};

use super::embedded;
use super::format::unpack;

async fn events_after(client: &Client, revision: u64) -> Vec<Event> {
    let mut session = client.session(0, "/resumed/", revision).await.unwrap();
    session.fence().await.unwrap();
    session.events
}

/// Waits for `count` events after `start`, and resumes after each.
async fn assert_resumable(client: &Client, start: u64, count: usize) {
    let all_events = async || Some(events_after(client, start).await).filter(|events| events.len() == count);
    let events = until_some("all events", all_events).await;
    for (index, event) in events.iter().enumerate() {
        assert_eq!(events_after(client, event.revision).await, events[index + 1..]);
    }
}

async fn write_three_that_expire(client: &Client) -> u64 {
    let puts = ["/resumed/x", "/resumed/y", "/resumed/z"].map(|key| put_with_ttl(key, "", 1));
    client.commit(vec![], puts.into()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn after_puts_deletes_and_expiry_from_memory_and_from_disk() {
    let root = tempfile::tempdir().unwrap();
    let store = embedded::start(root.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let mut operator = ClusterClient::new(store.channel());
    until_true("the feature level", async || {
        operator.status(StatusRequest::default()).await.unwrap().get_ref().feature_level >= REVISION_PER_CHANGE_LEVEL
    })
    .await;

    let start = client.commit(vec![], vec![put("/start", "")]).await.unwrap();
    client
        .commit(vec![], vec![put("/resumed/a", ""), put("/other", ""), put("/resumed/b", "")])
        .await
        .unwrap();
    let deletes = ["/resumed/a", "/resumed/absent", "/resumed/b"].map(delete);
    assert_eq!(client.commit(vec![], deletes.into()).await, Ok(start + 5));

    write_three_that_expire(&client).await;
    assert_resumable(&client, start, 10).await;
    store.shutdown().await;

    let store = embedded::start(root.path()).await.unwrap();
    assert_resumable(&Client::new(vec![store.channel()]), start, 10).await;
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn at_an_earlier_level_only_expiry_has_a_revision_per_key() {
    let root = tempfile::tempdir().unwrap();
    let store = embedded::start(&unpack(2, root.path()).join("data")).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let start = client.commit(vec![], vec![put("/start", "")]).await.unwrap();
    assert_eq!(write_three_that_expire(&client).await, start + 1, "as members of earlier releases apply it");
    assert_resumable(&client, start + 1, 3).await;
    store.shutdown().await;
}
