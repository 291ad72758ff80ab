//! Front-ends that do not read their cluster's Kubernetes version are served only while it has no guard key.

use std::assert_matches;

use kuorum_proto::prefix::VERSION_GUARD_KEY;
use kuorum_proto::v1;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::session_request::{Open, Request};
use kuorum_proto::v1::session_response::Response;
use kuorum_storage_testing::{Client, put};
use tokio_stream::StreamExt;
use tonic::{Code, Status, Streaming};

use super::embedded;

/// Returns a session that the member has confirmed.
async fn open(client: &Client, open: Open) -> Result<Streaming<v1::SessionResponse>, Status> {
    let first = v1::SessionRequest { request: Some(Request::Open(open)) };
    let requests = tokio_stream::once(first).chain(tokio_stream::pending());
    let mut responses = client.member(0).session(requests).await?.into_inner();
    assert_matches!(responses.message().await?.unwrap().response, Some(Response::Opened(_)));
    Ok(responses)
}

async fn next_key(session: &mut Streaming<v1::SessionResponse>) -> Result<bytes::Bytes, Status> {
    loop {
        if let Some(Response::Events(batch)) = session.message().await?.unwrap().response {
            return Ok(batch.events[0].key.clone());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_guard_key_ends_and_refuses_only_the_sessions_of_older_front_ends_of_its_cluster() {
    let root = tempfile::tempdir().unwrap();
    let store = embedded::start(root.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let before = client.commit(vec![], vec![put("/a/pod", "")]).await.unwrap();
    let request = |prefix: &'static str, kubernetes_minor, after_revision| Open {
        sends_reports: true,
        prefix: prefix.into(),
        after_revision,
        position: None,
        kubernetes_minor,
    };

    let mut older = open(&client, request("/a/", 0, before)).await.unwrap();
    let mut newer = open(&client, request("/a/", 37, before)).await.unwrap();
    let status = ClusterClient::new(store.channel())
        .status(v1::StatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert!(status.guards_kubernetes_version);
    assert_eq!(
        status
            .front_ends
            .iter()
            .map(|front_end| front_end.kubernetes_minor)
            .collect::<Vec<_>>(),
        [0, 37]
    );

    let guard = format!("/a/{VERSION_GUARD_KEY}");
    let after = client.commit(vec![], vec![put(&guard, "")]).await.unwrap();
    assert_eq!(next_key(&mut older).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(next_key(&mut newer).await.unwrap(), guard.as_str());

    assert!(
        open(&client, request("/a/", 0, after))
            .await
            .unwrap_err()
            .message()
            .ends_with("upgrade it")
    );

    open(&client, request("/a/", 37, after)).await.unwrap();
    open(&client, request("/b/", 0, after)).await.unwrap();
    drop((older, newer));
    store.shutdown().await;
}
