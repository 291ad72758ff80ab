//! Benchmarks the gzip encoder of responses beside zlib, and prints the size that each achieves.

use std::hint::black_box;
use std::io::Write;

use base64::prelude::{BASE64_STANDARD, Engine};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use flate2::Compression;
use flate2::write::GzEncoder;
use kuorum_apiserver_http::response::gzip::Encoder;
use kuorum_benches::load::args::ObjectKind;
use kuorum_benches::load::objects::manifest;

/// A response reaches its encoder in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;
/// Level 1 of zlib-rs has only fixed Huffman codes, and its lists are larger than kube-apiserver's.
const ZLIB_LEVEL: u32 = 2;

fn bench(c: &mut Criterion) {
    compare(c, "gzip of 2,000 Pods", &pods(2000));
    // Helm stores its releases compressed, so their Base64 has no repetitions.
    compare(c, "gzip of random Base64", random_base64(1 << 20).as_bytes());
}

fn compare(c: &mut Criterion, name: &str, text: &[u8]) {
    let own_bytes = with_kuorum(text).len();
    let zlib_bytes = with_zlib(text).len();
    eprintln!("{name}: {} bytes become {own_bytes} with kuorum, and {zlib_bytes} with zlib", text.len());

    let mut group = c.benchmark_group(name);
    group.throughput(Throughput::Bytes(text.len() as u64));
    group.bench_function("kuorum", |b| b.iter(|| with_kuorum(black_box(text))));
    group.bench_function("zlib", |b| b.iter(|| with_zlib(black_box(text))));
    group.finish();
}

fn with_kuorum(text: &[u8]) -> Vec<u8> {
    let mut encoder = Encoder::default();
    for piece in text.chunks(PIECE_BYTES) {
        encoder.write(piece);
    }
    encoder.finish()
}

fn with_zlib(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(ZLIB_LEVEL));
    for piece in text.chunks(PIECE_BYTES) {
        encoder.write_all(piece).expect("writing to memory succeeds");
    }
    encoder.finish().expect("writing to memory succeeds")
}

/// The Pods differ only in their names, whose random part stands for UIDs and container IDs.
fn pods(count: usize) -> Vec<u8> {
    let mut text = Vec::new();
    for index in 0..count {
        let name = format!("web-{index}-{}", random_base64(48));
        text.extend_from_slice(&manifest(ObjectKind::Pod, &name, ""));
    }
    text
}

fn random_base64(bytes: usize) -> String {
    let noise: Vec<u8> = std::iter::repeat_with(rand::random).take(bytes).collect();
    BASE64_STANDARD.encode(noise)
}

criterion_group!(benches, bench);
criterion_main!(benches);
