//! Validation of PersistentVolume, which has exactly one immutable volume source.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{
    AzureFilePersistentVolumeSource, CSIPersistentVolumeSource, CinderPersistentVolumeSource,
    GlusterfsPersistentVolumeSource, ISCSIVolumeSource, LocalVolumeSource, NodeSelectorRequirement, PersistentVolume,
    PersistentVolumeSpec as Spec, SecretReference, Volume, VolumeNodeAffinity,
};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;
use kuorum_schema::value::{Name, ToValue};

use crate::builtin::core_v1::storage;
use crate::equality::{equal, equal_field};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::node_labels;
use crate::path::Path;
use crate::pod_template::validate::{validate_node_selector_update, volumes};
use crate::pod_template::{claim_spec, resources};
use crate::validators::{invalid_each, optional_one_of};
use crate::{diff, internal};

/// The volume sources in upstream's validation order, each with its name in field paths.
const SOURCES: [(Name, &str); 22] = [
    (Spec::HOST_PATH, "hostPath"),
    (Spec::GCE_PERSISTENT_DISK, "persistentDisk"),
    (Spec::AWS_ELASTIC_BLOCK_STORE, "awsElasticBlockStore"),
    (Spec::GLUSTERFS, "glusterfs"),
    (Spec::FLOCKER, "flocker"),
    (Spec::NFS, "nfs"),
    (Spec::RBD, "rbd"),
    (Spec::QUOBYTE, "quobyte"),
    (Spec::CEPHFS, "cephfs"),
    (Spec::ISCSI, "iscsi"),
    (Spec::CINDER, "cinder"),
    (Spec::FC, "fc"),
    (Spec::FLEX_VOLUME, "flexVolume"),
    (Spec::AZURE_FILE, "azureFile"),
    (Spec::VSPHERE_VOLUME, "vsphereVolume"),
    (Spec::PHOTON_PERSISTENT_DISK, "photonPersistentDisk"),
    (Spec::PORTWORX_VOLUME, "portworxVolume"),
    (Spec::AZURE_DISK, "azureDisk"),
    (Spec::SCALE_IO, "scaleIO"),
    (Spec::LOCAL, "local"),
    (Spec::STORAGEOS, "storageos"),
    (Spec::CSI, "csi"),
];

/// The sources that support the mount options annotation.
const MOUNT_OPTIONS: [Name; 13] = [
    Spec::GCE_PERSISTENT_DISK,
    Spec::AWS_ELASTIC_BLOCK_STORE,
    Spec::GLUSTERFS,
    Spec::NFS,
    Spec::RBD,
    Spec::QUOBYTE,
    Spec::ISCSI,
    Spec::CINDER,
    Spec::CEPHFS,
    Spec::AZURE_FILE,
    Spec::VSPHERE_VOLUME,
    Spec::AZURE_DISK,
    Spec::PHOTON_PERSISTENT_DISK,
];
pub const MOUNT_OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";

/// Upstream: `ValidatePersistentVolume`.
pub fn create(volume: &PersistentVolume, context: &Context) -> Errors {
    revalidate(volume, PersistentVolume::of(&Value::Null), context)
}

/// Like [`create`], but tolerates invalid label values in the node affinity if `old` has any.
pub fn revalidate(volume: &PersistentVolume, old: &PersistentVolume, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(volume, old, context.features, &mut errors);
    validate_mount_options(volume, &mut errors);
    errors
}

/// Upstream: `ValidatePersistentVolumeUpdate`.
pub fn update(new: &PersistentVolume, old: &PersistentVolume, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource.is_empty() {
        // kube-apiserver validates the whole volume a second time on update.
        validate_spec(new, old, context.features, &mut errors);
        validate_immutable_fields(new, old, context.features, &mut errors);
    }
    errors
}

