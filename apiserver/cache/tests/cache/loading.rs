//! Resources that are loaded in the background, while the others are served, and loads that are short of memory.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use kuorum_cache::{
    Cache, CachePolicy, Config, Evictable, MemoryShares, Namespaces, Object, Observer, Resource, ResourceSpec, value,
};
use kuorum_test_support::wait;
use parking_lot::Mutex;
use tokio::time::{Duration, sleep};

use crate::failover::{deadline, packed};
use crate::fake::Cluster;

const LEASES: &str = "/registry/core/leases/";
const SECRETS: &str = "/registry/core/secrets/";
const PODS: &str = "/registry/core/pods/";

fn register(cache: &Cache, prefix: &str) -> Resource {
    cache.register(ResourceSpec { prefix: prefix.into(), namespaced: false, fields: Vec::new() })
}

fn put(cluster: &Cluster, prefix: &str, name: &str) -> u64 {
    cluster.put(&format!("{prefix}{name}"), packed(name))
}

fn connect(cluster: &Cluster) -> Cache {
    let cluster = cluster.clone();
    Cache::connect(Config::new((0..3).map(Cluster::url).collect(), move |url| cluster.clone().connect(url)))
}

/// Starts a front-end whose member has read the Pods `a` and `b`, and does not send them.
async fn loading_pods() -> (Cluster, Cache, Resource) {
    let cluster = Cluster::new();
    for (prefix, name) in [(LEASES, "old"), (PODS, "a"), (PODS, "b")] {
        put(&cluster, prefix, name);
    }

    cluster.hold_range(Some(PODS));
    let cache = connect(&cluster);
    let [_, pods] = [LEASES, PODS].map(|prefix| register(&cache, prefix));
    cache.defer(&[PODS]);
    cache.start();
    cache.wait_ready().await;
    sleep(Duration::from_millis(100)).await;
    (cluster, cache, pods)
}

