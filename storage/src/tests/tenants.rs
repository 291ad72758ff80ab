//! What a confined front-end can make a member hold is bounded, and its limits do not affect other prefixes.

use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::txn_result::{Outcome, rejected};
use kuorum_proto::v1::{self, Op, Txn, WriteRequest, WriteResponse};
use kuorum_storage_testing::{Client, compare, delete, put, put_with_ttl};
use kuorum_test_support::wait::{TIMEOUT, until_true};
use kuorum_tls::{GrpcClient, KeyPair};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Uri;
use tonic::{Code, Status};

use super::network;
use super::prefixes::{Fixture, range};
use crate::mvcc::{KEY_BYTES_MAX, TXN_OPS_MAX};
use crate::tenant::{CONNECTION_STREAMS_MAX, CONNECTIONS_MAX, STREAMS_MAX};

const MIB: usize = 1 << 20;

fn request(client: &Client, txns: Vec<Txn>) -> WriteRequest {
    WriteRequest { client_id: client.id(), txns, ..Default::default() }
}

/// Sends one message, and returns all responses.
async fn send(client: &Client, request: WriteRequest) -> Result<Vec<WriteResponse>, Status> {
    let mut stream = client.member(0).write(tokio_stream::once(request)).await?.into_inner();
    let mut responses = Vec::new();
    while let Some(response) = stream.message().await? {
        responses.push(response);
    }
    Ok(responses)
}

fn is_too_large(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(rejected) if rejected.code() == rejected::Code::TooLarge)
}

