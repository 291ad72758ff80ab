//! Tests a front-end under lost connections, leader changes, outages and compaction. No write is duplicated or lost,
//! and no watch drops or repeats an event.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::fake::{Cluster, ReadFault};
use bytes::Bytes;
use kuorum_cache::watch::{ChunkLimits, JsonLines, Scope, WatchError, WatchStart, Watcher};
use kuorum_cache::{Cache, CommitOutcome, Config, Resource, ResourceSpec, StoreError, Txn, value};
use kuorum_cache_testing::InMemory;
use kuorum_test_support::wait;
use tokio::time::{Instant, timeout_at};

/// Long enough for large events on a slow simulated link.
const EVENT_TIMEOUT: Duration = Duration::from_secs(600);

pub fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

pub fn packed(name: &str) -> Bytes {
    let json = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    value::pack(json.as_bytes(), r#"{"metadata":{"#.len() as u32)
}

pub fn front_end(cluster: &Cluster) -> (Cache, Resource) {
    let members = (0..3).map(Cluster::url).collect();
    let connect = cluster.clone();
    let cache = Cache::connect(Config::new(members, move |url| connect.clone().connect(url)));
    let spec = ResourceSpec {
        prefix: "/registry/core/things/".into(),
        namespaced: false,
        fields: Vec::new(),
    };
    let resource = cache.register(spec);
    cache.start();
    (cache, resource)
}

pub async fn watch(resource: &Resource, start: WatchStart) -> Watcher {
    resource.watch(start, Scope::default(), None, deadline()).await.unwrap()
}

/// Skips the remaining events, and returns why the watch has ended.
async fn end_of(watcher: &mut Watcher) -> WatchError {
    let deadline = deadline();
    loop {
        let next = timeout_at(deadline, watcher.chunk(&JsonLines, ChunkLimits::default())).await;
        if let Err(reason) = next.expect("the watch does not end") {
            return reason;
        }
    }
}

/// Reads `count` events and returns each as `(type, name, revision)`.
pub async fn read(watcher: &mut Watcher, count: usize) -> Vec<(String, String, u64)> {
    let mut seen = Vec::new();
    while seen.len() < count {
        let next = tokio::time::timeout(EVENT_TIMEOUT, watcher.chunk(&JsonLines, ChunkLimits::default())).await;
        let chunk = next.expect("an event is missing").unwrap();
        for line in chunk.bytes.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
            let event: kuorum_schema::Value = serde_json::from_slice(line).unwrap();
            let meta = &event["object"]["metadata"];
            let text = |v: &kuorum_schema::Value| v.as_str().unwrap().to_owned();
            seen.push((text(&event["type"]), text(&meta["name"]), text(&meta["resourceVersion"]).parse().unwrap()));
        }
    }
    seen
}

