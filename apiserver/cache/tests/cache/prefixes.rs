//! Tests a front-end whose keys have another prefix in the store, and whose cluster is restored by itself.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use kuorum_cache::watch::{ChunkLimits, JsonLines, Scope, WatchError, WatchStart};
use kuorum_cache::{Cache, CommitOutcome, Config, Resource, ResourceSpec, StoreError, Txn, value};
use kuorum_proto::prefix::{INCOMPLETE_KEY, RESTORED_KEY};
use tokio::time::{Instant, timeout_at};

use crate::fake::Cluster;

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

fn object() -> Bytes {
    value::pack(br#"{"metadata":{"name":"x"}}"#, r#"{"metadata":{"#.len() as u32)
}

fn register(cache: &Cache, plural: &str) -> Resource {
    cache.register(ResourceSpec {
        prefix: format!("/registry/core/{plural}/"),
        namespaced: false,
        fields: Vec::new(),
    })
}

fn start(cluster: &Cluster) -> (Cache, Resource) {
    let connect = cluster.clone();
    let config = Config::new(vec![Cluster::url(0)], move |url| connect.clone().connect(url));
    let cache = Cache::connect(Config { prefix: "t/a".parse().unwrap(), ..config });
    let resource = register(&cache, "things");
    cache.start();
    (cache, resource)
}

fn names(resource: &Resource) -> Vec<String> {
    resource
        .view()
        .unwrap()
        .snapshot()
        .iter()
        .map(|object| object.key().to_owned())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn keys_are_mapped_in_both_directions() {
    let cluster = Cluster::new();
    for key in ["/t/a/core/things/loaded", "/t/a/core/lates/late", "/t/ab/core/things/x", "/registry/core/things/y"] {
        cluster.put(key, object());
    }

    let (cache, resource) = start(&cluster);
    cache.wait_ready().await;
    cache
        .commit(Txn::create("/registry/core/things/written", object()), deadline())
        .await
        .unwrap();
    cache.fence(deadline()).await.unwrap();
    assert_eq!(names(&resource), ["loaded", "written"]);

    let conflict = cache
        .commit(Txn::create("/registry/core/things/loaded", object()), deadline())
        .await
        .unwrap();
    assert_matches!(conflict, CommitOutcome::Conflict { current: Some(current), .. } if current.key() == "loaded");

    let late = register(&cache, "lates");
    late.wait_loaded(deadline()).await.unwrap();
    assert_eq!(names(&late), ["late"]);
}

#[tokio::test(start_paused = true)]
async fn incomplete_cluster_is_not_served_and_watches_do_not_cross_its_restore() {
    let cluster = Cluster::new();
    let before = cluster.put("/t/a/core/things/old", object());
    let (cache, resource) = start(&cluster);
    cache.wait_ready().await;

    let watch = async |after| {
        resource
            .watch(WatchStart::After(after), Scope::default(), None, deadline())
            .await
    };
    let mut watcher = watch(before).await.unwrap();

    cluster.put(&format!("/t/a/{INCOMPLETE_KEY}"), Bytes::new());
    cluster.delete("/t/a/core/things/old");
    let next = timeout_at(deadline(), watcher.chunk(&JsonLines, ChunkLimits::default())).await;
    assert_matches!(next, Ok(Err(WatchError::HistoryLost)));
    assert!(!cache.ready());

    let (starting, _) = start(&cluster);
    for cache in [&cache, &starting] {
        // The transaction has no effect, and is refused once the front-end has seen the mark.
        let is_refused =
            |outcome| matches!(outcome, Err(StoreError::Unavailable(reason)) if reason.contains("being restored"));
        let refused =
            async { while !is_refused(cache.commit(Txn::remove("/registry/core/things/x", 1), deadline()).await) {} };
        timeout_at(deadline(), refused).await.unwrap();
        assert!(!cache.ready());
    }

    cluster.put("/t/a/core/things/new", object());
    cluster.put(&format!("/t/a/{RESTORED_KEY}"), Bytes::new());
    cluster.delete(&format!("/t/a/{INCOMPLETE_KEY}"));
    timeout_at(deadline(), cache.wait_ready()).await.unwrap();
    assert_eq!(names(&resource), ["new"]);
    assert!(matches!(watch(before).await, Err(WatchError::Expired { .. })));

    cache
        .commit(Txn::create("/registry/core/things/resumed", object()), deadline())
        .await
        .unwrap();
}
