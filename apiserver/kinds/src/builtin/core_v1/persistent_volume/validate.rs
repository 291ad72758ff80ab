//! Validation of PersistentVolume, which has exactly one immutable volume source.

use kuorum_schema::Value;
use kuorum_schema::names;

use super::super::{node_labels, storage};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::pod_template::resources;
use crate::pod_template::validate::volumes;
use crate::validators::{invalid_each, optional_one_of, validate_immutable};
use crate::value::{entries, equal, existing, get, is_set, items, items_mut, text};
use crate::{diff, internal};

/// The volume sources in upstream's validation order, each with its name in field paths.
const SOURCES: [(&str, &str); 22] = [
    ("hostPath", "hostPath"),
    ("gcePersistentDisk", "persistentDisk"),
    ("awsElasticBlockStore", "awsElasticBlockStore"),
    ("glusterfs", "glusterfs"),
    ("flocker", "flocker"),
    ("nfs", "nfs"),
    ("rbd", "rbd"),
    ("quobyte", "quobyte"),
    ("cephfs", "cephfs"),
    ("iscsi", "iscsi"),
    ("cinder", "cinder"),
    ("fc", "fc"),
    ("flexVolume", "flexVolume"),
    ("azureFile", "azureFile"),
    ("vsphereVolume", "vsphereVolume"),
    ("photonPersistentDisk", "photonPersistentDisk"),
    ("portworxVolume", "portworxVolume"),
    ("azureDisk", "azureDisk"),
    ("scaleIO", "scaleIO"),
    ("local", "local"),
    ("storageos", "storageos"),
    ("csi", "csi"),
];

/// The sources that support the mount options annotation.
const MOUNT_OPTIONS: [&str; 13] = [
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "nfs",
    "rbd",
    "quobyte",
    "iscsi",
    "cinder",
    "cephfs",
    "azureFile",
    "vsphereVolume",
    "azureDisk",
    "photonPersistentDisk",
];
pub const MOUNT_OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";

/// Upstream: `ValidatePersistentVolume`.
pub fn create(volume: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(volume, &mut errors);
    validate_mount_options(volume, &mut errors);
    errors
}

/// Upstream: `ValidatePersistentVolumeUpdate`.
pub fn update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource.is_empty() {
        // kube-apiserver validates the whole volume a second time on update.
        validate_spec(new, &mut errors);
        validate_immutable_fields(new, old, &mut errors);
    }
    errors
}

fn validate_spec(volume: &Value, errors: &mut Errors) {
    validate_spec_at(get(volume, "spec"), text(volume, "metadata.name"), &Path::new("spec"), errors);
}

/// Upstream: `ValidatePersistentVolumeSpec`.
fn validate_spec_at(spec: &Value, name: &str, path: &Path, errors: &mut Errors) {
    validate_access_modes(spec, path, errors);
    validate_capacity(spec, &path.child("capacity"), errors);
    optional_one_of(spec, "persistentVolumeReclaimPolicy", &["Delete", "Recycle", "Retain"], path, errors);
    let affinity = get(spec, "nodeAffinity");
    if affinity.is_object() {
        let field_path = path.child("nodeAffinity.required");
        if get(affinity, "required").is_object() {
            crate::pod_template::validate::validate_node_selector(get(affinity, "required"), &field_path, errors);
        } else {
            errors.push(FieldError::required(field_path, "must specify required node constraints"));
        }
    }
    validate_sources(spec, name, path, errors);
    let class = text(spec, "storageClassName");
    if !class.is_empty() {
        invalid_each(path.child("storageClassName"), class, names::validate_dns1123_subdomain(class), errors);
    }
    optional_one_of(spec, "volumeMode", &["Block", "Filesystem"], path, errors);
    validate_attributes_class(spec, path, errors);
}

/// Validates a VolumeAttachment's `inlineVolumeSpec`, which may hold only the fields that a CSI driver needs.
pub fn validate_inline_spec(spec: &Value, path: &Path, errors: &mut Errors) {
    let forbid = |key: &str, errors: &mut Errors| {
        if is_set(spec, key) {
            let detail = "may not be specified in the context of inline volumes";
            errors.push(FieldError::forbidden(path.child(key), detail));
        }
    };
    forbid("claimRef", errors);
    forbid("capacity", errors);
    if !get(spec, "csi").is_object() {
        errors.push(FieldError::required(path.child("csi"), "has to be specified in the context of inline volumes"));
    }
    validate_access_modes(spec, path, errors);
    if !matches!(text(spec, "persistentVolumeReclaimPolicy"), "" | "Retain") {
        let detail = "may only be Retain in the context of inline volumes";
        errors.push(FieldError::forbidden(path.child("persistentVolumeReclaimPolicy"), detail));
    }
    forbid("nodeAffinity", errors);
    validate_sources(spec, "", path, errors);
    forbid("storageClassName", errors);
    if !matches!(text(spec, "volumeMode"), "" | "Filesystem") {
        let detail = "may not specify volumeMode other than Filesystem in the context of inline volumes";
        errors.push(FieldError::forbidden(path.child("volumeMode"), detail));
    }
    validate_attributes_class(spec, path, errors);
}

