//! Benchmarks the object model on a stored Pod of 7 kB: reading parts of it, patching its status, and protobuf.

use std::hint::black_box;
use std::sync::Arc;

use criterion::{Criterion, criterion_group, criterion_main};
use kuorum_benches::load::workloads::PodSpec;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::codec::{self, stored};
use kuorum_schema::fields::{FieldTracker, ResetFields, SingleVersion};
use kuorum_schema::patch::{StrategicPatch, strategic};
use kuorum_schema::{Value, protobuf};

const NOW: &str = "2026-01-01T00:00:00Z";
const STATUS: &[u8] = br#"{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}"#;

fn tracker<'a>(kind: &'a Kind, subresource: &'a str) -> FieldTracker<'a> {
    let reset = ResetFields::NONE;
    let versions = &SingleVersion;
    FieldTracker {
        schema: &kind.schema,
        api_version: "v1",
        kind: "Pod",
        subresource,
        reset,
        versions,
        now: NOW,
    }
}

fn encode(kind: &Kind, pod: &Value) -> Vec<u8> {
    let mut json = Vec::with_capacity(8 << 10);
    codec::encode_stored(pod, &kind.schema, &mut json);
    json
}

fn stored_pod(kind: &Kind) -> Arc<stored::Document> {
    let manifest = PodSpec { containers: 3, image_tag: "1", config_map: "a", secret: "b" }.pod("web", "web", "node");
    let mut pod = codec::decode_json(manifest.to_string().as_bytes(), &kind.schema)
        .expect("a valid Pod")
        .value;
    kind.default(&mut pod);
    tracker(kind, "").update(None, &mut pod, "bench");
    kind.prepare_create(&mut pod, &Context { now: NOW, ..Context::default() });
    stored::Document::new(String::from_utf8(encode(kind, &pod)).expect("JSON is UTF-8"))
}

/// Runs the steps of a status patch, apart from admission and the store.
fn patch_status(kind: &Kind, json: &Arc<stored::Document>) -> Vec<u8> {
    let old = stored::decode(json, &kind.schema).expect("a stored Pod");
    let patch = StrategicPatch::decode(STATUS).expect("a valid patch");
    let mut patched = patch
        .apply(stored::parse(json).expect("a stored Pod"), &kind.schema)
        .expect("it applies");
    let mut new = strategic::convert(&mut patched, &kind.schema, &old).expect("a valid Pod").value;
    kind.default(&mut new);
    tracker(kind, "status").update(Some(&old), &mut new, "kubelet");

    let context = Context { now: NOW, subresource: "status", ..Context::default() };
    kind.prepare_update(&mut new, &old, &context);
    black_box(kind.validate_update(&new, &old, &context));
    encode(kind, &new)
}

fn bench(c: &mut Criterion) {
    let registry = Registry::builtin().expect("the built-in kinds have schemas");
    let kind = registry.kind("", "v1", "Pod").expect("a core kind");
    let json = stored_pod(kind);
    let read = || stored::decode(black_box(&json), &kind.schema).expect("a stored Pod");
    let to_protobuf = || {
        let mut message = Vec::with_capacity(8 << 10);
        protobuf::encode(&read(), &kind.schema, &mut message);
        message
    };

    let message = to_protobuf();
    let mut group = c.benchmark_group("stored pod");
    group.bench_function("decode everything", |b| b.iter(|| codec::decode_json(json.text().as_bytes(), &kind.schema)));
    group.bench_function("read one field", |b| b.iter(|| Pod::of(&read()).spec().node_name().len()));
    group.bench_function("table row", |b| b.iter(|| kind.cells(&read(), 0)));
    group.bench_function("patch status", |b| b.iter(|| patch_status(kind, &json)));
    group.bench_function("encode protobuf", |b| b.iter(to_protobuf));
    group.bench_function("decode protobuf", |b| b.iter(|| protobuf::decode(black_box(&message), &kind.schema)));
    group.finish();
}

criterion_group!(benches, bench);
criterion_main!(benches);
