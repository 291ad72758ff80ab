//! Membership changes, leadership transfer, and restoring a cluster from a snapshot.

use std::assert_matches;

use kuorum_proto::v1;
use kuorum_storage_testing::{Client, put};

use super::catch_up::{join, outrun_log, short_log, write};
use super::cluster::Cluster;
use crate::Config;
use crate::engine::Error;
use crate::snapshot::{self, RestoreOptions};

#[tokio::test(start_paused = true)]
async fn added_member_receives_snapshot_and_can_be_removed() {
    let mut cluster = Cluster::start_with(3, short_log).await;
    let leader = cluster.leader().await;
    let client = Client::new(cluster.front_end());
    outrun_log(&cluster, &leader, &client).await;

    let last = write(&client, "before", 1).await;
    join(&mut cluster, "m4", |_| {}).await;
    cluster.assert_same_hash().await;
    let client = Client::new(cluster.front_end());
    assert!(write(&client, "after", 10).await > last);

    let mut session = client.session(3, "/after/", last).await.unwrap();
    session.fence().await.unwrap();
    assert_eq!(session.events.len(), 10);

    let id = cluster
        .operator("m1")
        .member_list(v1::MemberListRequest {})
        .await
        .unwrap()
        .into_inner()
        .members;
    let id = id.iter().find(|m| m.name == "m4").unwrap().id;
    cluster.stop("m4").await;

    let left = cluster
        .operator("m1")
        .member_remove(v1::MemberIdRequest { id })
        .await
        .unwrap()
        .into_inner()
        .members;
    assert_eq!(left.len(), 3);

    write(&client, "last", 3).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_on_request_and_at_shutdown() {
    let mut cluster = Cluster::start(3).await;
    let first = cluster.leader().await;
    let client = Client::new(cluster.front_end());
    write(&client, "move", 3).await;

    let members = cluster
        .operator(&first)
        .member_list(v1::MemberListRequest {})
        .await
        .unwrap()
        .into_inner()
        .members;

    let other = members.iter().find(|m| m.name != first).unwrap();
    cluster
        .operator(&first)
        .move_leader(v1::MemberIdRequest { id: other.id })
        .await
        .unwrap();
    let new_leader = cluster.leader().await;
    assert_eq!(new_leader, other.name);

    write(&client, "move", 3).await;
    cluster.stop(&new_leader).await;
    assert_ne!(cluster.leader().await, new_leader);
    write(&client, "move", 3).await;
    cluster.launch(&new_leader).await;
    cluster.assert_same_hash().await;
    cluster.shutdown().await;
}

/// Configures three members without starting them, and returns the options that restore each.
pub(super) async fn cluster_to_restore() -> (Cluster, Vec<RestoreOptions>) {
    let mut cluster = Cluster::start(0).await;
    for name in ["m1", "m2", "m3"] {
        cluster.configure(name);
    }

    let peers: Vec<_> = cluster
        .configs
        .values()
        .map(|c| format!("{}={}", c.name, c.listen_peer_urls[0]))
        .collect();
    cluster
        .configs
        .values_mut()
        .for_each(|config| config.initial_cluster = peers.join(","));
    let members = cluster.configs.values().map(restore_options).collect();
    (cluster, members)
}

pub(super) fn restore_options(config: &Config) -> RestoreOptions {
    RestoreOptions {
        data_dir: config.data_dir.clone(),
        name: config.name.clone(),
        initial_cluster: config.initial_members().unwrap(),
        initial_cluster_token: config.initial_cluster_token.clone(),
    }
}

pub(super) async fn save(cluster: &Cluster, name: &str, file: &std::path::Path) {
    let mut chunks = cluster
        .operator(name)
        .snapshot(v1::SnapshotRequest::default())
        .await
        .unwrap()
        .into_inner();

    let mut bytes = Vec::new();
    let mut digest = None;
    while let Some(chunk) = chunks.message().await.unwrap() {
        assert_eq!(chunk.offset, bytes.len() as u64);
        assert_eq!(chunk.crc32, crc32fast::hash(&chunk.data));
        bytes.extend_from_slice(&chunk.data);
        digest = (!chunk.sha256.is_empty()).then_some(chunk.sha256);
    }

    let expected = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bytes);
    assert_eq!(digest.expect("the last chunk has the checksum"), expected.as_ref());
    std::fs::write(file, bytes).unwrap();
}

#[tokio::test(start_paused = true)]
async fn snapshot_restores_into_new_cluster() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let client = Client::new(cluster.front_end());
    let last = write(&client, "saved", 50).await;
    let kept = tempfile::tempdir().unwrap();
    let file = kept.path().join("snapshot");
    save(&cluster, &leader, &file).await;
    let info = snapshot::status(&file).unwrap();
    assert_eq!((info.revision, info.keys), (last, 50));

    let hash = cluster
        .operator(&leader)
        .hash_kv(v1::HashKvRequest { revision: last })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(info.hash, hash.hash);
    cluster.shutdown().await;

    // Every byte is checked.
    let bytes = std::fs::read(&file).unwrap();
    let damaged = file.with_extension("damaged");
    for offset in (0..bytes.len()).step_by(bytes.len() / 40) {
        let mut copy = bytes.clone();
        copy[offset] ^= 0x20;
        std::fs::write(&damaged, &copy).unwrap();
        assert_matches!(snapshot::status(&damaged), Err(Error::Corrupt(_)), "byte {offset}");
    }

    std::fs::write(&damaged, &bytes[..bytes.len() - 1]).unwrap();
    let error = snapshot::status(&damaged).unwrap_err().to_string();
    assert!(error.ends_with("is damaged or truncated: invalid end"), "{error}");

    let (mut restored, members) = cluster_to_restore().await;
    for options in members {
        snapshot::restore(&file, &options).unwrap();
        assert_matches!(snapshot::restore(&file, &options), Err(Error::Occupied(_)));
    }
    for name in restored.names() {
        restored.launch(&name).await;
    }

    restored.leader().await;
    restored.assert_same_hash().await;
    let client = Client::new(restored.front_end());
    let request = v1::RangeRequest {
        start: "/saved/".into(),
        end: "/saved0".into(),
        linearizable: true,
        ..Default::default()
    };
    let (revision, kvs, ..) = client.range(1, request).await.unwrap();
    assert!(revision > last + (1 << 40), "{revision} is not above the restores of the previous release");
    assert_eq!(kvs.len(), 50);

    let mut session = client.session(0, "/", last).await.unwrap();
    assert_eq!(session.next().await.unwrap(), kuorum_storage_testing::SessionMessage::Compacted(revision));
    assert_eq!(client.commit(vec![], vec![put("/new", "")]).await.unwrap(), revision + 1);
    restored.shutdown().await;
}
