//! The history's identity: which positions a member serves, and what a restore does.

use std::path::{Path, PathBuf};

use futures_util::stream;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::{self, Fingerprint, HistoryIdentity, Position};
use kuorum_storage_testing::{Client, SessionMessage, put};
use kuorum_test_support::wait::{TIMEOUT, until_some};
use tonic::Code;
use tonic::transport::Channel;

use super::cluster::Cluster;
use super::embedded;
use super::format::unpack;
use super::snapshots::{restore_options, save};
use crate::snapshot;

/// Waits until a member's status satisfies `condition`.
pub(super) async fn wait_for_status(
    cluster: &Cluster,
    name: &str,
    condition: impl Fn(&v1::StatusResponse) -> bool,
) -> v1::StatusResponse {
    let status = async || {
        cluster
            .operator(name)
            .status(v1::StatusRequest::default())
            .await
            .map(tonic::Response::into_inner)
    };
    until_some("the status", async || status().await.ok().filter(&condition)).await
}

pub(super) async fn identity(cluster: &Cluster, name: &str) -> HistoryIdentity {
    wait_for_status(cluster, name, |status| status.history.unwrap().id != 0)
        .await
        .history
        .unwrap()
}

/// Returns the code with which a member responds to a range at `position`.
pub(super) async fn read_at(channel: &Channel, position: &Position) -> Code {
    let request = v1::RangeRequest {
        start: "/a".into(),
        position: Some(position.clone()),
        ..Default::default()
    };
    StoreClient::new(channel.clone())
        .range(request)
        .await
        .map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Returns whether the leader evaluates a transaction at `position`.
async fn writes_at(channel: &Channel, position: &Position) -> bool {
    let txns = vec![v1::Txn { seq: 1, compares: Vec::new(), ops: vec![put("/written", "")] }];
    let request = v1::WriteRequest {
        client_id: vec![9; 16].into(),
        acked_below: 0,
        txns,
        position: Some(position.clone()),
    };
    let mut responses = StoreClient::new(channel.clone())
        .write(stream::iter([request]))
        .await
        .unwrap()
        .into_inner();
    !responses.message().await.unwrap().unwrap().results.is_empty()
}

#[tokio::test(start_paused = true)]
async fn only_a_prefix_of_the_own_history_is_served() {
    let cluster = Cluster::start(1).await;
    let history = identity(&cluster, "m1").await;
    let channel = cluster.front_end().remove(0);
    let client = Client::new(cluster.front_end());
    let revision = client.commit(vec![], vec![put("/a", "1"), put("/b", "2")]).await.unwrap();
    let fingerprints = vec![Fingerprint::new(revision, b"/b", b"2")];
    let seen = Position { history: Some(history), revision, fingerprints };
    let of = |history| Position { history: Some(history), ..seen.clone() };

    for served in [seen.clone(), of(HistoryIdentity::default())] {
        assert_eq!(read_at(&channel, &served).await, Code::Ok);
    }

    for other in
        [HistoryIdentity { id: history.id ^ 1, ..history }, HistoryIdentity { cluster_id: 1, id: 0, ..history }]
    {
        assert_eq!(read_at(&channel, &of(other)).await, Code::FailedPrecondition);
        assert!(!writes_at(&channel, &of(other)).await);
    }

    let unnamed = Position { revision: revision + 1, ..of(HistoryIdentity::default()) };
    assert_eq!(read_at(&channel, &unnamed).await, Code::Aborted);
    assert_eq!(read_at(&channel, &Position { revision: u64::MAX, ..seen.clone() }).await, Code::Aborted);

    let status = wait_for_status(&cluster, "m1", |_| true).await;
    assert_eq!((status.history, status.revision), (Some(history), revision), "nothing has changed");

    assert!(writes_at(&channel, &seen).await);
    cluster
        .operator("m1")
        .compact(v1::CompactRequest { revision: revision + 1 })
        .await
        .unwrap();
    assert_eq!(read_at(&channel, &seen).await, Code::Ok, "compacted events are no rollback");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn write_from_another_past_begins_a_new_history_once() {
    let cluster = Cluster::start(1).await;
    let history = identity(&cluster, "m1").await;
    let channel = cluster.front_end().remove(0);
    let client = Client::new(cluster.front_end());
    let revision = client.commit(vec![], vec![put("/a", "1")]).await.unwrap();
    let mut session = client.session(0, "/", revision).await.unwrap();
    session.fence().await.unwrap();

    let fingerprints = vec![Fingerprint::new(revision, b"/a", b"another value")];
    let other_past = Position { history: Some(history), revision, fingerprints };
    assert!(!writes_at(&channel, &other_past).await);

    let renewed = identity(&cluster, "m1").await;
    assert!(renewed.id != history.id && renewed.first_revision > revision, "{renewed:?}");
    assert_eq!(session.next().await.unwrap(), SessionMessage::Compacted(renewed.first_revision));
    assert_eq!(read_at(&channel, &other_past).await, Code::FailedPrecondition);
    assert_eq!(client.commit(vec![], vec![put("/b", "")]).await.unwrap(), renewed.first_revision + 1);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn lagging_member_is_no_rollback() {
    let mut cluster = Cluster::start(3).await;
    let history = identity(&cluster, "m3").await;
    cluster.stop("m3").await;

    let revision = Client::new(cluster.front_end())
        .commit(vec![], vec![put("/a", "1")])
        .await
        .unwrap();
    let seen = Position {
        history: Some(history),
        revision,
        fingerprints: vec![Fingerprint::new(revision, b"/a", b"1")],
    };

    cluster.stop("m1").await;
    cluster.stop("m2").await;
    cluster.launch("m3").await;
    let lagging = cluster.front_end().remove(2);
    assert_eq!(read_at(&lagging, &seen).await, Code::Unavailable);

    cluster.launch("m1").await;
    cluster.leader().await;
    assert_eq!(read_at(&lagging, &seen).await, Code::Ok);
    assert_eq!(identity(&cluster, "m1").await, history);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn member_restored_from_another_file_stays_out() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let client = Client::new(cluster.front_end());
    let files = ["earlier", "later"].map(|name| cluster.root.path().join(name));
    for file in &files {
        client.commit(vec![], vec![put("/a", "")]).await.unwrap();
        save(&cluster, &leader, file).await;
    }

    for name in cluster.names() {
        cluster.stop(&name).await;
    }

    for (name, file) in [("m1", &files[1]), ("m2", &files[1]), ("m3", &files[0])] {
        let config = &cluster.configs[name];
        std::fs::remove_dir_all(&config.data_dir).unwrap();
        snapshot::restore(file, &restore_options(config)).unwrap();
        cluster.launch(name).await;
    }

    let history = identity(&cluster, "m1").await;
    assert_eq!(identity(&cluster, "m2").await, history);
    assert_eq!(read_at(&cluster.front_end()[2], &Position::default()).await, Code::Unavailable);

    let odd = wait_for_status(&cluster, "m3", |_| true).await;
    assert!(odd.errors.iter().any(|error| error.contains("same snapshot file")), "{odd:?}");
    assert!(odd.history.unwrap().conflicts_with(&history));
    cluster.shutdown().await;
}

/// Saves a snapshot of three members with one key, and stops them.
async fn stopped_with_snapshot() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let file = cluster.root.path().join("snapshot");
    Client::new(cluster.front_end())
        .commit(vec![], vec![put("/saved", "")])
        .await
        .unwrap();
    save(&cluster, &leader, &file).await;

    for name in cluster.names() {
        cluster.stop(&name).await;
    }
    (cluster, file)
}

async fn restore_and_launch(cluster: &mut Cluster, file: &Path, names: &[&str]) {
    for name in names {
        let config = &cluster.configs[*name];
        std::fs::remove_dir_all(&config.data_dir).unwrap();
        snapshot::restore(file, &restore_options(config)).unwrap();
        cluster.launch(name).await;
    }
}

async fn wait_for_error(cluster: &Cluster, name: &str, text: &str) -> v1::StatusResponse {
    wait_for_status(cluster, name, |status| status.errors.iter().any(|error| error.contains(text))).await
}

#[tokio::test(start_paused = true)]
async fn member_left_over_from_an_equal_restore_does_not_undo_the_next_one() {
    for is_running_meanwhile in [true, false] {
        let (mut cluster, file) = stopped_with_snapshot().await;
        restore_and_launch(&mut cluster, &file, &["m1", "m2", "m3"]).await;
        Client::new(cluster.front_end())
            .commit(vec![], vec![put("/undone", "")])
            .await
            .unwrap();

        let first = identity(&cluster, "m3").await;
        cluster.stop("m1").await;
        cluster.stop("m2").await;
        if !is_running_meanwhile {
            cluster.stop("m3").await;
        }

        restore_and_launch(&mut cluster, &file, &["m1", "m2"]).await;
        assert_ne!(identity(&cluster, "m1").await, first);

        if !is_running_meanwhile {
            cluster.launch("m3").await;
        }
        assert_eq!(wait_for_error(&cluster, "m3", "this member is left over").await.history, Some(first));
        assert_eq!(wait_for_status(&cluster, "m1", |_| true).await.live_keys, 1);
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_whose_clocks_were_ahead_at_the_restore_form_a_quorum() {
    let (mut cluster, file) = stopped_with_snapshot().await;
    // Whichever is elected, its history seems to begin before the other's restore.
    for (name, hours) in [("m1", 1), ("m2", 2)] {
        let config = &cluster.configs[name];
        std::fs::remove_dir_all(&config.data_dir).unwrap();
        snapshot::restore(&file, &restore_options(config)).unwrap();
        let ahead_us = (crate::wall_clock_ms() + hours * 3_600_000) * 1000;
        std::fs::write(config.data_dir.join("RESTORED"), ahead_us.to_string()).unwrap();
        cluster.launch(name).await;
    }
    assert_eq!(identity(&cluster, "m1").await, identity(&cluster, "m2").await);

    Client::new(cluster.front_end())
        .commit(vec![], vec![put("/after", "")])
        .await
        .unwrap();
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn member_that_is_restored_late_joins_once() {
    let (mut cluster, file) = stopped_with_snapshot().await;
    restore_and_launch(&mut cluster, &file, &["m1", "m2"]).await;
    let history = identity(&cluster, "m1").await;
    restore_and_launch(&mut cluster, &file, &["m3"]).await;
    assert_eq!(identity(&cluster, "m3").await, history);

    cluster.leader().await;
    let mark = cluster.configs["m3"].data_dir.join("RESTORED");
    let guards_history = |_: &v1::StatusResponse| {
        std::fs::read_to_string(&mark).is_ok_and(|time| time.trim() == history.first_revision.to_string())
    };
    wait_for_status(&cluster, "m3", guards_history).await;

    cluster.stop("m3").await;
    restore_and_launch(&mut cluster, &file, &["m3"]).await;
    assert_eq!(
        wait_for_error(&cluster, "m3", "was restored after the history")
            .await
            .history
            .unwrap()
            .id,
        0
    );
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn upgraded_store_gets_an_id_and_keeps_its_revision_until_the_level_is_raised() {
    let root = tempfile::tempdir().unwrap();
    let data = unpack(2, root.path()).join("data");
    let mut ids = Vec::new();

    for is_last in [false, true] {
        let store = embedded::start(&data).await.unwrap();
        let mut progress = store.member.store.hub().progress();
        let named = progress.wait_for(|_| store.member.store.counters().history.id != 0);
        tokio::time::timeout(TIMEOUT, named).await.unwrap().map(drop).unwrap();
        let mut operator = ClusterClient::new(store.channel());
        let status = operator.status(v1::StatusRequest::default()).await.unwrap().into_inner();
        assert_eq!((status.feature_level, status.history.unwrap().first_revision), (1, 0));
        ids.push(status.history);

        let ahead = Position {
            history: status.history,
            revision: status.revision + 100,
            fingerprints: Vec::new(),
        };
        assert_eq!(read_at(&store.channel(), &ahead).await, Code::Aborted);
        assert!(!writes_at(&store.channel(), &ahead).await);

        if is_last {
            operator.raise_feature_level(v1::RaiseFeatureLevelRequest {}).await.unwrap();
            assert_eq!(read_at(&store.channel(), &ahead).await, Code::FailedPrecondition, "a new history has begun");
        }
        store.shutdown().await;
    }
    assert_eq!(ids[0], ids[1]);
}
