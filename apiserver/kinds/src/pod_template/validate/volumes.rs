//! Validation of pod volumes and their sources.

mod devices;
mod files;

pub use devices::validate_persistent_iscsi;
pub use files::validate_local_descending_path;

use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::metadata;
use crate::path::Path;
use crate::pod_template::resources::quantity;
use crate::validators::{invalid_each, one_of, optional_one_of, required};
use crate::value::{get, int, is_set, text};

/// Validates all volumes, whose names must be unique, and returns the valid ones by name. Upstream: `ValidateVolumes`.
///
/// `pod` is the pod's name, which prefixes the claim names of ephemeral volumes. It is empty for a template.
pub fn validate<'a>(
    volumes: &'a [Value],
    pod: &str,
    is_pod: bool,
    path: &Path,
    errors: &mut Errors,
) -> HashMap<&'a str, &'a Value> {
    let mut seen = HashMap::new();
    let ephemeral = volumes.iter().filter(|volume| get(volume, "ephemeral").is_object());
    let ephemeral: HashSet<&str> = ephemeral.map(|volume| text(volume, "name")).collect();
    for (i, volume) in volumes.iter().enumerate() {
        let path = path.index(i);
        let before = errors.len();
        let name = text(volume, "name");
        validate_sources(volume, pod, is_pod, &path, errors);
        if name.is_empty() {
            errors.push(FieldError::required(path.child("name"), ""));
        } else {
            invalid_each(path.child("name"), name, names::validate_dns1123_label(name), errors);
        }
        if seen.contains_key(name) {
            errors.push(FieldError::duplicate(path.child("name"), &name.into()));
        }
        if errors.len() == before {
            seen.insert(name, volume);
        }
        let claim = text(volume, "persistentVolumeClaim.claimName");
        let ephemeral_name = claim.strip_prefix(pod).and_then(|rest| rest.strip_prefix('-'));
        if !pod.is_empty() && ephemeral_name.is_some_and(|name| ephemeral.contains(name)) {
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            errors.push(FieldError::invalid(path.child("persistentVolumeClaim.claimName"), &claim.into(), detail));
        }
    }
    seen
}

/// The volume sources in upstream's validation order: the field, its name in error paths, and its name in the "more
/// than 1 volume type" error.
const SOURCES: [(&str, &str, &str); 30] = [
    ("emptyDir", "emptyDir", "emptyDir"),
    ("hostPath", "hostPath", "hostPath"),
    ("gitRepo", "gitRepo", "gitRepo"),
    ("gcePersistentDisk", "persistentDisk", "gcePersistentDisk"),
    ("awsElasticBlockStore", "awsElasticBlockStore", "awsElasticBlockStore"),
    ("secret", "secret", "secret"),
    ("nfs", "nfs", "nfs"),
    ("iscsi", "iscsi", "iscsi"),
    ("glusterfs", "glusterfs", "glusterfs"),
    ("flocker", "flocker", "flocker"),
    ("persistentVolumeClaim", "persistentVolumeClaim", "persistentVolumeClaim"),
    ("rbd", "rbd", "rbd"),
    ("cinder", "cinder", "cinder"),
    ("cephfs", "cephfs", "cephFS"),
    ("quobyte", "quobyte", "quobyte"),
    ("downwardAPI", "downwardAPI", "downwarAPI"),
    ("fc", "fc", "fc"),
    ("flexVolume", "flexVolume", "flexVolume"),
    ("configMap", "configMap", "configMap"),
    ("azureFile", "azureFile", "azureFile"),
    ("vsphereVolume", "vsphereVolume", "vsphereVolume"),
    ("photonPersistentDisk", "photonPersistentDisk", "photonPersistentDisk"),
    ("portworxVolume", "portworxVolume", "portworxVolume"),
    ("azureDisk", "azureDisk", "azureDisk"),
    ("storageos", "storageos", "storageos"),
    ("projected", "projected", "projected"),
    ("scaleIO", "scaleIO", "scaleIO"),
    ("csi", "csi", "csi"),
    ("ephemeral", "ephemeral", "ephemeral"),
    ("image", "image", "image"),
];