/// Upstream: `ValidatePersistentVolumeSpec`.
fn validate_spec(volume: &PersistentVolume, old: &PersistentVolume, features: Features, errors: &mut Errors) {
    let spec = volume.spec();
    let name = volume.metadata().name();
    let path = &Path::SPEC;
    validate_access_modes(spec, path, errors);
    validate_capacity(spec, features, &path.child(Spec::CAPACITY), errors);
    optional_one_of(spec, Spec::PERSISTENT_VOLUME_RECLAIM_POLICY, &["Delete", "Recycle", "Retain"], path, errors);

    let affinity = spec.node_affinity();
    if affinity.is_object() {
        let field_path = path.child("nodeAffinity.required");
        if affinity.required().is_object() {
            validate_node_selector_update(
                affinity.required(),
                old.spec().node_affinity().required(),
                &field_path,
                errors,
            );
        } else {
            errors.push(FieldError::required(field_path, "must specify required node constraints"));
        }
    }

    validate_sources(spec, name, affinity.is_object(), path, errors);
    let class = spec.storage_class_name();
    if !class.is_empty() {
        invalid_each(path.child(Spec::STORAGE_CLASS_NAME), class, names::validate_dns1123_subdomain(class), errors);
    }
    optional_one_of(spec, Spec::VOLUME_MODE, &["Block", "Filesystem"], path, errors);
    validate_attributes_class(spec, path, errors);
}

/// Validates a VolumeAttachment's `inlineVolumeSpec`, which may hold only the fields that a CSI driver needs.
pub fn validate_inline_spec(spec: &Spec, path: &Path, errors: &mut Errors) {
    let forbid = |key: Name, errors: &mut Errors| {
        if !equal_field(spec, Spec::of(&Value::Null), key) {
            let detail = "may not be specified in the context of inline volumes";
            errors.push(FieldError::forbidden(path.child(key), detail));
        }
    };
    forbid(Spec::CLAIM_REF, errors);
    forbid(Spec::CAPACITY, errors);

    if !spec.csi().is_object() {
        errors
            .push(FieldError::required(path.child(Spec::CSI), "has to be specified in the context of inline volumes"));
    }

    validate_access_modes(spec, path, errors);
    if !matches!(spec.persistent_volume_reclaim_policy(), "" | "Retain") {
        let detail = "may only be Retain in the context of inline volumes";
        errors.push(FieldError::forbidden(path.child(Spec::PERSISTENT_VOLUME_RECLAIM_POLICY), detail));
    }

    forbid(Spec::NODE_AFFINITY, errors);
    validate_sources(spec, "", false, path, errors);
    forbid(Spec::STORAGE_CLASS_NAME, errors);
    if !matches!(spec.volume_mode(), None | Some("Filesystem")) {
        let detail = "may not specify volumeMode other than Filesystem in the context of inline volumes";
        errors.push(FieldError::forbidden(path.child(Spec::VOLUME_MODE), detail));
    }
}

fn validate_access_modes(spec: &Spec, path: &Path, errors: &mut Errors) {
    let modes = spec.access_modes();
    if modes.is_empty() {
        errors.push(FieldError::required(path.child(Spec::ACCESS_MODES), ""));
    }
    claim_spec::validate_access_modes(modes, path, errors);
}

