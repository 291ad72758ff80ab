//! Tests a front-end whose members are far away, behind slow links, or only partly reachable.

use std::assert_matches;
use std::time::Duration;

use kuorum_cache::watch::WatchStart;
use kuorum_cache::{Cache, CommitOutcome, StoreError, Txn};
use kuorum_test_support::wait;
use tokio::time::{Instant, sleep};

use crate::failover::{deadline, front_end, packed, read, watch};
use crate::fake::{Cluster, Link, ReadFault};

const KEY: &str = "/registry/core/things/a";
const FAR: Link = Link { delay: Duration::from_millis(10), bytes_per_second: None };
const ONE_MEGABIT: Link = Link { delay: Duration::ZERO, bytes_per_second: Some(125_000) };

async fn put(cache: &Cache) -> Result<CommitOutcome, StoreError> {
    cache.commit(Txn::new().put(KEY.to_owned(), packed("a")), deadline()).await
}

/// Waits until both the session and the writes go to `member`.
async fn wait_for_entrance(cluster: &Cluster, cache: &Cache, member: usize) {
    wait::until_true("the expected entrance", async || {
        put(cache).await.unwrap();
        (cluster.session_member(), cluster.write_member()) == (member, member)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_nearest_member_is_the_entrance_unless_it_lags() {
    let cluster = Cluster::new();
    [0, 2].into_iter().for_each(|member| cluster.set_link(member, FAR));
    let (cache, _) = front_end(&cluster);
    wait_for_entrance(&cluster, &cache, 1).await;

    cluster.break_reads(1, ReadFault::Hang);
    cache.fence(Instant::now() + Duration::from_millis(1500)).await.unwrap();
    wait_for_entrance(&cluster, &cache, 0).await;
    cluster.repair_reads(1);
    wait_for_entrance(&cluster, &cache, 1).await;
}

#[tokio::test(start_paused = true)]
async fn writes_go_through_a_follower_while_the_leader_is_unreachable() {
    let cluster = Cluster::new();
    let (cache, _) = front_end(&cluster);
    wait_for_entrance(&cluster, &cache, 0).await;
    cluster.set_down(&[0]);
    for _ in 0..20 {
        put(&cache).await.unwrap();
        assert!(cache.available());
        sleep(Duration::from_secs(1)).await;
    }

    cluster.set_down(&[]);
    wait_for_entrance(&cluster, &cache, 0).await;
}

#[tokio::test(start_paused = true)]
async fn the_session_leaves_a_follower_for_as_long_as_it_cannot_forward() {
    let cluster = Cluster::new();
    [0, 2].into_iter().for_each(|member| cluster.set_link(member, FAR));
    let (cache, resource) = front_end(&cluster);
    wait_for_entrance(&cluster, &cache, 1).await;
    let before = cache.fence(deadline()).await.unwrap();
    let mut watcher = watch(&resource, WatchStart::After(before)).await;

    cluster.set_not_forwarding(&[1]);
    let start = Instant::now();
    let written = put(&cache).await;
    assert_matches!(written, Ok(CommitOutcome::Committed(revision)) if revision == before + 1);
    assert!(start.elapsed() < Duration::from_secs(2), "{:?}", start.elapsed());
    assert_eq!((cluster.session_member(), cluster.write_member()), (0, 0));
    assert_eq!(read(&mut watcher, 1).await, [("MODIFIED".to_owned(), "a".to_owned(), before + 1)]);

    // The follower is tried again after 10 s and after 20 s more. Each try takes two sessions.
    let sessions = cluster.session_count();
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(50) {
        put(&cache).await.unwrap();
        assert!(cache.available());
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(cluster.session_count() - sessions, 4);

    cluster.set_not_forwarding(&[]);
    wait_for_entrance(&cluster, &cache, 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_forward_is_left_without_any_write() {
    let cluster = Cluster::new();
    [0, 2].into_iter().for_each(|member| cluster.set_link(member, FAR));
    cluster.set_not_forwarding(&[1]);
    let (cache, _) = front_end(&cluster);
    for member in [1, 0] {
        wait::until_true("the session to move", async || cluster.session_member() == member).await;
        assert!(cache.available());
    }
}

#[tokio::test(start_paused = true)]
async fn followers_that_cannot_forward_leave_a_front_end_unready_until_it_reaches_the_leader() {
    let cluster = Cluster::new();
    cluster.set_not_forwarding(&[1, 2]);
    cluster.set_down(&[0]);
    let (cache, _) = front_end(&cluster);
    cache.wait_ready().await;
    wait::until_true("the loss to be noticed without a write", async || !cache.available()).await;
    cache.fence(deadline()).await.unwrap();
    let error = put(&cache).await.unwrap_err().to_string();
    assert!(error.contains("a follower cannot forward to the leader"), "{error}");
    assert_eq!(cluster.session_count(), 1, "no other member is known to do better");

    cluster.set_down(&[]);
    wait::until_true("the recovery to be noticed without a write", async || cache.available()).await;
}

#[tokio::test(start_paused = true)]
async fn a_front_end_that_reaches_no_member_is_unready_sooner_than_during_an_election() {
    let is_cut_off: fn(&Cluster) = |cluster| cluster.set_down(&[0, 1, 2]);
    let has_no_quorum: fn(&Cluster) = |cluster| (0..3).for_each(|member| cluster.break_reads(member, ReadFault::Hang));
    for (fault, seconds) in [(is_cut_off, 2), (has_no_quorum, 5)] {
        let cluster = Cluster::new();
        let (cache, _) = front_end(&cluster);
        cache.fence(deadline()).await.unwrap();
        fault(&cluster);
        let start = Instant::now();
        let fenced = cache.fence(start + Duration::from_millis(10)).await;
        assert_matches!(fenced, Err(StoreError::Unavailable(_)));
        wait::until_true("the store to be unavailable", async || !cache.available()).await;
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn caches_are_stale_only_after_a_long_outage_and_watches_then_resume() {
    let cluster = Cluster::new();
    let before = cluster.put(KEY, packed("a"));
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    let start = Instant::now();
    cluster.set_down(&[0, 1, 2]);
    wait::until_true("stale caches", async || cache.is_stale()).await;
    assert!((9..=11).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());

    let missed = cluster.put(KEY, packed("a"));
    cluster.set_down(&[]);
    wait::until_true("current caches", async || !cache.is_stale()).await;
    let mut resumed = watch(&resource, WatchStart::After(before)).await;
    assert_eq!(read(&mut resumed, 1).await, [("MODIFIED".to_owned(), "a".to_owned(), missed)]);
}

#[tokio::test(start_paused = true)]
async fn a_fence_waits_behind_an_event_that_takes_longer_than_any_timeout() {
    let cluster = Cluster::new();
    (0..3).for_each(|member| cluster.set_link(member, ONE_MEGABIT));
    let (cache, _) = front_end(&cluster);
    cache.wait_ready().await;
    let start = Instant::now();
    let revision = cluster.put(KEY, packed(&"a".repeat(1_500_000)));
    assert_eq!(cache.fence(deadline()).await, Ok(revision));
    assert!((12..15).contains(&start.elapsed().as_secs()), "sent once, and not in {:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_write_is_not_sent_to_members_that_refuse_it() {
    let cluster = Cluster::new();
    cluster.set_not_forwarding(&[1, 2]);
    (0..3).for_each(|member| cluster.set_link(member, FAR));
    let (cache, _) = front_end(&cluster);
    wait_for_entrance(&cluster, &cache, 0).await;

    cluster.set_down(&[0]);
    let (written, ()) = tokio::join!(put(&cache), async {
        sleep(Duration::from_secs(3)).await;
        cluster.set_leader(2);
    });
    assert_matches!(written, Ok(CommitOutcome::Committed(_)));
    assert_eq!(cluster.refused_txn_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_front_end_without_a_member_does_not_wait_for_one_that_is_frozen() {
    const FROZEN: Link = Link { delay: Duration::from_secs(3600), bytes_per_second: None };

    let cluster = Cluster::new();
    let (cache, resource) = front_end(&cluster);
    wait_for_entrance(&cluster, &cache, 0).await;
    let mut watcher = watch(&resource, WatchStart::After(cache.revision())).await;

    // The leader is tried first. The one member that responds is a follower, so no news of a leader ends that attempt.
    [0, 1].into_iter().for_each(|member| cluster.set_link(member, FROZEN));
    (0..3).for_each(|member| cluster.disconnect(member));
    let start = Instant::now();
    cluster.put(KEY, packed("a"));

    read(&mut watcher, 1).await;
    assert!(start.elapsed() < Duration::from_millis(700), "{:?}", start.elapsed());
    assert_eq!(cluster.session_member(), 2);
}
