//! Tests a front-end whose member sends events out of order.

use kuorum_cache::watch::{ChunkLimits, JsonLines, WatchError, WatchStart};
use kuorum_proto::v1;
use tokio::time::timeout_at;

use crate::failover::{deadline, front_end, packed, read, watch};
use crate::fake::Cluster;

const THING: &str = "/registry/core/things/a";

fn put_at(revision: u64) -> v1::Event {
    v1::Event {
        key: THING.into(),
        value: packed("a"),
        revision,
        ..Default::default()
    }
}

/// Sends events with these revisions to a front-end at revision 2, whose resource has last changed at revision 1.
async fn assert_reloads_without(revisions: &[u64]) {
    let cluster = Cluster::new();
    cluster.put(THING, packed("a"));
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;

    cluster.put("/registry/core/others/b", packed("b"));
    assert_eq!(cache.fence(deadline()).await, Ok(2));
    let mut watcher = watch(&resource, WatchStart::After(1)).await;

    cluster.forge_events(revisions.iter().copied().map(put_at).collect());
    let next = timeout_at(deadline(), watcher.chunk(&JsonLines, ChunkLimits::default())).await;
    assert_eq!(next.unwrap(), Err(WatchError::Closed));

    assert_eq!(cache.fence(deadline()).await, Ok(2));
    assert_eq!(resource.view().unwrap().get_key("a").unwrap().revision(), 1);
    assert_eq!(cache.check_invariants(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn no_part_of_an_unordered_batch_is_applied() {
    assert_reloads_without(&[4, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn an_event_that_arrives_after_its_fence_is_not_applied() {
    assert_reloads_without(&[2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_is_skipped_and_watches_go_on() {
    let cluster = Cluster::new();
    let first = cluster.put(THING, packed("a"));
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    let mut watcher = watch(&resource, WatchStart::After(first)).await;

    cluster.forge_events(vec![put_at(first)]);
    let second = cluster.put(THING, packed("a"));
    assert_eq!(read(&mut watcher, 1).await, [("MODIFIED".to_owned(), "a".to_owned(), second)]);
}
