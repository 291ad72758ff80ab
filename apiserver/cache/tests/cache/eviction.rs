//! What evicted bodies cost in reads of the store, and how the size of the heap decides about them.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use kuorum_cache::watch::{ChunkLimits, Filter, JsonLines, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{
    Cache, CachePolicy, Evictable, Governor, Growth, MemoryShares, Namespaces, Object, Purpose, Resource, ResourceSpec,
    StoreError, Txn, value,
};
use kuorum_cache_testing::{InMemory, NoFrontEnd, PastReads, governor};
use tokio::time::{Duration, Instant};

const MEMORY_BYTES: usize = 8 << 20;

struct Fixture {
    cache: Cache,
    things: Resource,
    heap: Arc<AtomicUsize>,
    governor: Governor<NoFrontEnd>,
}

impl Fixture {
    /// Has 100 objects of 1 kB.
    async fn new(policy: CachePolicy) -> Self {
        let cache = Cache::memory();
        let heap = Arc::new(AtomicUsize::new(0));
        let metered = heap.clone();
        cache.set_heap_meter(move || metered.load(Ordering::Relaxed));
        cache.set_memory(MemoryShares::of(MEMORY_BYTES));

        let spec = ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: false,
            fields: Vec::new(),
        };
        let fixture = Fixture {
            things: cache.register_with(spec, policy),
            governor: governor(&cache),
            cache,
            heap,
        };
        for number in 0..100 {
            fixture.put(&format!("{number:02}"), 1000).await.unwrap();
        }
        fixture
    }

    async fn put(&self, name: &str, bytes: usize) -> Result<(), StoreError> {
        let json = format!(r#"{{"metadata":{{"labels":{{"n":"{name}"}}}},"data":"{}"}}"#, "x".repeat(bytes));
        let txn = Txn::new().put(self.things.key("", name), value::pack(json.as_bytes(), 13));
        self.cache.commit(txn, deadline()).await.map(drop)
    }

    async fn delete(&self, name: &str) {
        self.cache
            .commit(Txn::new().delete(self.things.key("", name)), deadline())
            .await
            .unwrap();
    }

    async fn watch(&self, filter: Option<Filter>) -> Watcher {
        self.things
            .watch(WatchStart::After(self.cache.revision()), Scope::default(), filter, deadline())
            .await
            .unwrap()
    }

    /// Measures a heap of this size, but lets no job proceed.
    fn measure(&mut self, percent: usize) {
        self.heap.store(MEMORY_BYTES * percent / 100, Ordering::Relaxed);
        self.governor.step();
    }

    async fn set_heap(&mut self, percent: usize) {
        self.measure(percent);
        self.governor.settle().await;
    }

    fn check_growth(&self, namespace: &str) -> Result<(), StoreError> {
        let growth = Growth {
            namespace,
            stored_bytes: 100,
            cached_bytes: 100,
            purpose: Purpose::Growth,
        };
        self.cache.check_growth(&self.things, growth)
    }

    async fn put_many(&self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            self.put(&number.to_string(), 0).await.unwrap();
        }
    }

    fn reads(&self) -> PastReads {
        self.cache.memory_backend().unwrap().take_past_reads()
    }
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

async fn next_events(watcher: &mut Watcher) -> String {
    String::from_utf8(watcher.chunk(&JsonLines, ChunkLimits::default()).await.unwrap().bytes.into()).unwrap()
}

#[tokio::test]
async fn only_wanted_bodies_are_read_and_adjacent_ones_together() {
    let fixture = Fixture::new(CachePolicy::Never(Evictable::Bodies)).await;
    assert_eq!(fixture.things.count(Namespaces::All).await, Ok(100));
    assert!(fixture.things.read("", "absent", deadline()).await.unwrap().is_none());
    assert_eq!(fixture.reads().requests, 0);

    let is_wanted = |object: &Object| object.labels().get("n").unwrap().starts_with(['1', '7']);
    for objects in join_all((0..5).map(|_| fixture.things.read_all(Namespaces::All, is_wanted, deadline()))).await {
        assert_eq!(objects.unwrap().iter().filter(|object| object.has_body()).count(), 20);
    }

    let reads = fixture.reads();
    assert_eq!((reads.requests, reads.rows), (2, 20));
}

#[tokio::test]
async fn watchers_read_nothing_for_an_update_and_share_the_read_for_a_deletion() {
    for part in [Evictable::Bodies, Evictable::Everything] {
        let fixture = Fixture::new(CachePolicy::Never(part)).await;
        let mut watchers = join_all((0..20).map(|_| fixture.watch(None))).await;

        fixture.put("00", 3).await.unwrap();
        for events in join_all(watchers.iter_mut().map(next_events)).await {
            assert!(events.contains("MODIFIED") && events.contains(r#""xxx""#), "{events}");
        }
        assert_eq!(fixture.reads().requests, 0);

        fixture.delete("00").await;
        for events in join_all(watchers.iter_mut().map(next_events)).await {
            assert!(events.contains("DELETED") && events.contains(r#""xxx""#), "{events}");
        }
        assert_eq!(fixture.reads().requests, 1);
    }
}

#[tokio::test]
async fn a_watcher_of_a_label_sees_no_other_objects() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    let accepts = Arc::new(|object: &Object| {
        assert_eq!(object.name(), "07");
        true
    });
    let required_label = Some(Box::new(("n".to_owned(), "07".to_owned())));
    let mut watcher = fixture
        .watch(Some(Filter { accepts, reads_bodies: false, required_label }))
        .await;

    for name in ["06", "07", "08"] {
        fixture.put(name, 0).await.unwrap();
    }
    assert_eq!(next_events(&mut watcher).await.lines().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_resource_leaves_and_returns_by_the_size_of_the_heap() {
    let mut fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Bodies)).await;
    for (percent, is_evicted) in [(55, false), (60, true), (50, true), (40, false)] {
        tokio::time::advance(Duration::from_secs(10)).await;
        fixture.set_heap(percent).await;
        assert_eq!(fixture.things.is_evicted(), is_evicted, "at {percent} %");
        assert!(
            fixture
                .things
                .view()
                .unwrap()
                .snapshot()
                .iter()
                .all(|object| object.has_body() != is_evicted)
        );
    }
}

#[tokio::test]
async fn a_write_that_outruns_the_eviction_may_be_retried() {
    let mut fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Bodies)).await;
    let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());
    fixture.put("large", MEMORY_BYTES / 2).await.unwrap();
    fixture.measure(65);
    fixture.put("more", MEMORY_BYTES / 20).await.unwrap();
    assert!(fixture.things.awaits_eviction() && !fixture.things.is_evicted());
    assert_matches!(fixture.check_growth(""), Err(StoreError::HeapFull(_)));

    drop(list);
    fixture.set_heap(70).await;
    assert!(fixture.things.is_evicted());
    assert_matches!(fixture.check_growth(""), Err(StoreError::Refused(_)));
    fixture.set_heap(50).await;
    assert_eq!(fixture.check_growth(""), Ok(()));
}

