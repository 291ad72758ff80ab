//! Benchmarks a front-end's cache: the cost of lists, gets and watch events by the number of objects and watchers.

use std::hint::black_box;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use kuorum_cache::watch::{ChunkLimits, JsonLines, Scope, WatchStart, Watcher};
use kuorum_cache::{Cache, Namespaces, Resource, ResourceSpec, Txn, value};
use kuorum_cache_testing::InMemory;
use kuorum_schema::selector::shard::{self, HashRange, Shard, ShardKey, ShardSelector};
use tokio::runtime::Runtime;
use tokio::time::Instant;

const PREFIX: &str = "/registry/core/configmaps/";
const TIMEOUT: Duration = Duration::from_secs(60);

struct Fixture {
    runtime: Runtime,
    cache: Cache,
    resource: Resource,
}

impl Fixture {
    fn new(objects: usize) -> Fixture {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");

        let cache = Cache::memory();
        let resource = cache.register(ResourceSpec {
            prefix: PREFIX.to_owned(),
            namespaced: true,
            fields: Vec::new(),
        });
        cache.start();

        let fixture = Fixture { runtime, cache, resource };
        for n in 0..objects {
            fixture.put(&format!("o{n:06}"));
        }
        fixture
    }

    fn put(&self, name: &str) {
        let head = format!("{{\"kind\":\"ConfigMap\",\"metadata\":{{\"name\":\"{name}\",\"uid\":\"{name}\",");
        let json = format!("{head}\"namespace\":\"bench\"}},\"data\":{{\"v\":\"{}\"}}}}", "x".repeat(1024));
        let txn = Txn::new().put(self.resource.key("bench", name), value::pack(json.as_bytes(), head.len() as u32));
        self.runtime
            .block_on(self.cache.commit(txn, Instant::now() + TIMEOUT))
            .expect("the in-process store commits");
    }
}

fn list(c: &mut Criterion) {
    let fixture = Fixture::new(5_000);
    let mut group = c.benchmark_group("list");
    group.throughput(Throughput::Elements(5_000));
    group.bench_function("walk 5,000 objects", |b| {
        b.iter(|| {
            let mut walk = fixture
                .resource
                .view()
                .unwrap()
                .snapshot()
                .cursor(Namespaces::Only("bench"), "");
            let mut bytes = 0;
            while let Some(object) = walk.next_object() {
                bytes += object.json_len();
            }
            black_box(bytes)
        })
    });
    group.finish();
}

fn get(c: &mut Criterion) {
    let fixture = Fixture::new(5_000);
    c.bench_function("get one of 5,000", |b| {
        b.iter(|| fixture.resource.view().unwrap().get("bench", black_box("o002500")))
    });
}

fn drain(watchers: &mut [Watcher]) -> usize {
    let mut cx = Context::from_waker(Waker::noop());
    let mut bytes = 0;
    for watcher in watchers {
        while let Poll::Ready(Ok(chunk)) = watcher.poll_chunk(&mut cx, &JsonLines, ChunkLimits::default()) {
            bytes += chunk.bytes.len();
        }
    }
    bytes
}

/// Returns one of `count` equal shards by UID.
fn shard(index: u128, count: u128) -> Scope {
    let start = |index: u128| (index << 64) / count;
    let ranges = vec![HashRange {
        first: start(index) as u64,
        last: (start(index + 1) - 1) as u64,
    }];
    Scope {
        shard: Some(Shard::new(&ShardSelector { key: ShardKey::Uid, ranges })),
        ..Scope::default()
    }
}

fn dispatch(c: &mut Criterion) {
    let mut group = c.benchmark_group("watch: one event");
    for watchers in [1, 100, 1_000] {
        let fixture = Fixture::new(10);
        let start = WatchStart::After(fixture.cache.revision());
        let mut all: Vec<Watcher> = (0..watchers)
            .map(|_| {
                let watch = fixture.resource.watch(start, Scope::default(), None, Instant::now() + TIMEOUT);
                fixture.runtime.block_on(watch).expect("a watch from now on")
            })
            .collect();

        group.throughput(Throughput::Elements(watchers));
        group.bench_with_input(BenchmarkId::new("matching watchers", watchers), &watchers, |b, _| {
            b.iter(|| {
                fixture.put("o000001");
                drain(&mut all)
            })
        });
    }

    for watchers in [100, 10_000] {
        let fixture = Fixture::new(10);
        let start = WatchStart::After(fixture.cache.revision());
        let scope = Scope { namespace: Some("elsewhere".into()), ..Scope::default() };
        let idle: Vec<Watcher> = (0..watchers)
            .map(|_| {
                let watch = fixture.resource.watch(start, scope.clone(), None, Instant::now() + TIMEOUT);
                fixture.runtime.block_on(watch).expect("a watch from now on")
            })
            .collect();

        group.throughput(Throughput::Elements(1));
        group.bench_with_input(BenchmarkId::new("watchers of another namespace", watchers), &watchers, |b, _| {
            b.iter(|| fixture.put("o000001"))
        });
        drop(idle);
    }

    for count in [1, 16, 1_024] {
        let fixture = Fixture::new(10);
        let start = WatchStart::After(fixture.cache.revision());
        let mut shards: Vec<Watcher> = (0..count)
            .map(|index| {
                let watch = fixture
                    .resource
                    .watch(start, shard(index, count), None, Instant::now() + TIMEOUT);
                fixture.runtime.block_on(watch).expect("a watch from now on")
            })
            .collect();

        // Only this watcher is woken.
        let own = ((u128::from(shard::hash("o000001")) * count) >> 64) as usize;
        group.bench_with_input(BenchmarkId::new("shards", count), &count, |b, _| {
            b.iter(|| {
                fixture.put("o000001");
                assert!(drain(&mut shards[own..=own]) > 0);
            })
        });
    }
    group.finish();
}

criterion_group!(benches, list, get, dispatch);
criterion_main!(benches);
