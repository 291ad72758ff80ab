//! A follower forwards writes, and the leader treats them as if the front-end had sent them itself.

use std::assert_matches;

use futures_util::{StreamExt, stream};
use kuorum_proto::forwarding::{FORWARD_KEY, REFUSED_KEY};
use kuorum_proto::v1::forwarding_client::ForwardingClient;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{ForwardedWrite, Op, WriteRequest, WriteResponse};
use kuorum_raft::network::header;
use kuorum_storage_testing::{Client, compare, put};
use kuorum_test_support::wait::until_true;
use tonic::{Code, Request, Status, Streaming};

use super::cluster::Cluster;
use crate::tenant::STREAMS_MAX;

const TRUSTED: &str = "kuorum:front-end";
const CONFINED: &str = "kuorum:front-end:/a";

/// Returns a cluster, and the names of its leader and of its followers.
async fn start() -> (Cluster, [String; 3]) {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut names = cluster.names();
    names.sort_by_key(|name| *name != leader);
    (cluster, names.try_into().unwrap())
}

fn client(cluster: &Cluster, member: &str, organization: &str) -> Client {
    Client::new(vec![
        cluster
            .pki
            .channel(&cluster.configs[member].listen_client_urls[0], "client", organization),
    ])
}

fn create(client: &Client, key: &str) -> WriteRequest {
    let ops: Vec<Op> = vec![put(key, "compressible ".repeat(1000))];
    WriteRequest {
        client_id: client.id(),
        txns: vec![client.txn(vec![compare(key, 0)], ops)],
        ..Default::default()
    }
}

/// Opens a stream that stays open after `request`.
async fn open(client: &Client, request: &WriteRequest, forward: bool) -> Result<Streaming<WriteResponse>, Status> {
    let mut request = Request::new(stream::iter([request.clone()]).chain(stream::pending()));
    if forward {
        request.metadata_mut().insert(FORWARD_KEY, 1.into());
    }
    Ok(client.member(0).write(request).await?.into_inner())
}

async fn send(client: &Client, request: &WriteRequest, forward: bool) -> WriteResponse {
    open(client, request, forward).await.unwrap().message().await.unwrap().unwrap()
}

async fn outcome(client: &Client, request: &WriteRequest) -> Outcome {
    send(client, request, true).await.results.remove(0).outcome.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_write_is_applied_once_through_any_member() {
    let (cluster, names) = start().await;
    for (organization, key) in [(TRUSTED, "/b/key"), (CONFINED, "/a/key")] {
        let [leader, follower, other] = names.each_ref().map(|name| client(&cluster, name, organization));
        let request = create(&follower, key);
        let refused = send(&follower, &request, false).await;
        assert_eq!(refused.not_leader.unwrap().client_urls, cluster.configs[&names[0]].listen_client_urls);
        let first = outcome(&follower, &request).await;
        assert_matches!(first, Outcome::Committed(_));
        assert_eq!([outcome(&other, &request).await, outcome(&leader, &request).await], [first.clone(), first]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_stream_keeps_the_prefix_and_the_limits_of_its_tenant() {
    let (cluster, [leader, follower, _]) = start().await;
    let [direct, forwarded] = [&leader, &follower].map(|name| client(&cluster, name, CONFINED));
    let foreign = create(&forwarded, "/b/key");
    assert_matches!(outcome(&forwarded, &foreign).await, Outcome::Rejected(r) if r.message.contains("confined"));

    let mut streams = Vec::new();
    while let Ok(stream) = open(&direct, &WriteRequest::default(), false).await {
        streams.push(stream);
        assert!(streams.len() <= STREAMS_MAX);
    }

    // The first forwarded stream may have ended only now, and made room for one.
    streams.extend(open(&forwarded, &WriteRequest::default(), true).await);
    let refused = send(&forwarded, &create(&forwarded, "/a/key"), true).await;
    assert!(refused.not_leader.is_some() && refused.reason.contains("has reached its limit"), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn only_members_may_forward_and_only_to_the_leader() {
    let (cluster, [leader, follower, other]) = start().await;
    let cluster_id = kuorum_raft::cluster_id(&cluster.configs[&leader].initial_cluster_token);
    let write = ForwardedWrite::new(&create(&client(&cluster, &leader, TRUSTED), "/key"));
    let forward = async |to: &str, (name, organization): (&str, &str), from: &str, cluster_header: u64| {
        let channel = cluster
            .pki
            .channel(&cluster.configs[to].listen_peer_urls[0], name, organization);

        let mut request = Request::new(stream::iter([write.clone()]));
        request.metadata_mut().insert(header::CLUSTER, cluster_header.into());
        request
            .metadata_mut()
            .insert(header::FROM, kuorum_raft::member_id(cluster_id, from, 0).into());
        request.metadata_mut().insert(FORWARD_KEY, 1.into());
        ForwardingClient::new(channel)
            .forward(request)
            .await?
            .into_inner()
            .message()
            .await
    };

    let peer = (follower.as_str(), "kuorum:peer");
    for (certificate, from, cluster_header) in [
        ((follower.as_str(), TRUSTED), follower.as_str(), cluster_id),
        ((follower.as_str(), CONFINED), follower.as_str(), cluster_id),
        (("stranger", "kuorum:peer"), "stranger", cluster_id),
        (peer, other.as_str(), cluster_id),
        (peer, follower.as_str(), cluster_id ^ 1),
    ] {
        let denied = forward(&leader, certificate, from, cluster_header).await.unwrap_err();
        assert_eq!(denied.code(), Code::PermissionDenied, "{certificate:?} as {from}");
    }

    assert!(
        forward(&other, peer, &follower, cluster_id)
            .await
            .unwrap()
            .unwrap()
            .not_leader
            .is_some()
    );
    assert_eq!(
        forward(&leader, peer, &follower, cluster_id)
            .await
            .unwrap()
            .unwrap()
            .results
            .len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_stream_ends_with_its_leader() {
    let (mut cluster, [leader, follower, _]) = start().await;
    let forwarded = client(&cluster, &follower, TRUSTED);
    let request = create(&forwarded, "/key");
    let mut responses = open(&forwarded, &request, true).await.unwrap();
    let first = responses.message().await.unwrap().unwrap().results.remove(0).outcome.unwrap();
    cluster.stop(&leader).await;
    while let Ok(Some(response)) = responses.message().await {
        assert_eq!(response.not_leader, Some(Default::default()), "the front-end is to stay with this member");
    }

    cluster.leader().await;
    assert_eq!(outcome(&forwarded, &request).await, first);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_cannot_take_writes_says_so_before_any_is_sent() {
    let is_refused = async |client: &Client, forward: bool| {
        let mut request = Request::new(stream::pending());
        if forward {
            request.metadata_mut().insert(FORWARD_KEY, 1.into());
        }
        client
            .member(0)
            .write(request)
            .await
            .unwrap()
            .metadata()
            .contains_key(REFUSED_KEY)
    };

    // The last member is first the leader, which goes on calling itself that without a quorum, and then a follower.
    for last in [0, 1] {
        let (mut cluster, names) = start().await;
        let survivor = client(&cluster, &names[last], TRUSTED);
        assert!(!is_refused(&survivor, true).await);
        assert_eq!(is_refused(&survivor, false).await, last != 0);

        for name in names.iter().rev().filter(|name| **name != names[last]) {
            cluster.stop(name).await;
        }
        until_true("a refusal", async || is_refused(&survivor, true).await).await;
    }
}
