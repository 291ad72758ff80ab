//! Defaulting, strategy hooks, warnings and table printer for PersistentVolume.

mod validate;

pub use validate::validate_inline_spec;

use kuorum_schema::{Value, json};

use super::{node_labels, storage};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::{resources, volumes};
use crate::table::{self, AGE, NAME};
use crate::value::{child, copy_field, existing, get, is_set, items, set, set_default, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    warnings: Some(warnings),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataCreate],
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.core.v1.PersistentVolumeSpec";
const STATUS: &str = "io.k8s.api.core.v1.PersistentVolumeStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Capacity", "string", SPEC, "capacity"),
        table::field("Access Modes", "string", SPEC, "accessModes"),
        table::field("Reclaim Policy", "string", SPEC, "persistentVolumeReclaimPolicy"),
        table::field("Status", "string", STATUS, "phase"),
        table::field("Claim", "string", SPEC, "claimRef"),
        table::column("StorageClass", "string", "StorageClass of the pv"),
        table::column("VolumeAttributesClass", "string", "VolumeAttributesClass of the pv"),
        table::field("Reason", "string", STATUS, "reason"),
        AGE,
        table::field("VolumeMode", "string", SPEC, "volumeMode").wide(),
    ],
    cells,
);

/// Upstream: `printPersistentVolume`.
fn cells(volume: &Value, now: i64) -> Vec<Value> {
    let claim = get(volume, "spec.claimRef");
    let claim =
        if claim.is_object() { format!("{}/{}", text(claim, "namespace"), text(claim, "name")) } else { String::new() };
    let phase = if is_set(volume, "metadata.deletionTimestamp") { "Terminating" } else { text(volume, "status.phase") };
    vec![
        table::name(volume),
        table::quantity(get(volume, "spec.capacity.storage")).into(),
        storage::format_access_modes(volume, "spec.accessModes").into(),
        text(volume, "spec.persistentVolumeReclaimPolicy").into(),
        phase.into(),
        claim.into(),
        storage::class(volume).into(),
        table::or_unset(text(volume, "spec.volumeAttributesClassName")),
        text(volume, "status.reason").into(),
        table::age(volume, now),
        table::or_unset(text(volume, "spec.volumeMode")),
    ]
}

/// Upstream: `SetDefaults_PersistentVolume`.
fn default(volume: &mut Value) {
    if let Some(spec) = child(volume, "spec") {
        set_default_text(spec, "persistentVolumeReclaimPolicy", "Retain");
        set_default(spec, "volumeMode", "Filesystem");
        resources::round_up(existing(spec, "capacity"));
        for source in ["hostPath", "iscsi", "rbd", "azureDisk", "scaleIO"] {
            if let Some(volume_source) = existing(spec, source) {
                volumes::default_persistent_source(source, volume_source);
            }
        }
    }
    if !is_set(volume, "status.phase")
        && let Some(status) = child(volume, "status")
    {
        set(status, "phase", "Pending");
    }
}

fn prepare_create(volume: &mut Value, context: &Context) {
    set(volume, "status", json!({"phase": "Pending", "lastPhaseTransitionTime": context.now}));
}

/// Maintains `lastPhaseTransitionTime` unless the client sets a new value.
fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    const TIME: &str = "lastPhaseTransitionTime";
    let (before, same_phase) = (get(old, "status"), text(new, "status.phase") == text(old, "status.phase"));
    let Some(status) = existing(new, "status").filter(|_| context.subresource == "status") else { return };
    let given = get(status, TIME);
    if same_phase && given.is_null() {
        copy_field(status, before, TIME);
    } else if !same_phase && (given.is_null() || given == get(before, TIME)) {
        set(status, TIME, context.now);
    }
}

/// Warns about deprecated annotations, policies, labels and volume plugins. Upstream: `GetWarningsForPersistentVolume`.
fn warnings(new: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings: Vec<String> = storage::class_annotation_warning(new).into_iter().collect();
    if get(new, "metadata.annotations").get(validate::MOUNT_OPTIONS_ANNOTATION).is_some() {
        let key = validate::MOUNT_OPTIONS_ANNOTATION;
        warnings.push(format!(
            "metadata.annotations[{key}]: deprecated since v1.31; use \"mountOptions\" attribute instead"
        ));
    }
    if text(new, "spec.persistentVolumeReclaimPolicy") == "Recycle" {
        warnings.push("spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.".to_owned());
    }
    let terms = Path::new("spec.nodeAffinity.required.nodeSelectorTerms");
    for (i, term) in items(new, "spec.nodeAffinity.required.nodeSelectorTerms").iter().enumerate() {
        node_labels::term_warnings(term, false, &terms.index(i), &mut warnings);
    }
    for (source, path_name, text) in [
        ("cephfs", "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
        ("photonPersistentDisk", "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
        ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
        ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
        ("glusterfs", "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
        ("rbd", "rbd", "deprecated in v1.28, non-functional in v1.31+"),
    ] {
        if !get(get(new, "spec"), source).is_null() {
            warnings.push(format!("spec.{path_name}: {text}"));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phase_change_updates_the_transition_time() {
        let old = json!({"status": {"phase": "Available", "lastPhaseTransitionTime": "then"}});
        let context = Context { subresource: "status", now: "now", ..Context::default() };
        for (status, time) in [
            (json!({"phase": "Available"}), "then"),
            (json!({"phase": "Bound"}), "now"),
            (json!({"phase": "Bound", "lastPhaseTransitionTime": "then"}), "now"),
            (json!({"phase": "Bound", "lastPhaseTransitionTime": "once"}), "once"),
        ] {
            let mut new = json!({"status": status});
            prepare_update(&mut new, &old, &context);
            assert_eq!(text(&new, "status.lastPhaseTransitionTime"), time, "{status}");
        }
    }
}
