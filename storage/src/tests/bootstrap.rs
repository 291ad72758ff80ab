//! Members without data: cluster bootstrap in any start order, and wiped data directories.

use kuorum_proto::v1;
use kuorum_storage_testing::{Client, put};
use kuorum_test_support::wait::{until_some, until_true};

use super::cluster::Cluster;
use super::snapshots::save;
use crate::snapshot::{self, RestoreOptions};

/// A cluster whose members are configured and not started.
async fn unstarted(members: usize) -> Cluster {
    let mut cluster = Cluster::start(0).await;
    for i in 1..=members {
        cluster.configure(&format!("m{i}"));
    }

    let initial: Vec<_> = cluster
        .configs
        .values()
        .map(|c| format!("{}={}", c.name, c.listen_peer_urls[0]))
        .collect();
    for config in cluster.configs.values_mut() {
        config.initial_cluster = initial.join(",");
    }
    cluster
}

async fn status(cluster: &Cluster, name: &str) -> Result<v1::StatusResponse, tonic::Status> {
    cluster
        .operator(name)
        .status(v1::StatusRequest::default())
        .await
        .map(tonic::Response::into_inner)
}

async fn members(cluster: &Cluster, name: &str) -> Vec<v1::Member> {
    cluster
        .operator(name)
        .member_list(v1::MemberListRequest {})
        .await
        .unwrap()
        .into_inner()
        .members
}

/// Empties a member's directory.
fn wipe(cluster: &Cluster, name: &str) {
    std::fs::remove_dir_all(&cluster.configs[name].data_dir).unwrap();
}