#[tokio::test(start_paused = true)]
async fn loads_watches_and_reads_past_revisions() {
    let cluster = Cluster::new();
    for i in 0..10 {
        cluster.put(&format!("/registry/core/things/a{i}"), packed(&format!("a{i}")));
    }
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    assert_eq!(resource.view().unwrap().snapshot().len(), 10);

    let revision = cluster.put("/registry/core/things/b", packed("b"));
    assert_eq!(cache.fence(deadline()).await, Ok(revision));
    assert_eq!(resource.view().unwrap().get("", "b").unwrap().revision(), revision);

    // Older than anything in memory.
    let past = resource.snapshot_at(4, deadline()).await.unwrap();
    assert_eq!(past.iter().map(|o| o.name().to_owned()).collect::<Vec<_>>(), ["a0", "a1", "a2", "a3"]);
    let mut watcher = watch(&resource, WatchStart::After(4)).await;
    let names: Vec<_> = read(&mut watcher, 7).await.into_iter().map(|(_, name, _)| name).collect();
    assert_eq!(names, ["a4", "a5", "a6", "a7", "a8", "a9", "b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_doubled_under_broken_connections() {
    let cluster = Cluster::new();
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;

    let mut watcher = watch(&resource, WatchStart::After(0)).await;
    let done = Arc::new(AtomicBool::new(false));
    let chaos = {
        let cluster = cluster.clone();
        let done = done.clone();
        tokio::spawn(async move {
            for round in 0..60 {
                cluster.drop_responses(round % 4 == 0);
                cluster.set_leader(round / 3 % 3);
                cluster.disconnect(round % 3);
                tokio::time::sleep(Duration::from_millis(15)).await;
            }

            cluster.drop_responses(false);
            done.store(true, Ordering::SeqCst);
        })
    };

    let mut tasks = Vec::new();
    for writer in 0..8 {
        let cache = cache.clone();
        let resource = resource.clone();
        let done = done.clone();
        tasks.push(tokio::spawn(async move {
            let mut committed = BTreeMap::new();
            while !done.load(Ordering::SeqCst) {
                let name = format!("w{writer}-{}", committed.len());
                // Applied a second time, a create would be a conflict.
                match cache
                    .commit(Txn::create(resource.key("", &name), packed(&name)), deadline())
                    .await
                {
                    Ok(CommitOutcome::Committed(revision)) => drop(committed.insert(name.clone(), revision)),
                    other => panic!("{name}: {other:?}"),
                }
                assert!(cache.fence(deadline()).await.is_ok());
                assert!(resource.view().unwrap().get("", &name).is_some());
            }
            committed
        }));
    }

    let mut committed = BTreeMap::new();
    for task in tasks {
        committed.extend(task.await.unwrap());
    }

    chaos.await.unwrap();
    let seen = read(&mut watcher, committed.len()).await;
    assert!(seen.is_sorted_by_key(|(_, _, revision)| *revision));
    assert!(seen.iter().all(|(kind, _, _)| kind == "ADDED"));

    let seen: BTreeMap<_, _> = seen.into_iter().map(|(_, name, revision)| (name, revision)).collect();
    assert_eq!(seen, committed);
}

#[tokio::test(start_paused = true)]
async fn requests_fail_without_quorum_and_recover() {
    let cluster = Cluster::new();
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    cluster.set_down(&[0, 1, 2]);

    let short = || Instant::now() + Duration::from_millis(200);
    let create = |name: &str| Txn::create(resource.key("", name), packed(name));
    let rejected = cache.commit(create("a"), short()).await;
    // The stream may have been open when it broke.
    assert_matches!(rejected, Err(StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_)));
    assert_matches!(cache.commit(create("b"), short()).await, Err(StoreError::Unavailable(_)));
    assert_matches!(cache.fence(short()).await, Err(StoreError::Unavailable(_)));

    // A rejected transaction is not applied later.
    cluster.set_down(&[]);
    assert_matches!(cache.commit(create("c"), deadline()).await, Ok(CommitOutcome::Committed(_)));
    cache.fence(deadline()).await.unwrap();
    assert!(resource.view().unwrap().get("", "b").is_none());
    assert!(resource.view().unwrap().get("", "c").is_some());
}

#[tokio::test(start_paused = true)]
async fn lost_response_is_retried_or_reported_unknown() {
    let cluster = Cluster::new();
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    cluster.drop_responses(true);
    let create = |name: &str| Txn::create(resource.key("", name), packed(name));
    let lost = cache.commit(create("a"), Instant::now() + Duration::from_millis(300)).await;
    assert_matches!(lost, Err(StoreError::OutcomeUnknown(_)));

    let (retried, _) = tokio::join!(cache.commit(create("b"), deadline()), async {
        wait::until_true("a retry", async || cluster.duplicate_count() > 0).await;
        cluster.drop_responses(false);
    });
    assert_matches!(retried, Ok(CommitOutcome::Committed(_)));
}

#[tokio::test(start_paused = true)]
async fn a_long_history_is_read_in_batches_from_a_member_that_ignores_their_limit() {
    let cluster = Cluster::new();
    let large = packed(&"a".repeat(200_000));
    let written: Vec<_> = (0..10).map(|_| cluster.put("/registry/core/things/a", large.clone())).collect();
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    let seen = read(&mut watch(&resource, WatchStart::After(0)).await, 10).await;
    assert_eq!(seen.into_iter().map(|(_, _, revision)| revision).collect::<Vec<_>>(), written);
}

#[tokio::test(start_paused = true)]
async fn compacted_events_cause_relist() {
    let cluster = Cluster::new();
    cluster.put("/registry/core/things/a", packed("a"));
    let (cache, resource) = front_end(&cluster);
    cache.wait_ready().await;
    let mut watcher = watch(&resource, WatchStart::State).await;
    assert_eq!(read(&mut watcher, 1).await.len(), 1);

    cluster.set_down(&[0, 1, 2]);
    let revisions = [0, 1, 2, 3, 4].map(|i| cluster.put(&format!("/registry/core/things/b{i}"), packed("b")));
    let last = revisions[4];
    cluster.compact();
    cluster.set_down(&[]);

    // The watcher missed events, so it expires.
    assert_matches!(end_of(&mut watcher).await, WatchError::Expired { .. });
    assert_eq!(cache.fence(deadline()).await, Ok(last));
    assert_eq!(resource.view().unwrap().snapshot().len(), 6);

    let old = resource.watch(WatchStart::After(2), Scope::default(), None, deadline()).await;
    assert_eq!(old.err(), Some(WatchError::Expired { requested: 2, oldest: last }));
}

fn spec(prefix: &str) -> ResourceSpec {
    ResourceSpec { prefix: prefix.into(), namespaced: false, fields: Vec::new() }
}

/// Registers a resource on a running store while writing to it continuously.
async fn register_under_load(cache: &Cache) {
    const PREFIX: &str = "/registry/example.com/widgets/";
    let create =
        |i: u64| cache.commit(Txn::create(format!("{PREFIX}w{i:04}"), packed(&format!("w{i:04}"))), deadline());
    for i in 0..20 {
        create(i).await.unwrap();
    }

    // A resource is loaded at the cache's revision, which may trail an acknowledged write.
    cache.fence(deadline()).await.unwrap();
    let resource = cache.register(spec(PREFIX));
    let writes = async {
        for i in 20..200 {
            create(i).await.unwrap();
        }
    };

    let load = async {
        resource.wait_loaded(deadline()).await.unwrap();
        let snapshot = resource.view().unwrap().snapshot();
        assert!(snapshot.len() >= 20, "{}", snapshot.len());
        // A watch from the loaded revision misses no later write.
        watch(&resource, WatchStart::After(snapshot.revision())).await
    };
    let ((), mut watcher) = tokio::join!(writes, load);
    cache.fence(deadline()).await.unwrap();
    let all: Vec<_> = resource
        .view()
        .unwrap()
        .snapshot()
        .iter()
        .map(|object| object.name().to_owned())
        .collect();
    assert_eq!(all, (0..200).map(|i| format!("w{i:04}")).collect::<Vec<_>>());

    let names: Vec<_> = all
        .iter()
        .map(|name| resource.view().unwrap().get("", name).map(|object| object.revision()))
        .collect();
    assert!(names.is_sorted() && names.iter().all(Option::is_some));

    // Registering again returns the same resource. Unregistering ends its watches and allows a new registration.
    assert_eq!(cache.register(spec(PREFIX)).view().unwrap().snapshot().len(), 200);
    cache.unregister(PREFIX);
    assert_eq!(end_of(&mut watcher).await, WatchError::Finished);
    let reregistered = cache.register(spec(PREFIX));
    reregistered.wait_loaded(deadline()).await.unwrap();
    assert_eq!(reregistered.view().unwrap().snapshot().len(), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_may_be_registered_late() {
    let cluster = Cluster::new();
    let (cache, _) = front_end(&cluster);
    cache.wait_ready().await;
    register_under_load(&cache).await;
    let memory = Cache::memory();
    memory.start();
    register_under_load(&memory).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_is_noticed_without_any_request() {
    let cluster = Cluster::new();
    let (cache, _) = front_end(&cluster);
    cache.wait_ready().await;
    assert!(cache.available());

    cluster.set_down(&[0, 1, 2]);
    wait::until_true("the loss of the quorum", async || !cache.available()).await;
    // Requests now fail without waiting for their deadline.
    assert_matches!(cache.fence(deadline()).await, Err(StoreError::Unavailable(_)));

    let rejected = cache
        .commit(Txn::create("/registry/core/things/a", packed("a")), deadline())
        .await;
    assert_matches!(rejected, Err(StoreError::Unavailable(_)));
    cluster.set_down(&[]);
    wait::until_true("a fence", async || cache.fence(deadline()).await.is_ok()).await;
    assert!(cache.available());
}

#[tokio::test(start_paused = true)]
async fn reads_in_flight_move_on_from_a_member_that_fails_or_hangs() {
    for fault in [ReadFault::Fail, ReadFault::Hang] {
        let cluster = Cluster::new();
        let [first, last] = ["a", "b"].map(|name| cluster.put(&format!("/registry/core/things/{name}"), packed(name)));
        let (cache, resource) = front_end(&cluster);
        cache.wait_ready().await;
        cluster.break_reads(cluster.session_member(), fault);
        let (fenced, mut watcher) = tokio::join!(cache.fence(deadline()), watch(&resource, WatchStart::After(first)));
        assert_eq!(fenced, Ok(last));
        assert_eq!(read(&mut watcher, 1).await, [("ADDED".to_owned(), "b".to_owned(), last)]);
    }
}

#[tokio::test(start_paused = true)]
async fn store_is_unavailable_while_only_writes_work() {
    let cluster = Cluster::new();
    let (cache, _) = front_end(&cluster);
    cache.wait_ready().await;
    (0..3).for_each(|member| cluster.break_reads(member, ReadFault::Hang));
    wait::until_true("the store to be unavailable", async || {
        cache
            .commit(Txn::new().put("/registry/core/things/a".to_owned(), packed("a")), deadline())
            .await
            .unwrap();
        !cache.available()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn past_snapshot_is_not_reused_before_a_deletion() {
    let cache = Cache::memory();
    let resource = cache.register(ResourceSpec {
        prefix: "/registry/core/things/".into(),
        namespaced: false,
        fields: Vec::new(),
    });
    cache.start();

    let key = "/registry/core/things/a";
    let mut revisions = Vec::new();
    for txn in [Txn::create(key, packed("a")), Txn::new().delete(key), Txn::create(key, packed("a"))] {
        cache.commit(txn, deadline()).await.unwrap();
        revisions.push(cache.revision());
    }
    assert_eq!(resource.snapshot_at(revisions[1], deadline()).await.unwrap().len(), 0);
    assert_eq!(resource.snapshot_at(revisions[0], deadline()).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_began_at_a_follower_moves_to_the_leader() {
    let cluster = Cluster::new();
    cluster.set_leader(2);
    let (cache, _) = front_end(&cluster);
    wait::until_true("a session with the leader", async || {
        cache
            .commit(Txn::new().put("/registry/core/things/a".to_owned(), packed("a")), deadline())
            .await
            .unwrap();
        cluster.session_member() == 2
    })
    .await;
}
