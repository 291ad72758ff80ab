//! Watchers that are behind the ring get every event, and what that costs the store.

use std::task::{Context, Poll, Waker};

use futures_util::future::join_all;
use kuorum_cache::watch::{ChunkLimits, EventType, Format, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{Cache, Field, Object, Resource, ResourceSpec, Txn, value};
use kuorum_cache_testing::{InMemory, MemoryBackend};
use tokio::time::{Duration, Instant, timeout, timeout_at};

const PODS: &str = "/registry/core/pods/";
/// About 80 old versions of this size fill the ring.
const LARGE: usize = 100 << 10;
/// More events than any test writes. It ends a loop that never waits, in which the paused clock reaches no deadline.
const EVENTS_MAX: usize = 1000;

struct Fixture(Cache);

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

impl Fixture {
    fn new() -> Self {
        let cache = Cache::memory();
        cache.start();
        Fixture(cache)
    }

    fn backend(&self) -> &MemoryBackend {
        self.0.memory_backend().unwrap()
    }

    /// The first call loads the Pods, as a new front-end does, which knows none of their earlier events.
    fn pods(&self) -> Resource {
        let node = Field::new("spec.nodeName", |pod| pod["node"].as_str().unwrap().to_owned());
        self.0
            .register(ResourceSpec { prefix: PODS.into(), namespaced: false, fields: vec![node] })
    }

    /// Writes Pods in one transaction. Each has the name of its node.
    async fn put(&self, nodes: &[u64], bytes: usize) {
        let txn = nodes.iter().fold(Txn::new(), |txn, node| {
            let json = format!(r#"{{"metadata":{{"name":"{node}"}},"node":"{node}","pad":"{}"}}"#, "x".repeat(bytes));
            txn.put(format!("{PODS}{node}"), value::pack(json.as_bytes(), 13))
        });
        self.0.commit(txn, deadline()).await.unwrap();
    }

    /// Changes the Pods of `nodes` nodes in turn.
    async fn churn(&self, changes: u64, nodes: u64, bytes: usize) {
        for change in 0..changes {
            self.put(&[change % nodes], bytes).await;
        }
    }

    async fn watch(&self, after: u64, node: Option<u64>) -> Watcher {
        let scope = Scope {
            field: node.map(|node| (0, node.to_string())),
            ..Scope::default()
        };
        self.pods()
            .watch(WatchStart::After(after), scope, None, deadline())
            .await
            .unwrap()
    }
}

/// Encodes only the revision of an event.
struct Revision;

impl Format for Revision {
    fn id(&self) -> u64 {
        1
    }

    fn line(&self, _: EventType, object: &Object, out: &mut Vec<u8>) {
        out.extend(object.revision().to_le_bytes());
    }
}

async fn next(watcher: &mut Watcher) -> Result<u64, WatchError> {
    let chunk = watcher.chunk(&Revision, ChunkLimits { events: 1, ..ChunkLimits::default() });
    let chunk = timeout_at(deadline(), chunk).await.expect("an event arrives")?;
    Ok(u64::from_le_bytes(chunk.bytes[..].try_into().unwrap()))
}

/// Reads until the watcher is idle, which is when the paused clock advances.
async fn drain(watcher: &mut Watcher) -> Vec<u64> {
    let mut revisions = Vec::new();
    while let Ok(revision) = timeout(Duration::from_secs(30), next(watcher)).await {
        revisions.push(revision.unwrap());
        assert!(revisions.len() < EVENTS_MAX, "the events do not end");
    }
    revisions
}

#[tokio::test(start_paused = true)]
async fn kubelets_share_one_pass_and_then_read_only_their_own_events() {
    let fixture = Fixture::new();
    fixture.churn(300, 100, LARGE).await;
    let mut watchers = join_all((0..500).map(|node| fixture.watch(0, Some(node)))).await;

    for (node, seen) in (0..).zip(join_all(watchers.iter_mut().map(drain)).await) {
        assert_eq!(
            seen,
            if node < 100 {
                vec![node + 1, node + 101, node + 201]
            } else {
                Vec::new()
            }
        );
    }
    assert!(watchers.iter_mut().all(|watcher| watcher.synced_revision() == Some(300)));

    let reads = fixture.backend().take_past_reads();
    assert!(reads.rows < 2 * 300 && reads.concurrent_max <= 32, "{reads:?}");
}

#[tokio::test(start_paused = true)]
async fn a_history_that_fits_into_the_ring_is_read_once() {
    let fixture = Fixture::new();
    fixture.churn(50, 10, 10).await;
    let mut watchers = join_all((0..50).rev().map(|after| fixture.watch(after, None))).await;
    for (after, seen) in (0..50).rev().zip(join_all(watchers.iter_mut().map(drain)).await) {
        assert_eq!(seen, Vec::from_iter(after + 1..=50));
    }
    assert_eq!(fixture.backend().take_past_reads().rows, 50);
}

#[tokio::test(start_paused = true)]
async fn an_informer_reads_the_history_once_and_at_its_own_pace() {
    let fixture = Fixture::new();
    fixture.churn(200, 1, LARGE).await;
    let mut watcher = fixture.watch(0, None).await;
    assert_eq!(next(&mut watcher).await, Ok(1));
    assert_eq!((fixture.backend().take_past_reads().rows, watcher.synced_revision()), (6, None));
    assert_eq!(drain(&mut watcher).await, Vec::from_iter(2..=200));
    assert_eq!(fixture.backend().take_past_reads().rows, 194);
}

#[tokio::test(start_paused = true)]
async fn stalled_watchers_hold_few_large_batches_and_no_turn() {
    let fixture = Fixture::new();
    fixture.pods();
    fixture.churn(200, 1, LARGE).await;

    // Watchers at the same revision would share their read.
    let mut stalled = join_all((1..=100).map(|after| fixture.watch(after, None))).await;
    for watcher in &mut stalled {
        assert!(
            watcher
                .poll_chunk(&mut Context::from_waker(Waker::noop()), &Revision, ChunkLimits::default())
                .is_pending()
        );
    }
    assert_eq!(drain(&mut fixture.watch(0, None).await).await.len(), 200);

    let reads = fixture.backend().take_past_reads();
    assert_eq!(reads.rows - reads.requests, 32 * 5, "32 batches have six events, and the others one");
}

#[tokio::test(start_paused = true)]
async fn a_watcher_that_pauses_within_a_transaction_misses_nothing() {
    let fixture = Fixture::new();
    fixture.backend().share_revisions();
    let mut watcher = fixture.watch(0, None).await;
    for first in [1, 102] {
        fixture.put(&[0, 1, 2], LARGE).await;
        assert_eq!(next(&mut watcher).await, Ok(first));
        fixture.churn(100, 1, LARGE).await;
        assert_eq!(drain(&mut watcher).await, Vec::from_iter([first].into_iter().chain(first..=first + 100)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_converting_watcher_is_shown_each_missed_object_before_its_event() {
    let fixture = Fixture::new();
    let mut watcher = fixture.watch(0, None).await;
    fixture.churn(100, 1, LARGE).await;

    let mut staged = Vec::new();
    let mut delivered = Vec::new();
    while staged.len() < 100 {
        let staging = std::future::poll_fn(|cx| watcher.poll_stage(cx));
        let objects = timeout_at(deadline(), staging).await.expect("objects are staged").unwrap();
        staged.extend(objects.iter().map(|object| object.revision()));
        let mut cx = Context::from_waker(Waker::noop());
        while let Poll::Ready(chunk) = watcher.poll_chunk(&mut cx, &Revision, ChunkLimits::default()) {
            delivered.push(chunk.unwrap().revision);
            assert!(delivered.len() < EVENTS_MAX, "the events do not end");
        }
        assert_eq!(delivered, staged);
    }
    assert_eq!(delivered, Vec::from_iter(1..=100));
}

#[tokio::test(start_paused = true)]
async fn only_the_compaction_of_a_missed_event_expires_a_watcher() {
    let fixture = Fixture::new();
    let mut overtaken = fixture.watch(0, Some(0)).await;
    let mut unaffected = fixture.watch(0, Some(1)).await;
    fixture.churn(2, 2, 10).await;
    fixture.churn(100, 1, LARGE).await;
    fixture.backend().compact(1);
    assert_eq!(next(&mut overtaken).await, Err(WatchError::Expired { requested: 0, oldest: 1 }));
    assert_eq!(drain(&mut unaffected).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_waits_for_an_unavailable_store() {
    for node in [None, Some(0)] {
        let fixture = Fixture::new();
        fixture.churn(3, 1, 10).await;
        fixture.backend().set_reads_unavailable(true);
        let mut watcher = fixture.watch(0, node).await;
        assert_eq!((drain(&mut watcher).await, watcher.synced_revision()), (Vec::new(), None));
        assert!(fixture.backend().take_past_reads().requests <= 31);

        fixture.backend().set_reads_unavailable(false);
        assert_eq!(drain(&mut watcher).await, [1, 2, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_cache_ends_its_watches_after_their_events() {
    let fixture = Fixture::new();
    fixture.churn(3, 1, 10).await;
    let watchers = [(fixture.watch(0, None).await, vec![1, 2, 3]), (fixture.watch(3, None).await, Vec::new())];
    fixture.0.unregister(PODS);
    for (mut watcher, expected) in watchers {
        let mut delivered = Vec::new();
        let end = loop {
            match next(&mut watcher).await {
                Ok(revision) => delivered.push(revision),
                Err(end) => break end,
            }
        };
        assert_eq!((delivered, end, watcher.synced_revision()), (expected, WatchError::Finished, None));
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_events_are_not_kept_for_a_watcher_that_stalls() {
    let fixture = Fixture::new();
    let mut watcher = fixture.watch(0, None).await;
    fixture.churn(3, 1, 10).await;
    fixture.0.unregister(PODS);
    tokio::time::sleep(Duration::from_secs(121)).await;
    assert_eq!(next(&mut watcher).await, Err(WatchError::Closed));
}
