//! Defaulting, strategy hooks, warnings and table printer for PersistentVolume.

mod validate;

pub use validate::validate_inline_spec;

use kuorum_schema::api::core_v1::{PersistentVolume, Volume};
use kuorum_schema::api::core_v1::{PersistentVolumeSpec as Spec, PersistentVolumeStatus};
use kuorum_schema::{Value, object};

use super::storage;
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::node_labels::{self, WarnAbout};
use crate::path::Path;
use crate::pod_template::{resources, volumes};
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<PersistentVolume> = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    warnings: Some(warnings),
    validate_create: Some(validate::create),
    revalidate: Some(validate::revalidate),
    validate_update: Some(validate::update),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataCreate],
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.core.v1.PersistentVolumeSpec";
const STATUS: &str = "io.k8s.api.core.v1.PersistentVolumeStatus";

const TABLE: TablePrinter<PersistentVolume> = TablePrinter::new(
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
fn cells(volume: &PersistentVolume, now: i64) -> Vec<Value> {
    let claim = volume.spec().claim_ref();
    let claim = if claim.is_object() {
        format!("{}/{}", claim.namespace(), claim.name())
    } else {
        String::new()
    };

    let phase = if volume.metadata().deletion_timestamp().is_some() {
        "Terminating"
    } else {
        volume.status().phase()
    };

    vec![
        table::name(volume),
        table::quantity(&volume.spec().capacity().raw()["storage"]).into(),
        storage::format_access_modes(volume.spec().access_modes()).into(),
        volume.spec().persistent_volume_reclaim_policy().into(),
        phase.into(),
        claim.into(),
        storage::class(volume).into(),
        table::or_unset(volume.spec().volume_attributes_class_name().unwrap_or_default()),
        volume.status().reason().into(),
        table::age(volume, now),
        table::or_unset(volume.spec().volume_mode().unwrap_or_default()),
    ]
}

/// Upstream: `SetDefaults_PersistentVolume`.
fn default(volume: &mut PersistentVolume) {
    let spec = volume.spec_mut().or_insert();
    spec.persistent_volume_reclaim_policy_mut().set_default("Retain");
    spec.volume_mode_mut().set_default("Filesystem");
    default_capacity_and_source(spec);
    if volume.status().phase().is_empty() {
        volume.status_mut().or_insert().phase_mut().set("Pending");
    }
}

/// Applies the defaults that the inline spec of a VolumeAttachment gets too.
pub fn default_capacity_and_source(spec: &mut Spec) {
    resources::round_up(spec.capacity_mut().raw());
    volumes::default_persistent_sources(Volume::of_mut(spec));
}

fn prepare_create(volume: &mut PersistentVolume, context: &Context) {
    volume
        .status_mut()
        .set(object!(PersistentVolumeStatus { PHASE: "Pending", LAST_PHASE_TRANSITION_TIME: context.now }));
}

/// Maintains `lastPhaseTransitionTime` unless the client sets a new value.
fn prepare_update(new: &mut PersistentVolume, old: &PersistentVolume, context: &Context) {
    if context.subresource != "status" {
        return;
    }

    let before = old.status();
    let same_phase = new.status().phase() == old.status().phase();
    let Some(status) = new.status_mut().existing() else {
        return;
    };

    let given = status.last_phase_transition_time();
    if same_phase && given.is_none() {
        status.last_phase_transition_time_mut().copy_from(before);
    } else if !same_phase && (given.is_none() || given == before.last_phase_transition_time()) {
        status.last_phase_transition_time_mut().set(context.now);
    }
}

/// Warns about deprecated annotations, policies, labels and volume plugins. Upstream: `GetWarningsForPersistentVolume`.
fn warnings(new: &PersistentVolume, _: Option<&PersistentVolume>) -> Vec<String> {
    let mut warnings: Vec<String> = storage::class_annotation_warning(new).into_iter().collect();
    if new.metadata().annotations().contains_key(validate::MOUNT_OPTIONS_ANNOTATION) {
        let key = validate::MOUNT_OPTIONS_ANNOTATION;
        warnings.push(format!(
            "metadata.annotations[{key}]: deprecated since v1.31; use \"mountOptions\" attribute instead"
        ));
    }

    if new.spec().persistent_volume_reclaim_policy() == "Recycle" {
        warnings.push("spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.".to_owned());
    }
    let terms = Path::new("spec.nodeAffinity.required.nodeSelectorTerms");
    for (i, term) in new.spec().node_affinity().required().node_selector_terms().iter().enumerate() {
        node_labels::term_warnings(term, WarnAbout::Keys, &terms.index(i), &mut warnings);
    }

    for (source, path_name, text) in [
        (Spec::CEPHFS, "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
        (Spec::PHOTON_PERSISTENT_DISK, "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
        (Spec::SCALE_IO, "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
        (Spec::STORAGEOS, "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
        (Spec::GLUSTERFS, "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
        (Spec::RBD, "rbd", "deprecated in v1.28, non-functional in v1.31+"),
    ] {
        if !new.spec()[source].is_null() {
            warnings.push(format!("spec.{path_name}: {text}"));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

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
            prepare_update(PersistentVolume::of_mut(&mut new), PersistentVolume::of(&old), &context);
            assert_eq!(new["status"]["lastPhaseTransitionTime"].as_str().unwrap_or_default(), time, "{status}");
        }
    }
}
