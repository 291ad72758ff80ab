//! `kuorum-etcd-snapshot`: stores objects in a snapshot of etcd, from which `benches/size` fills both servers.

use std::io::BufRead;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Parser;
use kuorum_etcd::snapshot::Writer;
use kuorum_kinds::metadata::object_meta;
use kuorum_kinds::registry::Registry;
use kuorum_proto::Record;
use kuorum_schema::{codec, protobuf};

/// kube-apiserver's default `--event-ttl`, and the minute for which it reuses a lease.
const EVENT_TTL_SECONDS: u64 = 3660;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Stores objects as kube-apiserver does: built-in ones in protobuf, and custom resources in JSON. Each line of the
/// standard input has a resource's plural, a space, and an object in JSON.
#[derive(Parser)]
struct Args {
    /// Snapshot file to write
    file: PathBuf,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let registry = Registry::builtin()?;
    let mut writer = Writer::create(&args.file)?;

    // An empty etcd is at revision 1.
    let mut revision = 1;
    for (number, line) in (1..).zip(std::io::stdin().lock().lines()) {
        revision += 1;
        let record = record(&registry, &line?, revision).with_context(|| format!("line {number}"))?;
        writer.put(&record)?;
    }
    Ok(writer.finish(revision)?)
}

fn record(registry: &Registry, line: &str, revision: u64) -> Result<Record> {
    let (plural, json) = line.split_once(' ').context("the line has no plural")?;
    let object = codec::parse(json.as_bytes())?;
    let api_version = object["apiVersion"].as_str().context("the object has no apiVersion")?;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let built_in = registry.resource(group, version, plural);

    let directory = match built_in {
        Some(kind) => kind.etcd_directory(),
        None => format!("{group}/{plural}"),
    };
    let metadata = object_meta(&object);
    let key = match metadata.namespace() {
        "" => format!("/registry/{directory}/{}", metadata.name()),
        namespace => format!("/registry/{directory}/{namespace}/{}", metadata.name()),
    };

    let mut value = Vec::new();
    if let Some(kind) = built_in {
        let mut message = Vec::new();
        protobuf::encode(&object, &kind.schema, &mut message);
        protobuf::wrap_in_envelope(api_version, kind.descriptor.kind, &message, &mut value);
    } else {
        value.extend_from_slice(json.as_bytes());
    }

    let expires = built_in.is_some_and(|kind| kind.descriptor.expires);
    Ok(Record {
        key: key.into(),
        value: value.into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        ttl_seconds: if expires { EVENT_TTL_SECONDS } else { 0 },
    })
}
