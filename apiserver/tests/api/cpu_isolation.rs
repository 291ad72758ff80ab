//! CPU isolation: expensive requests move off the async worker thread and stop early when they are canceled.

use std::pin::pin;
use std::sync::Arc;

use futures_util::poll;
use kuorum_cache::watch::{ChunkLimits, Filter, JsonLines, Scope, WatchStart};
use kuorum_cache::{Resource, Txn, value};
use kuorum_schema::json;
use kuorum_test_support::wait::{Deadline, until_true};
use tokio::task::yield_now;
use tokio::time::{Duration, Instant};

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse};

/// Runs a test on one worker, with one blocking thread that the test can occupy.
fn on_one_worker(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(1)
        .enable_all()
        .build()
        .unwrap()
        .block_on(test);
}

async fn populate(server: &Server, count: usize) -> Resource {
    store_objects(server, ("configmaps", "ConfigMap"), count, "").await
}

/// Writes the objects `c0000`, `c0001` and so on directly to the store. `members` is appended to each object.
async fn store_objects(server: &Server, (plural, kind): (&str, &str), count: usize, members: &str) -> Resource {
    let (_, resource) = server.app.resource_named("", "v1", plural).unwrap();
    let head = format!(r#"{{"kind":"{kind}","apiVersion":"v1","metadata":{{"#);
    for number in 0..count {
        let name = format!("c{number:04}");
        let json = format!(r#"{head}"name":"{name}","namespace":"default","uid":"{name}"}}{members}}}"#);
        let txn = Txn::new().put(resource.key("default", &name), value::pack(json.as_bytes(), head.len() as u32));
        server
            .cache
            .commit(txn, Instant::now() + Duration::from_secs(30))
            .await
            .unwrap();
    }
    resource
}

/// Returns a field selector with thousands of terms that matches every object.
fn long_selector() -> String {
    let terms: Vec<_> = (0..2500).map(|number| format!("metadata.name!={number:05}")).collect();
    format!("fieldSelector={}", terms.join(","))
}

/// Awaits `heavy`. While the blocking thread is occupied, it must make no progress and the same user's probes must
/// succeed.
async fn await_with_probes(server: &Server, heavy: impl Future<Output = TestResponse>) -> TestResponse {
    let (release, released) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || released.recv());
    let mut heavy = pin!(heavy);
    for _ in 0..20 {
        assert!(poll!(&mut heavy).is_pending(), "the request was served on the worker");
        server.get("/livez").await.is(200);
        yield_now().await;
    }

    drop(release);
    heavy.await
}

#[test]
fn probes_complete_during_long_selectors() {
    on_one_worker(async {
        let server = Server::start().await;
        populate(&server, 20).await;
        for (method, query, count) in [("GET", "", 20), ("GET", "&limit=15", 15), ("DELETE", "", 20)] {
            let path = format!("{CONFIG_MAPS}?{}{query}", long_selector());
            let list = await_with_probes(&server, server.call(method, &path, None)).await.is(200);
            assert_eq!(list.json()["items"].as_array().unwrap().len(), count, "{method} {query}");
        }
    });
}

#[test]
fn probes_complete_during_large_requests() {
    on_one_worker(async {
        let server = Server::start().await;
        let large = json!({"metadata": {"name": "large"}, "data": {"k": "v".repeat(200_000)}});
        let path = format!("{CONFIG_MAPS}/large");
        await_with_probes(&server, server.post(CONFIG_MAPS, &large)).await.is(201);
        await_with_probes(&server, server.patch(&path, MERGE, &json!({"data": {"a": "b"}})))
            .await
            .is(200);

        for accept in ["application/yaml", "application/vnd.kubernetes.protobuf"] {
            let headers = [("accept", accept), ("accept-encoding", "gzip")];
            await_with_probes(&server, server.call_with("GET", CONFIG_MAPS, &headers, None::<String>))
                .await
                .is(200);
        }
        await_with_probes(&server, server.delete(&path)).await.is(200);
    });
}

#[tokio::test]
async fn a_list_stops_at_its_deadline() {
    let server = Server::start().await;
    // Only the parts that the selector reads are parsed, so those must be large.
    let members: Vec<_> = (0..2000).map(|number| format!(r#""k{number}":"v""#)).collect();
    store_objects(&server, ("events", "Event"), 300, &format!(r#","involvedObject":{{{}}}"#, members.join(","))).await;
    // The field only exists in this version, so each object must be decoded and converted for matching.
    let events = "/apis/events.k8s.io/v1/events?fieldSelector=regarding.kind=Pod&resourceVersion=0";
    server.get(&format!("{events}&timeout=1ms")).await.is(504);
}

#[tokio::test]
async fn watcher_yields_while_its_filter_matches_nothing() {
    let server = Server::start().await;
    let resource = populate(&server, 0).await;
    let before = server.cache.revision();
    let watch = async |start| {
        let last = Filter {
            accepts: Arc::new(|object| object.name() == "c0999"),
            reads_bodies: false,
            required_label: None,
        };
        resource
            .watch(start, Scope::default(), Some(last), Instant::now() + Duration::from_secs(30))
            .await
            .unwrap()
    };
    let live = watch(WatchStart::After(before)).await;
    populate(&server, 1000).await;

    for mut watcher in [live, watch(WatchStart::After(before)).await, watch(WatchStart::State).await] {
        let mut empty_chunks = 0;
        while watcher
            .chunk(&JsonLines, ChunkLimits::default())
            .await
            .unwrap()
            .bytes
            .is_empty()
        {
            empty_chunks += 1;
        }
        assert!(empty_chunks > 0);
    }
}

#[tokio::test]
async fn delete_collection_stops_when_the_client_disconnects() {
    let server = Server::start().await;
    let resource = populate(&server, 5000).await;
    let mut request = Box::pin(server.delete(CONFIG_MAPS));
    let deadline = Deadline::start("the first deletion");
    while resource.view().unwrap().get("default", "c0000").is_some() {
        deadline.check();
        assert!(poll!(&mut request).is_pending(), "the request did not yield");
        yield_now().await;
    }

    drop(request);
    let writes = &server.app.overload.executing().mutating;
    until_true("the request has ended", async || writes.current() == 0).await;
    assert!(resource.view().unwrap().get("default", "c4999").is_some());
}
