//! Resources that are loaded in the background, while the others are served.

use kuorum_cache::{Config, Resource, ResourceSpec, Store};
use kuorum_test_support::wait;
use tokio::time::{Duration, sleep};

use crate::failover::{deadline, packed};
use crate::fake::Cluster;

const LEASES: &str = "/registry/core/leases/";
const PODS: &str = "/registry/core/pods/";

fn register(store: &Store, prefix: &str) -> Resource {
    store.register(ResourceSpec { prefix: prefix.into(), namespaced: false, fields: Vec::new() })
}

fn put(cluster: &Cluster, prefix: &str, name: &str) -> u64 {
    cluster.put(&format!("{prefix}{name}"), packed(name))
}

/// Starts a front-end whose member has read the Pods `a` and `b`, and does not send them.
async fn loading_pods() -> (Cluster, Store, Resource) {
    let cluster = Cluster::new();
    for (prefix, name) in [(LEASES, "old"), (PODS, "a"), (PODS, "b")] {
        put(&cluster, prefix, name);
    }
    cluster.hold_range(Some(PODS));
    let connect = cluster.clone();
    let store =
        Store::connect(Config::new((0..3).map(Cluster::url).collect(), move |url| connect.clone().connect(url)));
    let [_, pods] = [LEASES, PODS].map(|prefix| register(&store, prefix));
    store.defer(&[PODS]);
    store.start();
    store.wait_ready().await;
    sleep(Duration::from_millis(100)).await;
    (cluster, store, pods)
}

async fn loaded_names(resource: &Resource) -> Vec<String> {
    resource.wait_loaded(deadline()).await.unwrap();
    resource.snapshot().iter().map(|object| object.name().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_load_delays_nothing_else_and_misses_no_event() {
    let (cluster, store, pods) = loading_pods().await;
    cluster.delete(&format!("{PODS}a"));
    put(&cluster, LEASES, "new");
    put(&cluster, "/registry/example.com/things/", "custom");
    let revision = put(&cluster, PODS, "c");
    assert_eq!(store.fence(deadline()).await, Ok(revision));
    assert_eq!(loaded_names(&register(&store, LEASES)).await, ["new", "old"]);
    assert_eq!(loaded_names(&register(&store, "/registry/example.com/things/")).await, ["custom"]);
    assert_eq!(pods.read("", "c", deadline()).await.unwrap().unwrap().revision(), revision);
    assert!(store.is_deferred(&pods));
    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_load_starts_again_when_its_member_fails() {
    let (cluster, store, pods) = loading_pods().await;
    cluster.set_down(&[cluster.session_member()]);
    put(&cluster, PODS, "c");
    store.fence(deadline()).await.unwrap();
    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_load_does_not_bring_back_what_a_restore_has_removed() {
    let (cluster, store, pods) = loading_pods().await;
    cluster.restore(&[&format!("{PODS}b")], 1000);
    cluster.disconnect(cluster.session_member());
    wait::until_true("the new history", async || store.revision() >= 1000).await;
    cluster.hold_range(None);
    assert_eq!(loaded_names(&pods).await, ["b"]);
}