fn validate_attributes_class(spec: &Spec, path: &Path, errors: &mut Errors) {
    let Some(class) = spec.volume_attributes_class_name() else { return };
    let field_path = path.child(Spec::VOLUME_ATTRIBUTES_CLASS_NAME);
    if class.is_empty() {
        errors.push(FieldError::required(field_path, "an empty string is disallowed"));
    } else {
        invalid_each(field_path, class, names::validate_dns1123_subdomain(class), errors);
    }

    if !spec.csi().is_object() {
        let detail = "has to be specified when using volumeAttributesClassName";
        errors.push(FieldError::required(path.child(Spec::CSI), detail));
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
fn validate_mount_options(volume: &PersistentVolume, errors: &mut Errors) {
    let has = volume.metadata().annotations().contains_key(MOUNT_OPTIONS_ANNOTATION);
    if has && !MOUNT_OPTIONS.iter().any(|source| volume.spec()[source].is_object()) {
        let field = format!("metadata.annotations.{MOUNT_OPTIONS_ANNOTATION}");
        errors.push(FieldError::forbidden(field, "may not specify mount options for this volume type"));
    }
}

fn validate_capacity(spec: &Spec, features: Features, path: &Path, errors: &mut Errors) {
    let list = spec.capacity();
    if list.is_empty() {
        errors.push(FieldError::required(path, ""));
    }
    if !list.contains_key("storage") || list.len() > 1 {
        errors.push(FieldError::not_supported(path, spec.as_sent(Spec::CAPACITY), &["storage"]));
    }

    for (name, size) in list.raw().as_object().into_iter().flatten() {
        let Some(size) = resources::quantity(size) else { continue };
        storage::validate_size(size, features, path.key(name), errors);
        if size.sign() <= 0 {
            let rendered = size.to_string().into();
            errors.push(FieldError::invalid(path.key(name), &rendered, "must be greater than zero"));
        }
    }
}

fn validate_sources(spec: &Spec, name: &str, has_affinity: bool, path: &Path, errors: &mut Errors) {
    let mut count = 0;
    for (source, path_name) in SOURCES {
        if !spec[source].is_object() {
            continue;
        }
        count += 1;

        // kube-apiserver does not apply the single-source check to `flexVolume`.
        if count > 1 && source != Spec::FLEX_VOLUME {
            let detail = "may not specify more than 1 volume type";
            let path_name = if source == Spec::CEPHFS { "cephFS" } else { source.as_str() };
            errors.push(FieldError::forbidden(path.child(path_name), detail));
            continue;
        }

        let field_path = path.child(path_name);
        match source {
            Spec::CSI => validate_csi_source(spec.csi(), &field_path, errors),
            Spec::LOCAL => {
                let local = spec.local().path();
                if local.is_empty() {
                    errors.push(FieldError::required(field_path.child(LocalVolumeSource::PATH), ""));
                } else if local.split('/').any(|part| part == "..") {
                    errors.push(FieldError::invalid(
                        field_path.child(LocalVolumeSource::PATH),
                        &local.into(),
                        "must not contain '..'",
                    ));
                }

                if !has_affinity {
                    let detail = "Local volume requires node affinity";
                    errors.push(FieldError::required(path.child(Spec::NODE_AFFINITY), detail));
                }
            }
            other => {
                validate_shared_source(other, spec, name, &field_path, errors);
            }
        }
    }

    if count == 0 {
        errors.push(FieldError::required(path, "must specify a volume type"));
    }
    if spec.persistent_volume_reclaim_policy() == "Recycle" && is_root(spec.host_path().path()) {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        errors.push(FieldError::forbidden(path.child(Spec::PERSISTENT_VOLUME_RECLAIM_POLICY), detail));
    }
}

/// Validates a source that pods can also use, plus the namespace fields that only its persistent form has.
fn validate_shared_source(kind: Name, spec: &Spec, volume: &str, path: &Path, errors: &mut Errors) {
    let source = &spec[kind];
    if kind == Spec::ISCSI {
        volumes::validate_persistent_iscsi(ISCSIVolumeSource::of(source), volume, path, errors);
        return;
    }
    volumes::validate_source(kind, Volume::of(spec), path, errors);

    // Cinder and StorageOS have the same `secretRef`.
    let secret = CinderPersistentVolumeSource::of(source).secret_ref();
    let secret_path = path.child(CinderPersistentVolumeSource::SECRET_REF);

    match kind {
        Spec::CINDER | Spec::STORAGEOS if secret.is_object() && secret.namespace().is_empty() => {
            errors.push(FieldError::required(secret_path.child(SecretReference::NAMESPACE), ""));
        }
        Spec::AZURE_FILE if AzureFilePersistentVolumeSource::of(source).secret_namespace() == Some("") => {
            errors.push(FieldError::required(path.child(AzureFilePersistentVolumeSource::SECRET_NAMESPACE), ""));
        }
        Spec::GLUSTERFS => {
            let field_path = path.child(GlusterfsPersistentVolumeSource::ENDPOINTS_NAMESPACE);
            match GlusterfsPersistentVolumeSource::of(source).endpoints_namespace() {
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
fn validate_csi_source(source: &CSIPersistentVolumeSource, path: &Path, errors: &mut Errors) {
    let driver = source.driver();
    volumes::validate_csi_driver_name(driver, path.child(CSIPersistentVolumeSource::DRIVER), errors);
    if source.volume_handle().is_empty() {
        errors.push(FieldError::required(path.child(CSIPersistentVolumeSource::VOLUME_HANDLE), ""));
    }

    for (key, reference) in [
        ("controllerPublishSecretRef", source.controller_publish_secret_ref()),
        ("controllerExpandSecretRef", source.controller_expand_secret_ref()),
        ("nodePublishSecretRef", source.node_publish_secret_ref()),
        ("nodeExpandSecretRef", source.node_expand_secret_ref()),
    ] {
        if !reference.is_object() {
            continue;
        }

        let path = path.child(key);
        for (field, value, rule) in [
            ("name", reference.name(), names::validate_dns1123_subdomain as fn(&str) -> Vec<String>),
            ("namespace", reference.namespace(), names::validate_dns1123_label),
        ] {
            if value.is_empty() {
                errors.push(FieldError::required(path.child(field), ""));
            } else {
                invalid_each(path.child(field), value, rule(value), errors);
            }
        }
    }
}

/// Rejects changes to the source, volume mode and node affinity.
fn validate_immutable_fields(new: &PersistentVolume, old: &PersistentVolume, features: Features, errors: &mut Errors) {
    let before = old.spec();
    let mut copy = new.spec().to_value();
    let after = Spec::of_mut(&mut copy);
    // The expansion secret may be added after creation.
    if before.csi().is_object()
        && before.csi().controller_expand_secret_ref().is_null()
        && let Some(csi) = after.csi_mut().existing()
    {
        csi.controller_expand_secret_ref_mut().remove();
    }

    if SOURCES.iter().any(|(source, _)| !equal_field(after, before, *source)) {
        let render = |spec: &Spec| internal::render_indented_in(features.release(), "PersistentVolumeSource", spec);
        let changes = diff::unified(&render(before), &render(after));
        let detail = format!("spec.persistentvolumesource is immutable after creation\n{changes}");
        errors.push(FieldError::forbidden("spec.persistentvolumesource", &detail));
    }

    if after.volume_mode() != before.volume_mode() {
        errors.push(FieldError::invalid_named("volumeMode", &after.volume_mode().into(), "field is immutable"));
    }

    let affinity = after.node_affinity();
    let old_affinity = before.node_affinity();
    let is_fixed = old_affinity.is_object() && !features.enabled(Gate::MutablePVNodeAffinity);
    if is_fixed && !equal_field(after, before, Spec::NODE_AFFINITY) && !only_renamed_labels(affinity, old_affinity) {
        let rendered = internal::render("VolumeNodeAffinity", affinity);
        let detail = "field is immutable, except for updating from beta label to GA";
        errors.push(FieldError::invalid_rendered("nodeAffinity", &rendered, detail));
    }

    if !before.volume_attributes_class_name().unwrap_or_default().is_empty()
        && after.volume_attributes_class_name().is_none()
    {
        let detail = "update from non-nil value to nil is forbidden";
        errors.push(FieldError::forbidden("spec.volumeAttributesClassName", detail));
    }
}

/// Returns whether two affinities differ only by replacing beta labels with their GA names.
fn only_renamed_labels(after: &VolumeNodeAffinity, before: &VolumeNodeAffinity) -> bool {
    let new_terms = after.required().node_selector_terms();
    if new_terms.len() != before.required().node_selector_terms().len() {
        return false;
    }

    let mut renamed = before.to_value();
    let Some(required) = VolumeNodeAffinity::of_mut(&mut renamed).required_mut().existing() else {
        return false;
    };

    let rename = |(old, new): (&mut NodeSelectorRequirement, &NodeSelectorRequirement)| {
        // As upstream, any other label has the empty GA name, which validation rejects elsewhere.
        let entry = node_labels::RENAMED.into_iter().find(|(beta, _)| *beta == old.key());
        if entry.map_or("", |(_, stable)| stable) == new.key() {
            old.key_mut().copy_from(new);
        }
    };

    for (term, new_term) in required.node_selector_terms_mut().items().zip(new_terms) {
        term.match_expressions_mut()
            .items()
            .zip(new_term.match_expressions())
            .for_each(rename);
        term.match_fields_mut().items().zip(new_term.match_fields()).for_each(rename);
    }
    after.is_object() && equal(after, VolumeNodeAffinity::of(&renamed))
}
