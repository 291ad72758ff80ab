//! Generates the field names, typed accessors and feature gates from the catalog, and the descriptions for the OpenAPI
//! documents.

mod accessors;
mod descriptions;
mod gates;

use std::path::Path;

const CATALOG: &str = include_str!("../catalog/types.tsv");
const GATES: &str = include_str!("../catalog/gates.tsv");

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
    write("descriptions.gz", &descriptions::compressed());
}