/// Waits until a member has a vote.
async fn wait_until_voter(cluster: &Cluster, via: &str, name: &str) {
    until_true("the member has a vote", async || {
        members(cluster, via).await.iter().any(|m| m.name == name && !m.learner)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn majority_bootstraps_the_cluster_on_request() {
    let mut cluster = unstarted(3).await;
    cluster
        .configs
        .values_mut()
        .for_each(|config| config.bootstrap_with_majority = true);
    cluster.launch("m1").await;

    let has_no_data = async || status(&cluster, "m1").await.is_err_and(|s| s.message().contains("no data yet"));
    until_true("the member reports that it has no data yet", has_no_data).await;
    cluster.stop("m1").await;
    cluster.launch("m1").await;
    cluster.launch("m2").await;
    cluster.leader().await;
    let client = Client::new(cluster.front_end());
    client.commit(vec![], vec![put("/a", "")]).await.unwrap();

    // The last member starts much later and is a voter.
    cluster.launch("m3").await;
    cluster.assert_same_hash().await;
    let listed = members(&cluster, "m3").await;
    assert!(listed.len() == 3 && listed.iter().all(|m| !m.learner && !m.client_urls.is_empty()), "{listed:?}");

    cluster.stop("m1").await;
    client.commit(vec![], vec![put("/b", "")]).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn initial_membership_has_all_client_urls() {
    let cluster = Cluster::start(3).await;
    // The call fails before bootstrap and never returns an empty list.
    let list = async || cluster.operator("m1").member_list(v1::MemberListRequest {}).await.ok();
    let listed = until_some("the first list of members", list).await.into_inner().members;
    assert!(listed.len() == 3 && listed.iter().all(|m| !m.client_urls.is_empty()), "{listed:?}");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_member_cannot_elect_a_leader_that_lacks_writes() {
    let mut cluster = Cluster::start(3).await;
    cluster.leader().await;
    let client = Client::new(cluster.front_end());
    client.commit(vec![], vec![put("/before", "")]).await.unwrap();
    cluster.stop("m2").await;

    let last = client.commit(vec![], vec![put("/acknowledged", "")]).await.unwrap();
    cluster.stop("m1").await;
    cluster.stop("m3").await;
    wipe(&cluster, "m3");

    cluster.launch("m2").await;
    cluster.launch("m3").await;
    let reason = cluster.wait_for_exit("m3").await;
    for part in ["\"m3\" has lost its data", "kuorum ctl member replace m3", "m2 knows the member"] {
        assert!(reason.contains(part) && !reason.contains('\n'), "{reason}");
    }
    assert_eq!(status(&cluster, "m2").await.unwrap().leader_id, 0);

    // Once the member with the write is back there is a quorum, and the wiped member can get a new id.
    cluster.launch("m1").await;
    cluster.leader().await;

    let id = members(&cluster, "m1").await.iter().find(|m| m.name == "m3").unwrap().id;
    cluster.operator("m2").member_replace(v1::MemberIdRequest { id }).await.unwrap();
    cluster.launch("m3").await;
    wait_until_voter(&cluster, "m1", "m3").await;
    let listed = members(&cluster, "m1").await;
    assert!(listed.len() == 3 && listed.iter().all(|m| m.id != id), "{listed:?}");

    cluster.assert_same_hash().await;
    let request = v1::RangeRequest {
        start: "/acknowledged".into(),
        linearizable: true,
        ..Default::default()
    };
    let (_, kvs, ..) = Client::new(cluster.front_end()).range(2, request).await.unwrap();
    assert_eq!(kvs.first().map(|kv| kv.mod_revision), Some(last));

    // The replacement is a voter, so another member can stop.
    cluster.stop("m1").await;
    client.commit(vec![], vec![put("/after", "")]).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn member_id_is_bound_to_one_directory() {
    let mut cluster = Cluster::start(1).await;
    cluster.leader().await;
    cluster.configure("m2");

    let peer_urls = cluster.configs["m2"].listen_peer_urls.clone();
    let initial = format!("{},m2={}", cluster.configs["m1"].initial_cluster, peer_urls[0]);
    cluster.configs.get_mut("m2").unwrap().initial_cluster = initial;
    cluster.launch("m2").await;
    let reason = cluster.wait_for_exit("m2").await;
    assert!(reason.contains("m1 has no member named \"m2\"") && reason.contains("member add m2"), "{reason}");

    let add = v1::MemberAddRequest {
        name: "m2".into(),
        peer_urls,
        client_urls: vec![],
        learner: true,
    };
    cluster.operator("m1").member_add(add).await.unwrap();

    let id = members(&cluster, "m1").await.iter().find(|m| m.name == "m2").unwrap().id;
    let rejected = cluster
        .operator("m1")
        .member_promote(v1::MemberIdRequest { id })
        .await
        .unwrap_err();
    assert!(rejected.message().contains("has not replicated any entries"), "{rejected}");

    cluster.launch("m2").await;
    cluster.assert_same_hash().await;
    assert!(members(&cluster, "m1").await.iter().any(|m| m.name == "m2" && m.learner), "the learner is not promoted");

    cluster.stop("m2").await;
    wipe(&cluster, "m2");
    cluster.launch("m2").await;
    let reason = cluster.wait_for_exit("m2").await;
    assert!(reason.contains("kuorum ctl member replace m2"), "{reason}");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn restored_directory_cannot_impersonate_lost_member() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let lost = cluster.names().into_iter().find(|name| *name != leader).unwrap();
    let client = Client::new(cluster.front_end());
    client.commit(vec![], vec![put("/saved", "")]).await.unwrap();

    let file = cluster.root.path().join("snapshot");
    save(&cluster, &leader, &file).await;
    cluster.stop(&lost).await;
    wipe(&cluster, &lost);

    // With the old cluster's token, which a restore should not have.
    let config = &cluster.configs[&lost];
    let options = RestoreOptions {
        data_dir: config.data_dir.clone(),
        name: lost.clone(),
        initial_cluster: config.initial_members().unwrap(),
        initial_cluster_token: config.initial_cluster_token.clone(),
    };

    snapshot::restore(&file, &options).unwrap();
    cluster.launch(&lost).await;
    client.commit(vec![], vec![put("/after", "")]).await.unwrap();
    until_true("the leader reports why replication is stalled", async || {
        let followers = status(&cluster, &leader).await.map(|s| s.followers).unwrap_or_default();
        followers
            .iter()
            .any(|f| f.name == lost && f.error.contains("another data directory"))
    })
    .await;
    assert_eq!(status(&cluster, &lost).await.unwrap().leader_id, 0);
    cluster.shutdown().await;
}
