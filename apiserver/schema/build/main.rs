//! Generates the field names, typed accessors and feature gates from the catalog, and compresses its descriptions.

mod accessors;
mod gates;

use std::io::Read;
use std::path::Path;

use flate2::Compression;
use flate2::bufread::GzEncoder;

const CATALOG: &str = include_str!("../catalog/types.tsv");
const GATES: &str = include_str!("../catalog/gates.tsv");
const DESCRIPTIONS: &[u8] = include_bytes!("../catalog/descriptions.json");

fn main() {
    println!("cargo::rerun-if-changed=build");
    let out = std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    let write = |file: &str, contents: &[u8]| {
        std::fs::write(Path::new(&out).join(file), contents).expect("OUT_DIR can be written");
    };
    let types = accessors::parse(CATALOG);
    write("names.rs", accessors::names(&types).as_bytes());
    write("api.rs", accessors::modules(&types).as_bytes());
    write("gates.rs", gates::source(GATES).as_bytes());
    write("descriptions.gz", &gzip(DESCRIPTIONS));
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(bytes, Compression::best())
        .read_to_end(&mut compressed)
        .expect("memory can be read");
    compressed
}