fn validate_access_modes(spec: &Value, path: &Path, errors: &mut Errors) {
    let modes = items(spec, "accessModes");
    if modes.is_empty() {
        errors.push(FieldError::required(path.child("accessModes"), ""));
    }
    storage::validate_access_modes(modes, path, errors);
}

fn validate_attributes_class(spec: &Value, path: &Path, errors: &mut Errors) {
    let Some(class) = get(spec, "volumeAttributesClassName").as_str() else { return };
    let field_path = path.child("volumeAttributesClassName");
    if class.is_empty() {
        errors.push(FieldError::required(field_path, "an empty string is disallowed"));
    } else {
        invalid_each(field_path, class, names::validate_dns1123_subdomain(class), errors);
    }
    if !get(spec, "csi").is_object() {
        let detail = "has to be specified when using volumeAttributesClassName";
        errors.push(FieldError::required(path.child("csi"), detail));
    }
}

/// Returns whether `path` normalizes to `/`.
fn is_root(path: &str) -> bool {
    let mut depth = 0_usize;
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => depth = depth.saturating_sub(1),
            _ => depth += 1,
        }
    }
    path.starts_with('/') && depth == 0
}

/// Upstream: `checkMountOption`.
fn validate_mount_options(volume: &Value, errors: &mut Errors) {
    let has = get(volume, "metadata.annotations").get(MOUNT_OPTIONS_ANNOTATION).is_some();
    if has && !MOUNT_OPTIONS.iter().any(|source| get(get(volume, "spec"), source).is_object()) {
        let field = format!("metadata.annotations.{MOUNT_OPTIONS_ANNOTATION}");
        errors.push(FieldError::forbidden(field, "may not specify mount options for this volume type"));
    }
}

fn validate_capacity(spec: &Value, path: &Path, errors: &mut Errors) {
    let list = get(spec, "capacity");
    if !is_set(spec, "capacity") {
        errors.push(FieldError::required(path, ""));
    }
    if list.get("storage").is_none() || list.as_object().is_some_and(|l| l.len() > 1) {
        errors.push(FieldError::not_supported(path, list, &["storage"]));
    }
    for (name, size) in entries(spec, "capacity") {
        let Some(size) = resources::quantity(size) else { continue };
        if size.sign() < 0 {
            let detail = "must be a valid resource quantity";
            errors.push(FieldError::invalid(path.key(name), &size.value().into(), detail));
        }
        if size.sign() <= 0 {
            let rendered = size.to_string().into();
            errors.push(FieldError::invalid(path.key(name), &rendered, "must be greater than zero"));
        }
    }
}

fn validate_sources(spec: &Value, name: &str, path: &Path, errors: &mut Errors) {
    let mut count = 0;
    for (source, path_name) in SOURCES {
        let volume_source = get(spec, source);
        if !volume_source.is_object() {
            continue;
        }
        count += 1;
        // kube-apiserver does not apply the single-source check to `flexVolume`.
        if count > 1 && source != "flexVolume" {
            let detail = "may not specify more than 1 volume type";
            let path_name = if source == "cephfs" { "cephFS" } else { source };
            errors.push(FieldError::forbidden(path.child(path_name), detail));
            continue;
        }
        let field_path = path.child(path_name);
        match source {
            "csi" => validate_csi_source(volume_source, &field_path, errors),
            "local" => {
                let local = text(volume_source, "path");
                if local.is_empty() {
                    errors.push(FieldError::required(field_path.child("path"), ""));
                } else if local.split('/').any(|part| part == "..") {
                    errors.push(FieldError::invalid(field_path.child("path"), &local.into(), "must not contain '..'"));
                }
                if !get(spec, "nodeAffinity").is_object() {
                    let detail = "Local volume requires node affinity";
                    errors.push(FieldError::required(path.child("nodeAffinity"), detail));
                }
            }
            other => {
                validate_shared_source(other, volume_source, name, &field_path, errors);
            }
        }
    }
    if count == 0 {
        errors.push(FieldError::required(path, "must specify a volume type"));
    }
    if text(spec, "persistentVolumeReclaimPolicy") == "Recycle" && is_root(text(spec, "hostPath.path")) {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        errors.push(FieldError::forbidden(path.child("persistentVolumeReclaimPolicy"), detail));
    }
}

