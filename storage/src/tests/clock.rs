//! Keys expire by elapsed store time, independent of the wall clock.

use std::time::Duration;

use kuorum_proto::v1::{self, command};
use kuorum_storage_testing::{Client, put, put_with_ttl};
use kuorum_test_support::wait::until_true;

use super::embedded;
use crate::consensus::propose_at;

const HOUR: Duration = Duration::from_secs(3600);

async fn exists(client: &Client, key: &str) -> bool {
    let request = v1::RangeRequest { start: key.to_string().into(), linearizable: true, ..Default::default() };
    !client.range(0, request).await.unwrap().1.is_empty()
}

async fn expires(client: &Client, key: &str) {
    until_true(format!("{key} expires"), async || !exists(client, key).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_with_a_wrong_time_recovers() {
    let directory = tempfile::tempdir().unwrap();
    let store = embedded::start(directory.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    client.commit(vec![], vec![put_with_ttl("/event", "", 3600)]).await.unwrap();
    // Simulate an entry from an older version that used the wall clock, on a leader three hours ahead.
    let ahead = store.member.store.clock().now_ms() + 3 * HOUR.as_millis() as u64;
    let nothing = command::Body::Batch(command::Batch::default());
    propose_at(&store.member.node, ahead, nothing).await.unwrap();
    store.shutdown().await;

    let store = embedded::start(directory.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    client.commit(vec![], vec![put_with_ttl("/front-end", "", 15), put("/kept", "")]).await.unwrap();
    store.member.store.clock().advance(Duration::from_secs(16));
    expires(&client, "/front-end").await;
    assert!(exists(&client, "/kept").await);
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn store_time_advances_while_idle_and_pauses_while_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let store = embedded::start(directory.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    client.commit(vec![], vec![put_with_ttl("/hour", "", 3600), put_with_ttl("/two", "", 7200)]).await.unwrap();
    let written = store.member.store.counters().time_ms;
    store.member.store.clock().advance(HOUR);
    expires(&client, "/hour").await;
    assert!(exists(&client, "/two").await, "half of its time is left");
    store.shutdown().await;
    let store = embedded::start(directory.path()).await.unwrap();
    let now = store.member.store.clock().now_ms();
    assert!(now >= written + HOUR.as_millis() as u64, "elapsed store time is persisted");
    assert!(now < written + 2 * HOUR.as_millis() as u64);
    store.shutdown().await;
}
