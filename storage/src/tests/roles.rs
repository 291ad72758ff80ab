//! Certificates are authorized by role.

use futures_util::FutureExt;
use kuorum_proto::v1;
use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::raft_client::RaftClient;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_storage_testing::Client;
use kuorum_test_support::wait::until_true;
use tonic::Code;

use super::cluster::Cluster;
use super::network;
use super::pki::Pki;
use crate::config::Address;
use crate::transport::listen::HANDSHAKES_MAX;

#[tokio::test(start_paused = true)]
async fn calls_are_authorized_by_role() {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;
    let config = &cluster.configs["m1"];
    let peer_url = &config.listen_peer_urls[0];
    let client_url = &config.listen_client_urls[0];
    let vote = |from: u64| {
        let mut request = tonic::Request::new(v1::VoteRequest::default());
        let cluster_id = kuorum_raft::cluster_id(&config.initial_cluster_token);
        let member_id = kuorum_raft::member_id(cluster_id, "m1", 0);
        for (key, id) in [("kuorum-cluster", cluster_id), ("kuorum-from", from), ("kuorum-to", member_id)] {
            request.metadata_mut().insert(key, id.to_string().parse().unwrap());
        }
        request
    };

    // The raft service: peers only, and each as itself.
    for organization in ["kuorum:front-end", "kuorum:operator", "somebody else"] {
        let mut raft = RaftClient::new(cluster.pki.channel(peer_url, "x", organization));
        assert_eq!(raft.vote(vote(7)).await.unwrap_err().code(), Code::PermissionDenied, "{organization}");
    }

    let member_id = kuorum_raft::member_id(kuorum_raft::cluster_id(&config.initial_cluster_token), "m1", 0);
    let mut raft = RaftClient::new(cluster.pki.channel(peer_url, "impostor", "kuorum:peer"));
    assert_eq!(raft.vote(vote(member_id)).await.unwrap_err().code(), Code::PermissionDenied);

    // The client listener has no raft service at all.
    let mut raft = RaftClient::new(cluster.pki.channel(client_url, "m1", "kuorum:peer"));
    assert_eq!(raft.vote(vote(7)).await.unwrap_err().code(), Code::Unimplemented);

    // Front-ends do not administrate, operators do not write.
    let mut admin = ClusterClient::new(cluster.pki.channel(client_url, "f", "kuorum:front-end"));
    assert_eq!(admin.compact(v1::CompactRequest { revision: 1 }).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(admin.snapshot(v1::SnapshotRequest::default()).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(
        admin
            .member_remove(v1::MemberIdRequest { id: member_id })
            .await
            .unwrap_err()
            .code(),
        Code::PermissionDenied
    );

    admin
        .status(v1::StatusRequest::default())
        .await
        .expect("front-ends may read the status");
    for organization in ["kuorum:operator", "kuorum:peer", "kuorum:backup", ""] {
        let mut store = StoreClient::new(cluster.pki.channel(client_url, "o", organization));
        let denied = store.write(tokio_stream::empty()).await.unwrap_err();
        assert_eq!(denied.code(), Code::PermissionDenied, "{organization}");
    }

    // A backup reads everything and administrates nothing. Nobody below an operator reads as a backup.
    let channel = cluster.pki.channel(client_url, "b", "kuorum:backup");
    BackupClient::new(channel.clone())
        .base(v1::BaseRequest {})
        .await
        .expect("backups may read");

    let mut admin = ClusterClient::new(channel);
    admin
        .member_list(v1::MemberListRequest {})
        .await
        .expect("backups must find the leader");
    assert_eq!(admin.compact(v1::CompactRequest { revision: 1 }).await.unwrap_err().code(), Code::PermissionDenied);

    for organization in ["kuorum:front-end", "kuorum:front-end:/a", "kuorum:peer", ""] {
        let mut backup = BackupClient::new(cluster.pki.channel(client_url, "f", organization));
        assert_eq!(backup.base(v1::BaseRequest {}).await.unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(backup.follow(tokio_stream::empty()).await.unwrap_err().code(), Code::PermissionDenied);
    }

    // Certificates from another CA fail the handshake.
    let other = Pki::new(&cluster.root.path().join("other"));
    std::fs::copy(cluster.pki.ca_file(), other.ca_file()).unwrap();
    let mut store = ClusterClient::new(other.channel(client_url, "f", "kuorum:front-end"));
    let status = store.status(v1::StatusRequest::default()).await.unwrap_err();
    assert!(std::error::Error::source(&status).is_some(), "not a transport error: {status:?}");
    cluster.shutdown().await;
}

// Files are reloaded by the real clock.
#[tokio::test]
async fn a_new_certificate_is_used_without_a_restart() {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;

    // Rotate the CA: trust both, then replace the certificate.
    let next = Pki::new(&cluster.root.path().join("next"));
    let (crt, key) = next.issue("m1", "kuorum:peer");
    let both = [cluster.pki.ca_file(), next.ca_file()]
        .map(|p| std::fs::read_to_string(p).unwrap())
        .concat();
    std::fs::write(cluster.pki.ca_file(), &both).unwrap();
    std::fs::copy(&crt, cluster.configs["m1"].cert_file.as_ref().unwrap()).unwrap();
    std::fs::copy(&key, cluster.configs["m1"].key_file.as_ref().unwrap()).unwrap();

    let url = &cluster.configs["m1"].listen_client_urls[0];
    until_true("clients of the new CA are accepted", async || {
        let client = Client::new(vec![next.channel(url, "f", "kuorum:front-end")]);
        client
            .range(0, v1::RangeRequest { start: "/".into(), ..Default::default() })
            .await
            .is_ok()
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn idle_connections_do_not_block_handshakes() {
    use tokio::io::AsyncReadExt;

    let cluster = Cluster::start(1).await;
    let url = &cluster.configs["m1"].listen_client_urls[0];
    let status = async || {
        ClusterClient::new(cluster.pki.channel(url, "o", "kuorum:operator"))
            .status(v1::StatusRequest::default())
            .await
    };
    cluster.leader().await;

    let port = Address::parse("listen-client-urls", url).unwrap().port;
    let mut idle: Vec<_> = (0..HANDSHAKES_MAX).map(|_| network::connect(port).unwrap()).collect();
    status().await.unwrap();
    assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0, "the oldest has made room");

    let is_open = idle[HANDSHAKES_MAX - 1].read(&mut [0]).now_or_never().is_none();
    assert!(is_open, "the client did not wait for their timeout");
    cluster.shutdown().await;
}