#[tokio::test(start_paused = true)]
async fn invalid_transactions_do_not_reach_the_log() {
    let fixture = Fixture::start(1 << 30).await;
    let confined = fixture.confined("/a");
    let before = fixture.status("kuorum:operator").await.applied_index;

    for client in [&confined, &fixture.all] {
        let long_key = format!("/a/{}", "k".repeat(KEY_BYTES_MAX));
        for (compares, ops) in [
            (vec![compare(&long_key, 0)], vec![]),
            (vec![], vec![delete(&long_key)]),
            (vec![compare("/a/x", 0); TXN_OPS_MAX + 1], vec![]),
            (vec![], vec![Op::default(); 100_000]),
            (vec![], vec![put("/a/x", vec![0; 7 * MIB])]),
        ] {
            assert!(is_too_large(&client.write(compares, ops).await.unwrap()));
        }

        let full = Txn { ops: vec![Op::default(); TXN_OPS_MAX], ..Txn::default() };
        let position = Some(v1::Position {
            fingerprints: vec![Default::default(); 5_000],
            ..Default::default()
        });
        for request in [
            request(client, vec![Txn::default(); 5_000]),
            request(client, vec![full; 200]),
            WriteRequest { position, ..request(client, vec![]) },
        ] {
            assert_eq!(send(client, request).await.unwrap_err().code(), Code::OutOfRange);
        }
    }

    let huge = request(&confined, vec![confined.txn(vec![], vec![put("/a/x", vec![0; 17 * MIB])])]);
    assert_eq!(send(&confined, huge).await.unwrap_err().code(), Code::OutOfRange);
    assert_eq!(fixture.status("kuorum:operator").await.applied_index, before);

    // A request of another method is not decoded either, although only its handler checks the role.
    let peer_url = &fixture.cluster.configs["m1"].listen_peer_urls[0];
    let peer_port = fixture.cluster.pki.channel(peer_url, "client", "kuorum:front-end:/a");
    for channel in [fixture.channel("kuorum:front-end:/a"), peer_port] {
        let add = v1::MemberAddRequest { peer_urls: vec![String::new(); 10_000], ..Default::default() };
        assert_eq!(ClusterClient::new(channel).member_add(add).await.unwrap_err().code(), Code::OutOfRange);
    }
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn stored_values_count_towards_messages_transactions_and_expiry() {
    let fixture = Fixture::start(1 << 30).await;
    let confined = fixture.confined("/a");
    let keys = ["/a/1", "/a/2", "/a/3", "/a/4"];
    for key in keys {
        confined.commit(vec![], vec![put(key, vec![0; 5 * MIB])]).await.unwrap();
    }

    for client in [&confined, &fixture.all] {
        let failing = (0..10).map(|_| client.txn(vec![compare(keys[0], 0)], vec![])).collect();
        let responses = send(client, request(client, failing)).await.unwrap();
        assert_eq!(responses.len(), 10);
        assert!(responses.iter().all(|response| response.encoded_len() / MIB == 5));
    }

    for (compares, ops) in [
        (keys.map(|key| compare(key, u64::MAX)).to_vec(), vec![]),
        (vec![], keys.map(delete).to_vec()),
        (vec![], keys.map(|key| put(key, "")).to_vec()),
        (vec![], vec![put("/a/5", vec![0; 5 * MIB]), put("/a/6", vec![0; 5 * MIB])]),
    ] {
        assert!(is_too_large(&confined.write(compares, ops).await.unwrap()));
    }

    confined
        .commit(vec![compare(keys[0], u64::MAX)], vec![put(keys[0], vec![0; 6 * MIB])])
        .await
        .unwrap();

    let expiring = ["/a/x", "/a/y", "/a/z"].map(|key| put_with_ttl(key, vec![0; MIB], 1));
    let revision = confined.commit(vec![], expiring.to_vec()).await.unwrap();
    let is_done = async || fixture.status("kuorum:operator").await.revision == revision + 3;
    until_true("each value has expired in a revision of its own", is_done).await;
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unread_results_stop_only_their_own_prefix() {
    let fixture = Fixture::start(1 << 30).await;
    let a = fixture.confined("/a");
    let b = fixture.confined("/b");
    a.commit(vec![], vec![put("/a/big", vec![0; 4 * MIB])]).await.unwrap();
    let mut txns: Vec<_> = (0..400).map(|_| a.txn(vec![compare("/a/big", 0)], vec![])).collect();
    txns.push(a.txn(vec![], vec![put("/a/last", "")]));

    let mut unread = a
        .member(0)
        .write(tokio_stream::once(request(&a, txns)))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(unread.message().await.unwrap().unwrap().results.len(), 1);

    for _ in 0..20 {
        b.commit(vec![], vec![put("/b/x", "")]).await.unwrap();
    }
    assert_eq!(fixture.all.range(0, range("/a/last", "")).await.unwrap().2, 0);
    drop(unread);
    a.commit(vec![], vec![delete("/a/big")]).await.unwrap();
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unread_ranges_stop_only_their_own_prefix() {
    let fixture = Fixture::start(1 << 30).await;
    for number in 0..16 {
        fixture
            .all
            .commit(vec![], vec![put(&format!("/a/a/a/a/{number}"), vec![0; MIB])])
            .await
            .unwrap();
    }

    let mut unread = Vec::new();
    for prefix in ["/a", "/a/a", "/a/a/a", "/a/a/a/a"].repeat(2) {
        unread.push(
            fixture
                .confined(prefix)
                .member(0)
                .range(range("/a/a/a/a/", "/a/a/a/a0"))
                .await
                .unwrap(),
        );
    }

    for client in [&fixture.confined("/b"), &fixture.all] {
        tokio::time::timeout(TIMEOUT, client.range(0, range("/b/", "/b0")))
            .await
            .unwrap()
            .unwrap();
    }

    drop(unread);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_entry_has_few_confined_puts_with_a_ttl() {
    let fixture = Fixture::start(1 << 30).await;
    let a = fixture.confined("/a");
    let before = fixture.status("kuorum:operator").await;
    let txns = (0..1024)
        .map(|number| a.txn(vec![], vec![put_with_ttl(&format!("/a/{number}"), "", 3600)]))
        .collect();
    send(&a, request(&a, txns)).await.unwrap();

    // The largest transaction must fit into the prefix's budget with that cost.
    let largest = (0..TXN_OPS_MAX).map(|number| put_with_ttl(&format!("/a/large/{number}"), vec![0; 15_000], 3600));
    for _ in 0..2 {
        a.commit(vec![], largest.clone().collect()).await.unwrap();
    }

    let after = fixture.status("kuorum:operator").await;
    assert_eq!(after.revision - before.revision, 1024 + 2 * TXN_OPS_MAX as u64);
    assert!(after.applied_index - before.applied_index >= 1024 / 64 + 2);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn streams_and_connections_are_limited_per_prefix() {
    let fixture = Fixture::start(1 << 30).await;
    let mut clients = vec![fixture.confined("/a")];
    let mut streams = Vec::new();
    for _ in 0..STREAMS_MAX {
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        streams.push((sender, clients[0].member(0).write(ReceiverStream::new(requests)).await.unwrap()));
    }

    let refused = clients[0].member(0).session(tokio_stream::empty()).await.unwrap_err();
    assert_eq!(refused.message(), "the prefix /a has reached its limit of sessions and write streams");

    let can_read = async |client: &Client| client.range(0, range("/a/x", "")).await.is_ok();
    while clients.len() < CONNECTIONS_MAX {
        clients.push(fixture.confined("/a"));
        assert!(can_read(&clients[clients.len() - 1]).await);
    }
    let late = fixture.confined("/a");
    assert!(!can_read(&late).await);

    fixture.confined("/b").commit(vec![], vec![put("/b/x", "")]).await.unwrap();
    drop((streams, clients));
    late.commit(vec![], vec![put("/a/x", "")]).await.unwrap();
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn unread_reports_count_towards_the_buffers_of_their_prefix() {
    let fixture = Fixture::start(1 << 30).await;
    let connect = || ClusterClient::new(fixture.channel("kuorum:front-end:/a"));
    for id in 0..16 {
        let report = v1::FrontEndReport {
            prefix: "/a".to_owned(),
            id: id.to_string(),
            last_minute: [0x12, 0].repeat(250_000).into(),
            ..Default::default()
        };
        connect().report(report).await.unwrap();
    }

    // A unary call would read its response, so the status is requested as a stream.
    let mut unread = Vec::new();
    let refusal = loop {
        let mut client = tonic::client::Grpc::new(fixture.channel("kuorum:front-end:/a"));
        client.ready().await.unwrap();
        let request = tonic::Request::new(v1::StatusRequest { reports_of: "/a".to_owned() });
        let codec = kuorum_proto::codec::Codec::<_, v1::StatusResponse>::default();
        match client
            .server_streaming(request, "/kuorum.v1.Cluster/Status".parse().unwrap(), codec)
            .await
        {
            Ok(response) => unread.push(response),
            Err(status) => break status,
        }
        assert!(unread.len() * 8 * MIB <= 256 * MIB);
    };
    assert_eq!(refusal.message(), "the prefix /a has reached its limit of buffered messages");

    fixture.confined("/b").commit(vec![], vec![put("/b/x", "")]).await.unwrap();
    drop(unread);
    fixture.cluster.shutdown().await;
}

/// Returns the limit on streams that the member announces to a certificate with this organization.
async fn announced_streams_max(fixture: &Fixture, url: &str, organization: &str) -> Option<u32> {
    const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

    let pki = &fixture.cluster.pki;
    let (certificate, key) = pki.issue(&organization.replace('/', ""), organization);
    let client = GrpcClient::load(&pki.ca_file(), &KeyPair::from_files(certificate, key)).unwrap();
    let url: Uri = url.parse().unwrap();
    let mut stream = client
        .handshake(&url, network::connect(url.port_u16().unwrap()).unwrap())
        .await
        .unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();

    let mut header = [0; 9];
    stream.read_exact(&mut header).await.unwrap();
    let mut settings = vec![0; header[2].into()];
    stream.read_exact(&mut settings).await.unwrap();
    let limit = settings
        .chunks(6)
        .find_map(|setting| setting.strip_prefix(&MAX_CONCURRENT_STREAMS))?;
    Some(u32::from_be_bytes(limit.try_into().unwrap()))
}

#[tokio::test(start_paused = true)]
async fn only_confined_connections_have_a_limit_on_streams_by_default() {
    let fixture = Fixture::start(1 << 30).await;
    let config = &fixture.cluster.configs["m1"];
    for url in [&config.listen_client_urls[0], &config.listen_peer_urls[0]] {
        assert_eq!(announced_streams_max(&fixture, url, "kuorum:front-end:/a").await, Some(CONNECTION_STREAMS_MAX));
        assert_eq!(announced_streams_max(&fixture, url, "kuorum:front-end").await, None);
    }
    fixture.cluster.shutdown().await;
}
