//! Defaulting, strategy hooks, warnings and table printer for PersistentVolumeClaim.

mod validate;

pub use validate::validate_spec;

use kuorum_schema::{Value, json};

use super::storage;
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::warnings::warn_fractional_bytes;
use crate::pod_template::{resources, volumes};
use crate::table::{self, AGE, NAME};
use crate::value::{child, existing, get, is_set, set, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.core.v1.PersistentVolumeClaimSpec";
const STATUS: &str = "io.k8s.api.core.v1.PersistentVolumeClaimStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Status", "string", STATUS, "phase"),
        table::field("Volume", "string", SPEC, "volumeName"),
        table::field("Capacity", "string", STATUS, "capacity"),
        table::field("Access Modes", "string", STATUS, "accessModes"),
        table::column("StorageClass", "string", "StorageClass of the pvc"),
        table::column("VolumeAttributesClass", "string", "VolumeAttributesClass of the pvc"),
        AGE,
        table::field("VolumeMode", "string", SPEC, "volumeMode").wide(),
    ],
    cells,
);

/// Upstream: `printPersistentVolumeClaim`.
fn cells(claim: &Value, now: i64) -> Vec<Value> {
    let bound = is_set(claim, "spec.volumeName");
    let phase = if is_set(claim, "metadata.deletionTimestamp") { "Terminating" } else { text(claim, "status.phase") };
    let capacity = get(claim, "status.capacity.storage");
    vec![
        table::name(claim),
        phase.into(),
        text(claim, "spec.volumeName").into(),
        if bound { table::quantity(capacity).into() } else { "".into() },
        if bound { storage::format_access_modes(claim, "status.accessModes").into() } else { "".into() },
        storage::class(claim).into(),
        table::or_unset(text(claim, "spec.volumeAttributesClassName")),
        table::age(claim, now),
        table::or_unset(text(claim, "spec.volumeMode")),
    ]
}

/// Defaults a claim or a StatefulSet's claim template. Upstream: `SetDefaults_PersistentVolumeClaim`.
pub fn default(claim: &mut Value) {
    if let Some(spec) = child(claim, "spec") {
        volumes::default_claim_spec(spec);
        if let Some(requirements) = existing(spec, "resources") {
            resources::round_up(existing(requirements, "limits"));
            resources::round_up(existing(requirements, "requests"));
        }
    }
    if let Some(status) = existing(claim, "status") {
        resources::round_up(existing(status, "capacity"));
        resources::round_up(existing(status, "allocatedResources"));
    }
    if !is_set(claim, "status.phase")
        && let Some(status) = child(claim, "status")
    {
        set(status, "phase", "Pending");
    }
}

fn prepare_create(claim: &mut Value, _: &Context) {
    set(claim, "status", json!({"phase": "Pending"}));
    let Some(spec) = existing(claim, "spec") else { return };
    drop_cross_namespace_source(spec);
    drop_unsupported_source(spec, &Value::Null);
    normalize_data_sources(spec);
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    if context.subresource.is_empty()
        && let Some(spec) = existing(new, "spec")
    {
        if !is_set(old, "spec.dataSourceRef.namespace") {
            drop_cross_namespace_source(spec);
        }
        drop_unsupported_source(spec, get(old, "spec"));
        normalize_data_sources(spec);
    }
}

/// Drops a cross-namespace data source, whose feature gate is off.
fn drop_cross_namespace_source(spec: &mut Value) {
    if is_set(spec, "dataSourceRef.namespace") {
        crate::value::remove(spec, "dataSourceRef");
    }
}

/// Drops a `dataSource` that is neither a claim nor a snapshot. Other kinds belong in `dataSourceRef`. Upstream:
/// `EnforceDataSourceBackwardsCompatibility`.
fn drop_unsupported_source(spec: &mut Value, old_spec: &Value) {
    // An existing source is immutable, and a client that sets `dataSourceRef` expects validation of both fields.
    if is_set(old_spec, "dataSource") || is_set(old_spec, "dataSourceRef") || spec.get("dataSourceRef").is_some() {
        return;
    }
    let Some(source) = existing(spec, "dataSource") else { return };
    let is_supported = matches!(
        (text(source, "apiGroup"), text(source, "kind")),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    );
    if !is_supported {
        crate::value::remove(spec, "dataSource");
    }
}

/// Mirrors `dataSource` and `dataSourceRef` unless the latter has a namespace. Upstream: `NormalizeDataSources`.
pub fn normalize_data_sources(spec: &mut Value) {
    match (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned()) {
        (Some(source), None) => set(spec, "dataSourceRef", source),
        (None, Some(reference)) if !is_set(&reference, "namespace") => set(spec, "dataSource", reference),
        _ => {}
    }
}

fn warnings(new: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings: Vec<String> = storage::class_annotation_warning(new).into_iter().collect();
    spec_warnings(get(new, "spec"), &Path::new("spec"), &mut warnings);
    warnings
}

/// Upstream: `GetWarningsForPersistentVolumeClaimSpec`.
pub fn spec_warnings(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let resources = path.child("resources");
    for list in ["requests", "limits"] {
        warn_fractional_bytes(get(get(spec, "resources"), list), "storage", &resources.child(list), warnings);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_data_source_is_dropped_only_for_legacy_clients() {
        let source = json!({"apiGroup": "example.com", "kind": "Backup", "name": "a"});
        let claim = json!({"kind": "PersistentVolumeClaim", "name": "b"});
        for (mut spec, old_spec, is_kept) in [
            (json!({"dataSource": source}), Value::Null, false),
            (json!({"dataSource": claim}), Value::Null, true),
            (json!({"dataSource": source, "dataSourceRef": claim}), Value::Null, true),
            (json!({"dataSource": source}), json!({"dataSource": source}), true),
            (json!({"dataSource": source}), json!({"dataSourceRef": source}), true),
        ] {
            drop_unsupported_source(&mut spec, &old_spec);
            assert_eq!(is_set(&spec, "dataSource"), is_kept, "{spec} {old_spec}");
        }
    }
}