/// Validates a source that pods can also use, plus the namespace fields that only its persistent form has.
fn validate_shared_source(kind: &str, source: &Value, volume: &str, path: &Path, errors: &mut Errors) {
    if kind == "iscsi" {
        volumes::validate_persistent_iscsi(source, volume, path, errors);
        return;
    }
    volumes::validate_source(kind, source, path, errors);
    let secret = get(source, "secretRef");
    let secret_path = path.child("secretRef");
    match kind {
        "cinder" | "storageos" if secret.is_object() && !is_set(secret, "namespace") => {
            errors.push(FieldError::required(secret_path.child("namespace"), ""));
        }
        "azureFile" if get(source, "secretNamespace").as_str() == Some("") => {
            errors.push(FieldError::required(path.child("secretNamespace"), ""));
        }
        "glusterfs" => {
            let field_path = path.child("endpointsNamespace");
            match get(source, "endpointsNamespace").as_str() {
                Some("") => {
                    let detail = "if the endpointnamespace is set, it must be a valid namespace name";
                    errors.push(FieldError::invalid(field_path, &"".into(), detail));
                }
                Some(namespace) => {
                    invalid_each(field_path, namespace, names::validate_dns1123_label(namespace), errors)
                }
                None => {}
            }
        }
        _ => {}
    }
}

/// Upstream: `validateCSIPersistentVolumeSource`.
fn validate_csi_source(source: &Value, path: &Path, errors: &mut Errors) {
    let driver = text(source, "driver");
    volumes::validate_csi_driver_name(driver, path.child("driver"), errors);
    if text(source, "volumeHandle").is_empty() {
        errors.push(FieldError::required(path.child("volumeHandle"), ""));
    }
    for key in
        ["controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
    {
        let reference = get(source, key);
        if !reference.is_object() {
            continue;
        }
        let path = path.child(key);
        for (field, rule) in [
            ("name", names::validate_dns1123_subdomain as fn(&str) -> Vec<String>),
            ("namespace", names::validate_dns1123_label),
        ] {
            let value = text(reference, field);
            if value.is_empty() {
                errors.push(FieldError::required(path.child(field), ""));
            } else {
                invalid_each(path.child(field), value, rule(value), errors);
            }
        }
    }
}

/// Rejects changes to the source, volume mode and node affinity.
fn validate_immutable_fields(new: &Value, old: &Value, errors: &mut Errors) {
    let before = get(old, "spec");
    let mut after = get(new, "spec").clone();
    // The expansion secret may be added after creation.
    let expand_secret_key = "controllerExpandSecretRef";
    if get(before, "csi").is_object()
        && get(get(before, "csi"), expand_secret_key).is_null()
        && let Some(csi) = existing(&mut after, "csi")
    {
        crate::value::remove(csi, expand_secret_key);
    }
    if SOURCES.iter().any(|(source, _)| !equal(get(&after, source), get(before, source))) {
        let changes = diff::unified(
            &internal::render_indented("PersistentVolumeSource", before),
            &internal::render_indented("PersistentVolumeSource", &after),
        );
        let detail = format!("spec.persistentvolumesource is immutable after creation\n{changes}");
        errors.push(FieldError::forbidden("spec.persistentvolumesource", &detail));
    }
    validate_immutable(get(&after, "volumeMode"), get(before, "volumeMode"), Path::new("volumeMode"), errors);
    let (affinity, old_affinity) = (get(&after, "nodeAffinity"), get(before, "nodeAffinity"));
    if old_affinity.is_object() && !equal(affinity, old_affinity) && !only_renamed_labels(affinity, old_affinity) {
        let rendered = internal::render("VolumeNodeAffinity", affinity);
        let detail = "field is immutable, except for updating from beta label to GA";
        errors.push(FieldError::invalid_rendered("nodeAffinity", &rendered, detail));
    }
    if is_set(before, "volumeAttributesClassName") && get(&after, "volumeAttributesClassName").is_null() {
        let detail = "update from non-nil value to nil is forbidden";
        errors.push(FieldError::forbidden("spec.volumeAttributesClassName", detail));
    }
}

/// Returns whether two affinities differ only by replacing beta labels with their GA names.
fn only_renamed_labels(after: &Value, before: &Value) -> bool {
    let mut renamed = before.clone();
    let terms = |affinity: &Value| items(affinity, "required.nodeSelectorTerms").len();
    if terms(after) != terms(before) {
        return false;
    }
    let Some(required) = existing(&mut renamed, "required") else { return false };
    let new_terms = items(after, "required.nodeSelectorTerms");
    for (term, new_term) in items_mut(required, "nodeSelectorTerms").iter_mut().zip(new_terms) {
        for list in ["matchExpressions", "matchFields"] {
            for (requirement, new) in items_mut(term, list).iter_mut().zip(items(new_term, list)) {
                let pair = (text(requirement, "key"), text(new, "key"));
                if node_labels::RENAMED.contains(&pair) {
                    crate::value::copy_field(requirement, new, "key");
                }
            }
        }
    }
    equal(after, &renamed)
}