#[tokio::test]
async fn growth_counts_before_the_heap_is_measured_again() {
    let mut fixture = Fixture::new(CachePolicy::Always).await;
    fixture.measure(50);
    fixture.put("large", MEMORY_BYTES / 6).await.unwrap();
    assert_matches!(fixture.check_growth(""), Err(StoreError::Refused(_)));
    assert_eq!(fixture.check_growth("other"), Ok(()));
}

#[tokio::test]
async fn a_heap_that_requests_fill_gives_429_and_one_that_data_fills_507() {
    let mut fixture = Fixture::new(CachePolicy::Always).await;
    fixture.measure(50);
    fixture.measure(80);
    assert_eq!(fixture.check_growth("a"), Ok(()));
    fixture.measure(85);
    assert_matches!(fixture.check_growth("a"), Err(StoreError::HeapFull(_)));

    fixture.put("large", MEMORY_BYTES / 4).await.unwrap();
    fixture.measure(85);
    assert_matches!(fixture.check_growth("a"), Err(StoreError::Refused(_) | StoreError::NoMemory(_)));
}

#[tokio::test]
async fn a_resource_that_can_leave_entirely_is_never_refused() {
    let mut fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Everything)).await;
    fixture.set_heap(90).await;
    assert!(
        fixture
            .cache
            .wait_for_turn(&fixture.things, "a", MEMORY_BYTES)
            .await
            .unwrap()
            .has_ample_room
    );
    fixture.put("more", 0).await.unwrap();
    assert_eq!(fixture.things.cached_bytes(), 0);
    assert_eq!(fixture.things.count(Namespaces::All).await, Ok(101));
}

#[tokio::test(start_paused = true)]
async fn a_front_end_closes_only_if_eviction_cannot_help_and_opens_with_a_margin() {
    for policy in [CachePolicy::Always, CachePolicy::IfRoom(Evictable::Bodies)] {
        let mut fixture = Fixture::new(policy).await;
        fixture.measure(50);
        fixture.put_many(100..5000).await;
        let mut watcher = fixture.watch(None).await;
        let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());

        fixture.measure(90);
        assert_eq!(fixture.cache.is_closed(), policy == CachePolicy::Always);
        fixture.set_heap(90).await;
        assert!(fixture.things.view().is_err() && fixture.things.cached_bytes() == 0);
        assert!(list.abort().is_pending());
        assert_matches!(watcher.chunk(&JsonLines, ChunkLimits::default()).await, Err(WatchError::Closed));
        assert_eq!(fixture.things.count(Namespaces::All).await, Ok(5000));

        let opens_at = async |fixture: &mut Fixture, percent| {
            let _ = tokio::time::timeout(Duration::from_secs(10), fixture.set_heap(percent)).await;
            !fixture.cache.is_closed()
        };
        assert!(!opens_at(&mut fixture, 10).await);
        assert_matches!(fixture.check_growth("a"), Err(StoreError::NoMemory(_)));
        fixture.cache.memory_backend().unwrap().reload(&fixture.things);
        assert!(!opens_at(&mut fixture, 80).await && opens_at(&mut fixture, 70).await);
        assert_eq!(fixture.cache.check_invariants(), Ok(()));
    }
}

#[tokio::test]
async fn a_view_keeps_its_objects_through_an_unload() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    let view = fixture.things.view().unwrap();
    fixture.things.unload();
    assert!(view.get("", "07").is_some() && view.snapshot().len() == 100);
    assert!(fixture.things.view().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_repacking_waits_for_lists_and_goes_unnoticed() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    let last = || fixture.things.view().unwrap().peek_key("99").unwrap();
    let before = last();
    let mut watcher = fixture.watch(None).await;

    // The copies would take memory beside the objects of the list.
    let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());
    let mut repacking = Box::pin(fixture.things.repack());
    assert!(tokio::time::timeout(Duration::from_secs(10), &mut repacking).await.is_err());
    drop(list);
    repacking.await;
    assert_eq!((last().json(), last().revision()), (before.json(), before.revision()));
    assert!(!Arc::ptr_eq(&before, &last()));

    fixture.put("new", 0).await.unwrap();
    assert_eq!(next_events(&mut watcher).await.lines().count(), 1);
    assert_eq!(fixture.cache.check_invariants(), Ok(()));
}
