//! Tests a front-end whose store is restored or goes back in time.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use kuorum_cache::watch::{ChunkLimits, JsonLines, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{Cache, Config, Resource, ResourceSpec, SnapshotError, StoreError, Txn, value};
use tokio::time::Instant;

use crate::fake::Cluster;

const KEPT: &str = "/registry/core/things/kept";
const LOST: &str = "/registry/core/things/lost";

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

fn object() -> Bytes {
    value::pack(br#"{"metadata":{"name":"x"}}"#, r#"{"metadata":{"#.len() as u32)
}

/// Returns a store with one member and two objects, a front-end that has loaded them, and an idle watch.
async fn start() -> (Cluster, Cache, Resource, Watcher) {
    let cluster = Cluster::new();
    cluster.put(KEPT, object());
    let revision = cluster.put(LOST, object());
    let connect = cluster.clone();
    let cache = Cache::connect(Config::new(vec![Cluster::url(0)], move |url| connect.clone().connect(url)));
    let spec = ResourceSpec {
        prefix: "/registry/core/things/".into(),
        namespaced: false,
        fields: Vec::new(),
    };
    let resource = cache.register(spec);
    cache.start();
    cache.wait_ready().await;

    let watcher = resource
        .watch(WatchStart::After(revision), Scope::default(), None, deadline())
        .await
        .unwrap();
    (cluster, cache, resource, watcher)
}

async fn assert_expires(mut watcher: Watcher) {
    let next = tokio::time::timeout_at(deadline(), watcher.chunk(&JsonLines, ChunkLimits::default())).await;
    assert_matches!(next, Ok(Err(WatchError::Expired { .. } | WatchError::HistoryLost)));
}

#[tokio::test(start_paused = true)]
async fn nothing_of_the_old_history_outlives_a_restore() {
    let (cluster, cache, resource, watcher) = start().await;
    let first_page = resource.view().unwrap().snapshot();
    resource.retain(&first_page);
    let old_revision = cache.revision();
    cluster.set_down(&[0]);

    // The transaction is queued at the first poll, before the member is back.
    let in_flight = cache.commit(Txn::create("/registry/core/things/in-flight", object()), deadline());
    let (outcome, ()) = tokio::join!(biased; in_flight, async {
        cluster.restore(&[KEPT], 1000);
        cluster.set_down(&[]);
    });
    assert_matches!(outcome, Err(StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_)));

    assert_expires(watcher).await;
    cache
        .commit(Txn::create("/registry/core/things/new", object()), deadline())
        .await
        .unwrap();
    assert_eq!(cache.fence(deadline()).await, Ok(1001));

    let snapshot = resource.view().unwrap().snapshot();
    assert_eq!(snapshot.iter().map(|object| object.key()).collect::<Vec<_>>(), ["kept", "new"]);
    let next_page = resource.snapshot_at(old_revision, deadline()).await;
    assert!(matches!(next_page, Err(SnapshotError::Compacted { .. })));
}

#[tokio::test(start_paused = true)]
async fn front_end_is_out_of_service_while_the_store_lacks_what_it_has_seen() {
    let (cluster, cache, resource, watcher) = start().await;
    cluster.set_rolled_back(true);
    cluster.disconnect(0);
    assert_expires(watcher).await;
    assert!(!cache.ready());

    cluster.set_rolled_back(false);
    cluster.restore(&[KEPT], 1000);
    tokio::time::timeout_at(deadline(), cache.wait_ready()).await.unwrap();
    assert_eq!((cache.revision(), resource.view().unwrap().snapshot().len()), (1000, 1));
}

#[tokio::test(start_paused = true)]
async fn only_the_revisions_that_the_store_has_skipped_expire() {
    let (cluster, cache, resource, mut resumed) = start().await;
    let watch = async |revision| {
        resource
            .watch(WatchStart::After(revision), Scope::default(), None, deadline())
            .await
    };
    let kept = cache.revision();
    let lost = kept + 10;
    let mut early = watch(lost).await.unwrap();

    cluster.skip_to(1000);
    assert!(cache.wait_for_revision(cluster.put(KEPT, object()), deadline()).await);

    assert_eq!(early.synced_revision(), None, "a bookmark would carry the client across");
    assert_expires(early).await;
    assert_eq!(watch(lost).await.err(), Some(WatchError::Expired { requested: lost, oldest: 1000 }));
    assert!(matches!(resource.snapshot_in_memory(lost), Err(SnapshotError::Compacted { .. })));
    let next_page = resource.range_at(lost, &Scope::default(), "").next_batch(1, deadline()).await;
    assert!(matches!(next_page, Err(SnapshotError::Compacted { .. })));

    for watcher in [&mut resumed, &mut watch(kept).await.unwrap(), &mut watch(1000).await.unwrap()] {
        assert_eq!(watcher.chunk(&JsonLines, ChunkLimits::default()).await.unwrap().revision, 1001);
    }
    assert_eq!(resource.snapshot_at(kept, deadline()).await.unwrap().len(), 2);
}