/// Upstream: `validateVolumeSource`.
fn validate_sources(volume: &Value, pod: &str, is_pod: bool, path: &Path, errors: &mut Errors) {
    let name = text(volume, "name");
    let mut count = 0;
    for (key, path_name, conflict_name) in SOURCES {
        let source = get(volume, key);
        if source.is_null() {
            continue;
        }
        count += 1;
        if count > 1 {
            errors.push(FieldError::forbidden(path.child(conflict_name), "may not specify more than 1 volume type"));
        } else {
            // A template may omit the image reference.
            if key == "image" && is_pod {
                required(source, "reference", &path.child(path_name), errors);
            }
            validate_source(key, source, &path.child(path_name), errors);
        }
        match key {
            "iscsi" if devices::initiator_too_long(source, name) => {
                errors.push(FieldError::invalid(path.child("name"), &name.into(), devices::INITIATOR_TOO_LONG));
            }
            "ephemeral" if count == 1 && !pod.is_empty() && !name.is_empty() => {
                let claim = format!("{pod}-{name}");
                for msg in names::validate_dns1123_subdomain(&claim) {
                    let detail = format!("PVC name {claim:?}: {msg}");
                    errors.push(FieldError::invalid(path.child("name"), &name.into(), &detail));
                }
            }
            _ => {}
        }
    }
    if count == 0 {
        errors.push(FieldError::required(path, "must specify a volume type"));
    }
}

/// Validates one volume source. PersistentVolumes share most of them.
pub fn validate_source(kind: &str, source: &Value, path: &Path, errors: &mut Errors) {
    let all_required = |keys: &[&str], errors: &mut Errors| {
        for key in keys {
            required(source, key, path, errors);
        }
    };
    match kind {
        "emptyDir" if quantity(get(source, "sizeLimit")).is_some_and(|q| q.sign() < 0) => {
            let detail = "SizeLimit field must be a valid resource quantity";
            errors.push(FieldError::forbidden(path.child("sizeLimit"), detail));
        }
        "hostPath" => validate_host_path(source, path, errors),
        "gitRepo" => {
            all_required(&["repository"], errors);
            validate_local_descending_path(text(source, "directory"), path.child("directory"), errors);
        }
        "gcePersistentDisk" | "awsElasticBlockStore" => {
            all_required(&[if kind == "gcePersistentDisk" { "pdName" } else { "volumeID" }], errors);
            let partition = int(source, "partition").unwrap_or(0);
            if !(0..=255).contains(&partition) {
                let detail = "must be between 1 and 255, inclusive";
                errors.push(FieldError::invalid(path.child("partition"), &partition.into(), detail));
            }
        }
        "secret" => files::validate_keyed_source(source, "secretName", path, errors),
        "configMap" => files::validate_keyed_source(source, "name", path, errors),
        "nfs" => {
            all_required(&["server", "path"], errors);
            let source_path = text(source, "path");
            if !source_path.starts_with('/') {
                errors.push(FieldError::invalid(path.child("path"), &source_path.into(), "must be an absolute path"));
            }
        }
        "iscsi" => devices::validate_iscsi(source, path, errors),
        "glusterfs" => all_required(&["endpoints", "path"], errors),
        "flocker" => devices::validate_flocker(source, path, errors),
        "persistentVolumeClaim" => all_required(&["claimName"], errors),
        "rbd" => {
            if !is_set(source, "monitors") {
                errors.push(FieldError::required(path.child("monitors"), ""));
            }
            all_required(&["image"], errors);
        }
        "cinder" => {
            all_required(&["volumeID"], errors);
            validate_secret_ref(source, "secretRef", path, errors);
        }
        "cephfs" if !is_set(source, "monitors") => {
            errors.push(FieldError::required(path.child("monitors"), ""));
        }
        "quobyte" => devices::validate_quobyte(source, path, errors),
        "downwardAPI" => files::validate_downward_api(source, path, errors),
        "fc" => devices::validate_fibre_channel(source, path, errors),
        "flexVolume" => devices::validate_flex(source, path, errors),
        "azureFile" => all_required(&["secretName", "shareName"], errors),
        "vsphereVolume" => all_required(&["volumePath"], errors),
        "photonPersistentDisk" => all_required(&["pdID"], errors),
        "portworxVolume" => all_required(&["volumeID"], errors),
        "azureDisk" => devices::validate_azure_disk(source, path, errors),
        "storageos" => {
            all_required(&["volumeName"], errors);
            let name = text(source, "volumeName");
            if !name.is_empty() {
                invalid_each(path.child("volumeName"), name, names::validate_dns1123_label(name), errors);
            }
            let namespace = text(source, "volumeNamespace");
            if !namespace.is_empty() {
                invalid_each(
                    path.child("volumeNamespace"),
                    namespace,
                    names::validate_dns1123_label(namespace),
                    errors,
                );
            }
            validate_secret_ref(source, "secretRef", path, errors);
        }
        "projected" => files::validate_projected(source, path, errors),
        "scaleIO" => all_required(&["gateway", "system", "volumeName"], errors),
        "csi" => {
            validate_csi_driver_name(text(source, "driver"), path.child("driver"), errors);
            validate_secret_ref(source, "nodePublishSecretRef", path, errors);
            let secret = text(source, "nodePublishSecretRef.name");
            if !secret.is_empty() {
                invalid_each(path.child("name"), secret, names::validate_dns1123_subdomain(secret), errors);
            }
        }
        "ephemeral" => validate_ephemeral(source, path, errors),
        "image" => one_of(source, "pullPolicy", &["Always", "IfNotPresent", "Never"], path, errors),
        _ => {}
    }
}