async fn loaded_names(resource: &Resource) -> Vec<String> {
    resource.wait_loaded(deadline()).await.unwrap();
    resource
        .view()
        .unwrap()
        .snapshot()
        .iter()
        .map(|object| object.name().to_owned())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_load_delays_nothing_else_and_misses_no_event() {
    let (cluster, cache, pods) = loading_pods().await;
    cluster.delete(&format!("{PODS}a"));
    put(&cluster, LEASES, "new");
    put(&cluster, "/registry/example.com/things/", "custom");

    let revision = put(&cluster, PODS, "c");
    assert_eq!(cache.fence(deadline()).await, Ok(revision));
    assert_eq!(loaded_names(&register(&cache, LEASES)).await, ["new", "old"]);
    assert_eq!(loaded_names(&register(&cache, "/registry/example.com/things/")).await, ["custom"]);
    assert_eq!(pods.read("", "c", deadline()).await.unwrap().unwrap().revision(), revision);
    assert!(cache.is_deferred(&pods));

    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_load_starts_again_when_its_member_fails() {
    let (cluster, cache, pods) = loading_pods().await;
    cluster.set_down(&[cluster.session_member()]);
    put(&cluster, PODS, "c");
    cache.fence(deadline()).await.unwrap();
    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_load_does_not_bring_back_what_a_restore_has_removed() {
    let (cluster, cache, pods) = loading_pods().await;
    cluster.restore(&[&format!("{PODS}b")], 1000);
    cluster.disconnect(cluster.session_member());
    wait::until_true("the new history", async || cache.revision() >= 1000).await;
    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["b"]);
}

/// Writes Secrets of 10 kB.
fn put_secrets(cluster: &Cluster, numbers: Range<usize>) {
    let json = format!(r#"{{"metadata":{{"uid":"u"}},"data":"{}"}}"#, "x".repeat(10_000));
    for number in numbers {
        cluster.put(&format!("{SECRETS}{number:03}"), value::pack(json.as_bytes(), 13));
    }
}

/// Starts a front-end that has memory for about a hundred Secrets.
async fn small_front_end(cluster: &Cluster, policy: CachePolicy) -> (Cache, Resource) {
    let cache = connect(cluster);
    cache.set_memory(MemoryShares::of(1 << 20));
    let spec = ResourceSpec {
        prefix: SECRETS.into(),
        namespaced: false,
        fields: Vec::new(),
    };
    let secrets = cache.register_with(spec, policy);

    cache.start();
    cache.wait_ready().await;
    secrets.load_attempted().await;
    (cache, secrets)
}

/// Writes Secrets whose events the front-end misses, and waits for its reload.
async fn reload_with(cluster: &Cluster, cache: &Cache, numbers: Range<usize>) {
    let revision = cache.revision() + numbers.len() as u64;
    cluster.set_down(&[0, 1, 2]);
    put_secrets(cluster, numbers);
    cluster.compact();
    cluster.set_down(&[]);
    wait::until_true("the reload", async || cache.revision() >= revision).await;
    cache.resource(SECRETS).unwrap().load_attempted().await;
}

fn count_without_body(resource: &Resource) -> usize {
    let snapshot = resource.view().unwrap().snapshot();
    snapshot.iter().filter(|object| !object.has_body()).count()
}

#[tokio::test(start_paused = true)]
async fn a_load_that_does_not_fit_goes_on_without_bodies() {
    let cluster = Cluster::new();
    put_secrets(&cluster, 0..200);
    let (_store, secrets) = small_front_end(&cluster, CachePolicy::IfRoom(Evictable::Bodies)).await;

    assert_eq!(count_without_body(&secrets), 200);
    assert_eq!(cluster.range_count(SECRETS), 1);
}

#[tokio::test(start_paused = true)]
async fn a_reload_needs_no_memory_for_unchanged_objects() {
    let cluster = Cluster::new();
    put_secrets(&cluster, 0..70);
    let (cache, secrets) = small_front_end(&cluster, CachePolicy::Always).await;
    let before = secrets.view().unwrap().snapshot();

    reload_with(&cluster, &cache, 0..5).await;
    let after = secrets.view().unwrap().snapshot();
    let shared = before.iter().zip(after.iter()).filter(|(old, new)| Arc::ptr_eq(old, new));
    assert_eq!(shared.count(), 65);
}

#[tokio::test(start_paused = true)]
async fn a_reload_serves_leases_before_it_has_the_pods() {
    let (cluster, cache, pods) = loading_pods().await;
    cluster.hold_range(None);
    pods.loaded().await;

    cluster.hold_range(Some(PODS));
    cluster.set_down(&[0, 1, 2]);
    put(&cluster, PODS, "c");
    let revision = put(&cluster, LEASES, "new");
    cluster.compact();
    cluster.set_down(&[]);
    wait::until_true("a fence", async || cache.fence(deadline()).await == Ok(revision)).await;
    assert_eq!(loaded_names(&register(&cache, LEASES)).await, ["new", "old"]);
    assert!(pods.view().is_err() && !cache.is_intact() && !cache.is_closed());

    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["a", "b", "c"]);
    assert!(cache.is_intact());
}

#[tokio::test(start_paused = true)]
async fn a_start_unloads_the_largest_resource_and_not_the_last() {
    let cluster = Cluster::new();
    put_secrets(&cluster, 0..75);
    let json = format!(r#"{{"metadata":{{"uid":"u"}},"data":"{}"}}"#, "x".repeat(10_000));
    for number in 0..25 {
        cluster.put(&format!("{PODS}{number}"), value::pack(json.as_bytes(), 13));
    }

    let cache = connect(&cluster);
    cache.set_memory(MemoryShares::of(1 << 20));
    let [_, pods] = [SECRETS, PODS].map(|prefix| register(&cache, prefix));
    cache.defer(&[PODS]);
    cache.start();
    assert_eq!(loaded_names(&pods).await.len(), 25);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(Vec::from_iter(cache.too_large()), [SECRETS]);
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_does_not_fit_goes_on_without_bodies() {
    let cluster = Cluster::new();
    put_secrets(&cluster, 0..50);
    let (cache, secrets) = small_front_end(&cluster, CachePolicy::IfRoom(Evictable::Bodies)).await;
    assert!(!secrets.is_evicted());

    reload_with(&cluster, &cache, 50..200).await;
    assert_eq!(count_without_body(&secrets), 200);
    assert_eq!(cluster.range_count(SECRETS), 2);
}

fn delete_secrets(cluster: &Cluster, numbers: Range<usize>) {
    for number in numbers {
        cluster.delete(&format!("{SECRETS}{number:03}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_resource_that_does_not_fit_is_read_from_the_store_and_returns_once_it_does() {
    for is_deferred in [false, true] {
        let cluster = Cluster::new();
        put(&cluster, LEASES, "a");
        put(&cluster, PODS, "b");
        put_secrets(&cluster, 0..400);

        let cache = connect(&cluster);
        cache.set_memory(MemoryShares::of(1 << 20));
        let [leases, secrets, pods] = [LEASES, SECRETS, PODS].map(|prefix| register(&cache, prefix));
        cache.defer(if is_deferred { &[SECRETS, PODS] } else { &[PODS] });
        cache.start();

        assert_eq!(loaded_names(&leases).await, ["a"]);
        assert_eq!(loaded_names(&pods).await, ["b"]);
        sleep(Duration::from_secs(60)).await;
        assert!(secrets.is_unloaded() && cache.is_closed());
        assert!(cluster.range_count(SECRETS) <= 13);
        assert_eq!(secrets.count(Namespaces::All).await, Ok(400));

        delete_secrets(&cluster, 2..400);
        assert_eq!(loaded_names(&secrets).await, ["000", "001"]);
        kuorum_cache_testing::governor(&cache).settle().await;
        assert!(cache.is_intact());
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_does_not_fit_unloads_the_largest_resource() {
    let cluster = Cluster::new();
    put_secrets(&cluster, 0..50);
    let (cache, secrets) = small_front_end(&cluster, CachePolicy::Always).await;
    let leases = register(&cache, LEASES);
    leases.loaded().await;

    reload_with(&cluster, &cache, 50..200).await;
    assert!(secrets.is_unloaded() && leases.is_loaded());
}

/// An index that is ten times as large as its objects.
#[derive(Default)]
struct LargeIndex {
    bytes: AtomicUsize,
    peak_bytes: AtomicUsize,
}

impl Observer for LargeIndex {
    fn replaced(&self, objects: &[Arc<Object>]) {
        self.bytes.store(0, Ordering::Relaxed);
        self.replaced_more(objects);
    }

    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, _: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let added = after.map_or(0, |object| 10 * object.json_len());
        let before = self.bytes.fetch_add(added, Ordering::Relaxed);
        self.peak_bytes.fetch_max(before + added, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_that_does_not_fit_is_never_built_whole() {
    const MEMORY_BYTES: usize = 32 << 20;
    for observes_late in [false, true] {
        let cluster = Cluster::new();
        put_secrets(&cluster, 0..900);
        let index = Arc::new(LargeIndex::default());
        let metered = index.clone();

        let cache = connect(&cluster);
        cache.set_memory(MemoryShares::of(MEMORY_BYTES));
        cache.set_heap_meter(move || metered.bytes.load(Ordering::Relaxed));
        let secrets = register(&cache, SECRETS);
        cache.start();
        if observes_late {
            secrets.loaded().await;
        }
        secrets.observe(index.clone());
        cache.wait_ready().await;

        assert!(secrets.is_unloaded());
        assert!(index.peak_bytes.load(Ordering::Relaxed) < MEMORY_BYTES);
        assert_eq!(index.bytes.load(Ordering::Relaxed), 0);
    }
}

/// Records the names that it is told, and blocks in its first call with objects until it is released.
struct SlowIndex {
    names: Mutex<Vec<String>>,
    has_begun: AtomicBool,
    release: Mutex<mpsc::Receiver<()>>,
}

impl Observer for SlowIndex {
    fn replaced(&self, objects: &[Arc<Object>]) {
        if !objects.is_empty() && !self.has_begun.swap(true, Ordering::SeqCst) {
            let _released = self.release.lock().recv();
        }
        self.replaced_more(objects);
    }

    fn unloaded(&self) {}

    fn changed(&self, _: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        self.names.lock().extend(after.map(|object| object.name().to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_and_fences_go_on_while_an_index_is_built_and_it_misses_none() {
    for observes_late in [false, true] {
        let cluster = Cluster::new();
        let mut names: Vec<String> = (100..400).map(|number| number.to_string()).collect();
        names.iter().for_each(|name| _ = put(&cluster, PODS, name));
        let (release, released) = mpsc::channel();
        let index = Arc::new(SlowIndex {
            names: Mutex::default(),
            has_begun: AtomicBool::new(false),
            release: Mutex::new(released),
        });

        let cache = connect(&cluster);
        let [_, pods] = [LEASES, PODS].map(|prefix| register(&cache, prefix));
        cache.defer(&[PODS]);
        if observes_late {
            cache.start();
            pods.loaded().await;
            let (pods, index) = (pods.clone(), index.clone());
            tokio::task::spawn_blocking(move || pods.observe(index));
        } else {
            pods.observe(index.clone());
            cache.start();
        }
        wait::until_true("the index to begin", async || index.has_begun.load(Ordering::SeqCst)).await;

        let revision = put(&cluster, PODS, "late");
        assert_eq!(cache.fence(deadline()).await, Ok(revision));

        drop(release);
        names.push("late".to_owned());
        wait::until_true("the index to catch up", async || *index.names.lock() == names).await;
    }
}
