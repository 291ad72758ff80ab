//! Keys expire by elapsed store time, independent of the wall clock, whose skew is only reported.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use kuorum_proto::v1::session_request::{ClockProbe, Fence, Open, Request};
use kuorum_proto::v1::session_response::Response;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::{self, command};
use kuorum_storage_testing::{Client, put, put_with_ttl};
use kuorum_test_support::wait::until_true;

use super::cluster::Cluster;
use super::embedded;
use crate::consensus::propose_at;
use crate::timing::wall_clock_ms;

const HOUR: Duration = Duration::from_secs(3600);

async fn exists(client: &Client, key: &str) -> bool {
    let request = v1::RangeRequest {
        start: key.to_string().into(),
        linearizable: true,
        ..Default::default()
    };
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
    client
        .commit(vec![], vec![put_with_ttl("/front-end", "", 15), put("/kept", "")])
        .await
        .unwrap();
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
    client
        .commit(vec![], vec![put_with_ttl("/hour", "", 3600), put_with_ttl("/two", "", 7200)])
        .await
        .unwrap();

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

#[tokio::test(start_paused = true)]
async fn a_member_tells_its_time_and_lists_a_front_end_with_skew() {
    let cluster = Cluster::start(1).await;
    let after_revision = Client::new(cluster.front_end())
        .commit(vec![], vec![put("/a", "")])
        .await
        .unwrap();
    let before_ms = wall_clock_ms();

    let open = Open { prefix: "/".into(), after_revision, ..Open::default() };
    let probe = ClockProbe { skew_ms: -30_000, host: "cp-2".into() };
    let fence = Fence { id: 1, clock_probe: Some(probe), ..Fence::default() };
    let requests =
        [Request::Open(open), Request::Fence(fence)].map(|request| v1::SessionRequest { request: Some(request) });
    let mut client = StoreClient::new(cluster.front_end().remove(0));
    let mut responses = client
        .session(stream::iter(requests).chain(stream::pending()))
        .await
        .unwrap()
        .into_inner();

    let median_ms = loop {
        match responses.message().await.unwrap().unwrap().response {
            Some(Response::MedianTimeMs(time_ms)) => break time_ms,
            Some(Response::FenceAck(_)) => panic!("the probe was not answered before its fence"),
            _ => {}
        }
    };

    let status = cluster
        .operator("m1")
        .status(v1::StatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert!([before_ms, median_ms, status.wall_time_ms, wall_clock_ms()].is_sorted());
    assert_eq!(status.clock_warnings(), [r#"the clock of the front-end on "cp-2" is 30.0 s behind"#]);
    assert!(status.errors.is_empty(), "{:?}", status.errors);

    drop(responses);
    cluster.shutdown().await;
}
