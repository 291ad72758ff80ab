//! Memory that lists and watches pin is accounted for and stays within its budget.

use std::sync::{Arc, Weak};
use std::time::Duration;

use kuorum_cache::watch::{ChunkLimits, JsonLines, Scope, WatchStart, Watcher};
use kuorum_cache::{Cache, Object, Pinned, Resource, ResourceSpec, Snapshot, Txn, value};
use kuorum_cache_testing::InMemory;
use proptest::prelude::*;
use tokio::time::{Instant, timeout_at};

const KIB: usize = 1024;

struct Fixture {
    cache: Cache,
    resource: Resource,
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

impl Fixture {
    fn with_budget(bytes: usize) -> Self {
        let cache = Cache::memory();
        cache.memory_backend().unwrap().set_pinned_budget(bytes);
        let spec = ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: false,
            fields: Vec::new(),
        };
        let resource = cache.register(spec);
        cache.start();
        Fixture { cache, resource }
    }

    async fn put(&self, index: usize, bytes: usize) {
        let json = format!(r#"{{"metadata":{{"name":"{index}"}},"data":"{}"}}"#, "x".repeat(bytes));
        let txn = Txn::new().put(self.resource.key("", &index.to_string()), value::pack(json.as_bytes(), 13));
        self.cache.commit(txn, deadline()).await.unwrap();
    }

    /// Writes a new generation of 100 KiB.
    async fn rewrite(&self) {
        for index in 0..10 {
            self.put(index, 10 * KIB).await;
        }
    }

    async fn watch(&self, start: WatchStart) -> Watcher {
        self.resource.watch(start, Scope::default(), None, deadline()).await.unwrap()
    }
}

fn revisions(snapshot: &Snapshot) -> Vec<u64> {
    snapshot.iter().map(|object| object.revision()).collect()
}

#[derive(Clone, Debug)]
enum PinStep {
    Put(usize, usize),
    Pin,
    Release(prop::sample::Index),
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn every_old_version_is_counted_once(steps in prop::collection::vec(prop_oneof![
        3 => (0..6usize, 0..100usize).prop_map(|(index, bytes)| PinStep::Put(index, bytes)),
        1 => Just(PinStep::Pin),
        1 => any::<prop::sample::Index>().prop_map(PinStep::Release),
    ], 0..80)) {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(compare_with_snapshots(steps));
    }
}

async fn compare_with_snapshots(steps: Vec<PinStep>) {
    let fixture = Fixture::with_budget(usize::MAX);
    let mut held: Vec<(Pinned, Snapshot)> = Vec::new();
    for step in steps {
        match step {
            PinStep::Put(index, bytes) => fixture.put(index, bytes).await,
            PinStep::Pin => held.push((
                fixture.resource.pin(&fixture.resource.view().unwrap().snapshot()),
                fixture.resource.view().unwrap().snapshot(),
            )),
            PinStep::Release(which) if !held.is_empty() => drop(held.remove(which.index(held.len()))),
            PinStep::Release(_) => {}
        }

        let current = revisions(&fixture.resource.view().unwrap().snapshot());
        let versions = held.iter().flat_map(|(_, snapshot)| snapshot.iter());
        let old = versions.filter(|object| !current.contains(&object.revision()));
        let old: std::collections::BTreeMap<_, _> =
            old.map(|object| (object.revision(), object.memory_bytes())).collect();
        assert_eq!(fixture.cache.pinned().bytes, old.values().sum::<usize>());
    }
}

#[tokio::test]
async fn an_aborted_snapshot_is_read_from_the_store() {
    let fixture = Fixture::with_budget(150 * KIB);
    let mut lists = Vec::new();
    for _ in 0..10 {
        fixture.rewrite().await;
        let snapshot = fixture.resource.view().unwrap().snapshot();
        fixture.resource.retain(&snapshot);
        lists.push((snapshot.revision(), revisions(&snapshot)));
    }
    assert_eq!(fixture.cache.pinned().aborts, 7);

    for (revision, expected) in lists {
        assert_eq!(revisions(&fixture.resource.snapshot_at(revision, deadline()).await.unwrap()), expected);
        assert!(fixture.cache.pinned().bytes < 250 * KIB);
    }
}

#[tokio::test]
async fn past_snapshot_shares_unchanged_objects() {
    let fixture = Fixture::with_budget(usize::MAX);
    fixture.rewrite().await;
    let revision = fixture.cache.revision();
    fixture.put(0, 10).await;
    let past = fixture.resource.snapshot_at(revision, deadline()).await.unwrap();
    assert!(Arc::ptr_eq(past.get("1").unwrap(), &fixture.resource.view().unwrap().get_key("1").unwrap()));
    assert_eq!(fixture.cache.pinned().bytes, past.get("0").unwrap().memory_bytes());
}

#[tokio::test]
async fn readers_are_aborted_last_and_a_single_one_never() {
    let fixture = Fixture::with_budget(KIB);
    fixture.rewrite().await;
    let first = fixture.resource.pin(&fixture.resource.view().unwrap().snapshot());
    fixture.rewrite().await;
    fixture.resource.retain(&fixture.resource.view().unwrap().snapshot());
    fixture.rewrite().await;
    assert_eq!((fixture.cache.pinned().aborts, first.abort().is_pending()), (1, false));

    let second = fixture.resource.pin(&fixture.resource.view().unwrap().snapshot());
    fixture.rewrite().await;
    let abort = first.abort();
    assert!(abort.is_pending() && !second.abort().is_pending());
    drop((first, second));
    assert!(!abort.is_pending());
    assert_eq!(fixture.cache.pinned().bytes, 0);
}

#[tokio::test]
async fn initial_events_are_charged_until_they_are_delivered() {
    let fixture = Fixture::with_budget(usize::MAX);
    fixture.rewrite().await;
    let mut watcher = fixture.watch(WatchStart::State).await;
    fixture.rewrite().await;
    assert!(fixture.cache.pinned().bytes > 100 * KIB);

    let deadline = deadline();
    loop {
        assert!(Instant::now() < deadline, "the initial events do not end");
        let chunk = timeout_at(deadline, watcher.chunk(&JsonLines, ChunkLimits::default())).await;
        if chunk.expect("an initial event arrives").unwrap().initial_end.is_some() {
            break;
        }
    }
    assert_eq!(fixture.cache.pinned().bytes, 0);
}

#[tokio::test]
async fn a_stalled_watcher_does_not_hold_the_ring() {
    let fixture = Fixture::with_budget(usize::MAX);
    let start = fixture.cache.revision();
    fixture.put(0, 1024 * KIB).await;

    let version: Weak<Object> = Arc::downgrade(&fixture.resource.view().unwrap().get_key("0").unwrap());
    let mut stalled = fixture.watch(WatchStart::After(start)).await;
    for _ in 0..10 {
        fixture.put(0, 1024 * KIB).await;
    }
    assert_eq!(version.strong_count(), 0);

    for revision in start + 1..=fixture.cache.revision() {
        let chunk = timeout_at(deadline(), stalled.chunk(&JsonLines, ChunkLimits::default())).await;
        assert_eq!(chunk.expect("a missed event arrives").unwrap().revision, revision);
    }
}

#[tokio::test]
async fn few_initial_events_pin_no_snapshot() {
    let fixture = Fixture::with_budget(usize::MAX);
    fixture.rewrite().await;
    let snapshot = fixture.resource.view().unwrap().snapshot();
    let scope = Scope { name: Some("1".into()), ..Scope::default() };
    let mut watcher = fixture
        .resource
        .watch(WatchStart::State, scope, None, deadline())
        .await
        .unwrap();
    fixture.rewrite().await;
    assert_eq!(fixture.cache.pinned().bytes, 0);

    let chunk = watcher.chunk(&JsonLines, ChunkLimits::default()).await.unwrap();
    assert_eq!((chunk.bytes.len() / KIB, chunk.initial_end), (10, Some(snapshot.revision())));
}
