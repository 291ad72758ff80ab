//! What evicted bodies cost in reads of the store, and how the size of the heap decides about them.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use kuorum_cache::watch::{ChunkLimits, Filter, JsonLines, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{
    Cache, CachePolicy, Evictable, Growth, MemoryShares, Namespaces, Object, Resource, ResourceSpec, StoreError, Txn,
    value,
};
use kuorum_cache_testing::{InMemory, PastReads};
use tokio::time::{Duration, Instant};

const MEMORY_BYTES: usize = 8 << 20;

struct Fixture {
    cache: Cache,
    things: Resource,
    heap: Arc<AtomicUsize>,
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
        let fixture = Fixture { things: cache.register_with(spec, policy), cache, heap };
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

    async fn set_heap(&self, percent: usize) {
        self.heap.store(MEMORY_BYTES * percent / 100, Ordering::Relaxed);
        self.cache.measure_heap();
        self.cache.evict_until_there_is_room().await;
        self.cache.restore_what_fits().await;
    }

    /// Returns whether an ordinary and an essential write are still accepted.
    fn accepted(&self) -> [bool; 2] {
        let growth = |is_essential| Growth {
            namespace: "",
            is_create: true,
            stored_bytes: 100,
            is_essential,
        };
        [false, true].map(|is_essential| self.cache.check_growth(&self.things, growth(is_essential)).is_ok())
    }

    /// Measures a heap of this size, and returns whether the front-end is closed afterwards.
    fn closes_at(&self, percent: usize, request_percent: usize) -> bool {
        self.heap.store(MEMORY_BYTES * percent / 100, Ordering::Relaxed);
        self.cache.measure_heap();
        self.cache.close_if_exhausted(MEMORY_BYTES * request_percent / 100);
        self.cache.is_closed()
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

#[tokio::test]
async fn a_resource_leaves_and_returns_by_the_size_of_the_heap() {
    let fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Bodies)).await;
    for (percent, is_evicted) in [(55, false), (60, true), (50, true), (40, false)] {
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
async fn an_eviction_waits_for_a_list_even_if_writes_are_refused() {
    let fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Bodies)).await;
    let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());
    fixture.set_heap(71).await;
    assert!(fixture.things.awaits_eviction() && !fixture.things.is_evicted());
    assert_eq!(fixture.accepted(), [false, true]);

    drop(list);
    assert_eq!(fixture.accepted(), [true, true]);
    fixture.set_heap(71).await;
    assert!(fixture.things.is_evicted());
}

#[tokio::test]
async fn writes_are_refused_by_the_size_of_the_heap_and_not_by_estimates() {
    for policy in [CachePolicy::Always, CachePolicy::IfRoom(Evictable::Bodies)] {
        let fixture = Fixture::new(policy).await;
        fixture.put("large", MEMORY_BYTES).await.unwrap();
        fixture.put_many(100..3000).await;
        for (percent, accepted) in [(61, [true, true]), (63, [false, true]), (85, [false, true]), (61, [true, true])] {
            fixture.set_heap(percent).await;
            assert_eq!(fixture.accepted(), accepted, "at {percent} %");
        }
    }
}

#[tokio::test]
async fn only_objects_use_up_the_reserve() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    fixture.put("large", MEMORY_BYTES / 2).await.unwrap();
    let growth = Growth {
        namespace: "small",
        is_create: true,
        stored_bytes: 100,
        is_essential: false,
    };
    let check_at = async |percent| {
        fixture.set_heap(percent).await;
        fixture.cache.check_growth(&fixture.things, growth)
    };
    assert_eq!([check_at(55).await, check_at(80).await], [Ok(()), Ok(())]);
    assert_matches!(check_at(85).await, Err(StoreError::HeapFull(_)));

    fixture.put("more", MEMORY_BYTES / 10).await.unwrap();
    assert_matches!(check_at(80).await, Err(StoreError::NoMemory(_)));
    assert_eq!(check_at(70).await, Ok(()));
}

#[tokio::test]
async fn a_write_that_outruns_the_eviction_may_be_retried() {
    let fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Bodies)).await;
    fixture.set_heap(50).await;
    fixture.put("large", MEMORY_BYTES / 2).await.unwrap();
    fixture.heap.store(MEMORY_BYTES * 80 / 100, Ordering::Relaxed);
    fixture.cache.measure_heap();

    let growth = Growth {
        namespace: "",
        is_create: true,
        stored_bytes: 100,
        is_essential: false,
    };
    assert_matches!(fixture.cache.check_growth(&fixture.things, growth), Err(StoreError::HeapFull(_)));

    fixture.cache.evict_until_there_is_room().await;
    fixture.set_heap(50).await;
    assert_eq!(fixture.cache.check_growth(&fixture.things, growth), Ok(()));
}

#[tokio::test]
async fn the_largest_is_refused_even_if_it_takes_many_times_its_estimate() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    fixture.set_heap(63).await;
    assert_eq!(fixture.accepted(), [false, true]);
}

#[tokio::test]
async fn growth_counts_before_the_heap_is_measured_again() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    fixture.set_heap(50).await;
    fixture.put("large", MEMORY_BYTES / 6).await.unwrap();
    assert_eq!(fixture.accepted(), [false, true]);
}