/// Requires a case-insensitive DNS subdomain of at most 63 bytes. Upstream: `ValidateCSIDriverName`.
pub fn validate_csi_driver_name(name: &str, path: Path, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
    }
    if name.len() > 63 {
        errors.push(FieldError::too_long(path, 63));
    }
    if !name.is_empty() {
        let messages = names::validate_dns1123_subdomain(&name.to_lowercase());
        invalid_each(path, name, messages, errors);
    }
}

fn validate_secret_ref(source: &Value, key: &str, path: &Path, errors: &mut Errors) {
    let reference = get(source, key);
    if reference.is_object() && !is_set(reference, "name") {
        errors.push(FieldError::required(path.child(key).child("name"), ""));
    }
}

/// Upstream: `validateHostPathVolumeSource`.
fn validate_host_path(source: &Value, path: &Path, errors: &mut Errors) {
    let source_path = text(source, "path");
    if source_path.is_empty() {
        errors.push(FieldError::required(path.child("path"), ""));
        return;
    }
    if source_path.split('/').any(|part| part == "..") {
        errors.push(FieldError::invalid(path.child("path"), &source_path.into(), "must not contain '..'"));
    }
    let supported =
        ["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];
    optional_one_of(source, "type", &supported, path, errors);
}

/// The metadata fields forbidden in a claim template, in Go struct order, with their names in error paths (`uID` is
/// upstream's).
const NOT_FOR_TEMPLATES: [(&str, &str); 13] = [
    ("name", "name"),
    ("generateName", "generateName"),
    ("namespace", "namespace"),
    ("selfLink", "selfLink"),
    ("uid", "uID"),
    ("resourceVersion", "resourceVersion"),
    ("generation", "generation"),
    ("creationTimestamp", "creationTimestamp"),
    ("deletionTimestamp", "deletionTimestamp"),
    ("deletionGracePeriodSeconds", "deletionGracePeriodSeconds"),
    ("ownerReferences", "ownerReferences"),
    ("finalizers", "finalizers"),
    ("managedFields", "managedFields"),
];

/// Upstream: `validateEphemeralVolumeSource`.
fn validate_ephemeral(source: &Value, path: &Path, errors: &mut Errors) {
    let template = get(source, "volumeClaimTemplate");
    let path = path.child("volumeClaimTemplate");
    if !template.is_object() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let meta = get(template, "metadata");
    let field_path = path.child("metadata");
    metadata::validate_annotations(get(meta, "annotations"), &field_path.child("annotations"), errors);
    metadata::validate_labels(get(meta, "labels"), &field_path.child("labels"), errors);
    for (key, path_name) in NOT_FOR_TEMPLATES {
        if is_set(meta, key) && get(meta, key) != 0 {
            errors.push(FieldError::forbidden(field_path.child(path_name), "cannot be set"));
        }
    }
    crate::builtin::core_v1::persistent_volume_claim::validate_spec(get(template, "spec"), &path.child("spec"), errors);
}
