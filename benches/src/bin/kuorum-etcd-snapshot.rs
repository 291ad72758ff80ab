//! `kuorum-etcd-snapshot`: writes a large cluster as a snapshot of etcd, to measure imports.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Parser;
use kuorum_benches::load::args::ObjectKind;
use kuorum_benches::load::objects::manifest;
use kuorum_etcd::snapshot::Writer;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_proto::Record;
use kuorum_schema::protobuf;
use kuorum_schema::{Value, json};

/// The resources of ten consecutive objects.
const MIX: [&str; 10] =
    ["pods", "pods", "pods", "pods", "events", "events", "events", "configmaps", "configmaps", "secrets"];
const NAMESPACES: u64 = 1000;
const EVENT_TTL_SECONDS: u64 = 3660;
const TIME: &str = "2026-01-01T00:00:00Z";

/// Writes Pods, Events, ConfigMaps and Secrets in protobuf, as kube-apiserver stores them.
#[derive(Parser)]
struct Args {
    /// Snapshot file to write
    file: PathBuf,
    /// Number of objects
    #[arg(long, default_value_t = 1_000_000)]
    objects: u64,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let registry = Registry::builtin()?;
    let template = |plural| {
        let kind = registry.resource("", "v1", plural).context("not a core resource")?;
        Ok((kind, template(kind)?))
    };
    let mut templates = MIX.into_iter().map(template).collect::<Result<Vec<_>>>()?;
    let mut writer = Writer::create(&args.file)?;

    for number in 0..args.objects {
        let (kind, object) = &mut templates[number as usize % MIX.len()];
        // Random names scatter the keys over the file, as in a cluster that has grown over time.
        let name = format!("object-{:016x}", rand::random::<u64>());
        let namespace = format!("namespace-{}", rand::random_range(0..NAMESPACES));
        let key = format!("/registry/{}/{namespace}/{name}", kind.etcd_directory()).into();
        object["metadata"]["name"] = name.into();
        object["metadata"]["namespace"] = namespace.into();
        object["metadata"]["uid"] = format!("00000000-0000-4000-8000-{number:012x}").into();
        if let Some(data) = object.get_mut("data") {
            data["payload"] = STANDARD.encode(rand::random::<[u8; 768]>()).into();
        }

        let mut message = Vec::new();
        let mut value = Vec::new();
        protobuf::encode(object, &kind.schema, &mut message);
        protobuf::wrap_in_envelope("v1", kind.descriptor.kind, &message, &mut value);

        let revision = number + 2;
        let ttl_seconds = if kind.descriptor.expires { EVENT_TTL_SECONDS } else { 0 };
        let value = value.into();
        writer.put(&Record {
            key,
            value,
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            ttl_seconds,
        })?;
    }
    Ok(writer.finish(args.objects + 1)?)
}

/// Returns an object with its defaults and its managed fields.
fn template(kind: &Kind) -> Result<Value> {
    let mut object = match kind.descriptor.plural {
        "pods" => serde_json::from_slice(&manifest(ObjectKind::Pod, "", ""))?,
        "events" => json!({
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": "default", "name": "web"},
            "reason": "Pulled", "message": "Container image \"registry.example/web:1.2.3\" already present on machine",
            "source": {"component": "kubelet", "host": "node-1"},
            "firstTimestamp": TIME, "lastTimestamp": TIME, "count": 1, "type": "Normal",
        }),
        _ => json!({"data": {"payload": ""}}),
    };
    kind.default(&mut object);

    let fields = field_set(&object);
    object["metadata"]["creationTimestamp"] = TIME.into();
    object["metadata"]["managedFields"] = json!([{
        "manager": "bench", "operation": "Update", "apiVersion": "v1", "time": TIME,
        "fieldsType": "FieldsV1", "fieldsV1": fields,
    }]);
    Ok(object)
}

/// Returns the `fieldsV1` of a manager that owns the whole value.
fn field_set(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (format!("f:{name}"), field_set(value)))
            .collect(),
        Value::Array(items) => {
            let keyed = items
                .iter()
                .filter_map(|item| Some((format!("k:{{\"name\":{}}}", item.get("name")?), field_set(item))));
            keyed.collect()
        }
        _ => json!({}),
    }
}