#[tokio::test]
async fn a_resource_that_can_leave_entirely_is_never_refused() {
    let fixture = Fixture::new(CachePolicy::IfRoom(Evictable::Everything)).await;
    fixture.set_heap(90).await;
    assert_eq!(fixture.accepted(), [true, true]);
    fixture.put("more", 0).await.unwrap();
    assert_eq!(fixture.things.cached_bytes(), 0);
    assert_eq!(fixture.things.count(Namespaces::All).await, Ok(101));
}

#[tokio::test(start_paused = true)]
async fn a_front_end_closes_only_if_eviction_cannot_help_and_opens_with_a_margin() {
    for policy in [CachePolicy::Always, CachePolicy::IfRoom(Evictable::Bodies)] {
        let fixture = Fixture::new(policy).await;
        assert!(!fixture.closes_at(50, 0));
        fixture.put_many(100..3000).await;
        let mut watcher = fixture.watch(None).await;
        let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());

        if policy != CachePolicy::Always {
            assert!(!fixture.closes_at(90, 0));
            fixture.cache.evict_until_there_is_room().await;
        }
        assert!(fixture.closes_at(90, 0));

        assert!(fixture.things.view().is_err() && fixture.things.cached_bytes() == 0);
        assert!(list.abort().is_pending());
        assert_matches!(watcher.chunk(&JsonLines, ChunkLimits::default()).await, Err(WatchError::Closed));
        assert_eq!(fixture.things.count(Namespaces::All).await, Ok(3000));

        let opens_at = |percent| {
            fixture.heap.store(MEMORY_BYTES * percent / 100, Ordering::Relaxed);
            fixture.cache.open_if_room(fixture.cache.unload_count());
            !fixture.cache.is_closed()
        };
        assert!(!opens_at(10));
        assert_eq!(fixture.accepted(), [false, true]);
        fixture.cache.memory_backend().unwrap().reload(&fixture.things);
        assert_eq!([opens_at(80), opens_at(70)], [false, true]);
        assert_eq!(fixture.cache.check_invariants(), Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_and_brief_peaks_close_nothing_and_pins_go_first() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    fixture.put_many(100..2000).await;
    let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());
    fixture.put("00", 0).await.unwrap();
    assert!(!fixture.closes_at(80, 0) && !list.abort().is_pending());

    assert!(!fixture.closes_at(95, 0) && list.abort().is_pending());
    fixture.put_many(2000..2500).await;
    assert!(!fixture.closes_at(95, 0) && fixture.cache.is_about_to_close());
    tokio::time::advance(Duration::from_secs(60)).await;
    assert!(!fixture.closes_at(95, 10) && !fixture.closes_at(95, 0));
    tokio::time::advance(Duration::from_secs(4)).await;
    assert!(fixture.closes_at(95, 0));
}

#[tokio::test(start_paused = true)]
async fn a_front_end_compacts_its_objects_before_it_closes() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    fixture.put_many(100..2500).await;
    fixture.put_many(100..200).await;
    assert!(!fixture.closes_at(95, 0));
    tokio::time::advance(Duration::from_secs(4)).await;
    assert!(!fixture.closes_at(95, 0));

    fixture.cache.compact_what_is_due().await;
    assert!(fixture.closes_at(95, 0));
}

#[tokio::test(start_paused = true)]
async fn new_data_closes_a_front_end_at_once_even_if_as_much_has_just_been_deleted() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    fixture.put("old", MEMORY_BYTES / 2).await.unwrap();
    assert!(!fixture.closes_at(60, 0));
    fixture.delete("old").await;
    assert!(!fixture.closes_at(75, 0));
    fixture.put("new", MEMORY_BYTES / 6).await.unwrap();
    assert!(fixture.closes_at(90, 0));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_unloaded_if_objects_are_not_what_fills_the_heap() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    for _ in 0..3 {
        assert!(!fixture.closes_at(95, 0));
        tokio::time::advance(Duration::from_secs(60)).await;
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
async fn a_compaction_follows_many_deletions_and_goes_unnoticed() {
    let fixture = Fixture::new(CachePolicy::Always).await;
    let is_moved = async || {
        let before = fixture.things.view().unwrap().peek_key("99").unwrap();
        fixture.cache.compact_what_is_due().await;
        let after = fixture.things.view().unwrap().peek_key("99").unwrap();
        assert_eq!((after.json(), after.revision()), (before.json(), before.revision()));
        !Arc::ptr_eq(&before, &after)
    };
    assert!(!is_moved().await);

    for number in 0..50 {
        fixture.delete(&format!("{number:02}")).await;
    }
    let mut watcher = fixture.watch(None).await;

    // The copies would take memory beside the objects of the list.
    let list = fixture.things.pin(&fixture.things.view().unwrap().snapshot());
    let mut compaction = Box::pin(is_moved());
    assert!(tokio::time::timeout(Duration::from_secs(10), &mut compaction).await.is_err());
    drop(list);
    assert!(compaction.await);
    assert!(!is_moved().await);

    fixture.put("new", 0).await.unwrap();
    assert_eq!(next_events(&mut watcher).await.lines().count(), 1);
    assert_eq!(fixture.cache.check_invariants(), Ok(()));
}
