//! Validation of pod volumes and their sources.

mod devices;
mod files;

pub use devices::validate_persistent_iscsi;
pub use files::validate_local_descending_path;

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{
    AzureFileVolumeSource, CSIVolumeSource, CephFSVolumeSource, CinderVolumeSource, ConfigMapVolumeSource,
    EmptyDirVolumeSource, EphemeralVolumeSource, GCEPersistentDiskVolumeSource, GitRepoVolumeSource,
    GlusterfsVolumeSource, HostPathVolumeSource, ImageVolumeSource, LocalObjectReference, NFSVolumeSource,
    PersistentVolumeClaimTemplate, PersistentVolumeClaimVolumeSource, PhotonPersistentDiskVolumeSource,
    RBDVolumeSource, ScaleIOVolumeSource, SecretVolumeSource, StorageOSVolumeSource, Volume,
    VsphereVirtualDiskVolumeSource,
};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::features::Release;
use kuorum_schema::names;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::Name;

use super::{Options, validate_optional_name, validate_required_name};
use crate::field::{Errors, FieldError};
use crate::metadata;
use crate::path::Path;
use crate::pod_template::claim_spec;
use crate::pod_template::resources::parse_quantity;
use crate::validators::{invalid_each, optional_one_of, required, required_one_of};

/// The rules for volumes that depend on the old object or the release.
#[derive(Clone, Copy)]
pub struct Rules {
    /// Whether an image volume must have a reference.
    requires_image: bool,
    /// Whether the path of a projected token may lead out of its volume.
    any_token_path: bool,
    /// Whether a pod certificate may have an ML-DSA key.
    ml_dsa: bool,
    release: Release,
}

impl Rules {
    pub fn new(is_pod: bool, options: &Options) -> Self {
        Rules {
            requires_image: is_pod || options.requires_image_reference(),
            any_token_path: options
                .old
                .spec()
                .volumes()
                .iter()
                .map(Volume::projected)
                .any(files::has_invalid_token_path),
            ml_dsa: options.allows_ml_dsa(),
            release: options.features.release(),
        }
    }
}

/// Validates all volumes, whose names must be unique, and returns the valid ones by name. Upstream: `ValidateVolumes`.
///
/// `pod` is the pod's name, which prefixes the claim names of ephemeral volumes. It is empty for a template.
pub fn validate<'a>(
    volumes: Items<'a, &'a Volume>,
    pod: &str,
    rules: Rules,
    path: &Path,
    errors: &mut Errors,
) -> HashMap<&'a str, &'a Volume> {
    let mut seen = HashMap::new();
    let ephemeral = volumes.iter().filter(|volume| volume.ephemeral().is_object());
    let ephemeral: HashSet<&str> = ephemeral.map(Volume::name).collect();

    for (i, volume) in volumes.iter().enumerate() {
        let path = path.index(i);
        let before = errors.len();
        let name = volume.name();
        validate_sources(volume, pod, rules, &path, errors);
        validate_required_name(path.child(Volume::NAME), name, names::validate_dns1123_label, errors);
        if seen.contains_key(name) {
            errors.push(FieldError::duplicate(path.child(Volume::NAME), &name.into()));
        }

        if errors.len() == before {
            seen.insert(name, volume);
        }

        let claim = volume.persistent_volume_claim().claim_name();
        let ephemeral_name = claim.strip_prefix(pod).and_then(|rest| rest.strip_prefix('-'));
        if !pod.is_empty() && ephemeral_name.is_some_and(|name| ephemeral.contains(name)) {
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            errors.push(FieldError::invalid(path.child("persistentVolumeClaim.claimName"), &claim.into(), detail));
        }
    }
    seen
}

/// The volume sources in upstream's validation order.
const SOURCES: [Name; 30] = [
    Volume::EMPTY_DIR,
    Volume::HOST_PATH,
    Volume::GIT_REPO,
    Volume::GCE_PERSISTENT_DISK,
    Volume::AWS_ELASTIC_BLOCK_STORE,
    Volume::SECRET,
    Volume::NFS,
    Volume::ISCSI,
    Volume::GLUSTERFS,
    Volume::FLOCKER,
    Volume::PERSISTENT_VOLUME_CLAIM,
    Volume::RBD,
    Volume::CINDER,
    Volume::CEPHFS,
    Volume::QUOBYTE,
    Volume::DOWNWARD_API,
    Volume::FC,
    Volume::FLEX_VOLUME,
    Volume::CONFIG_MAP,
    Volume::AZURE_FILE,
    Volume::VSPHERE_VOLUME,
    Volume::PHOTON_PERSISTENT_DISK,
    Volume::PORTWORX_VOLUME,
    Volume::AZURE_DISK,
    Volume::STORAGEOS,
    Volume::PROJECTED,
    Volume::SCALE_IO,
    Volume::CSI,
    Volume::EPHEMERAL,
    Volume::IMAGE,
];

/// Upstream: `validateVolumeSource`.
fn validate_sources(volume: &Volume, pod: &str, rules: Rules, path: &Path, errors: &mut Errors) {
    let name = volume.name();
    let mut count = 0;
    for key in SOURCES.into_iter().filter(|key| !volume[key].is_null()) {
        count += 1;
        // Upstream's error paths differ from three of the field names.
        if count > 1 {
            let conflict_name = match key {
                Volume::CEPHFS => "cephFS",
                Volume::DOWNWARD_API => "downwarAPI",
                _ => key.as_str(),
            };
            errors.push(FieldError::forbidden(path.child(conflict_name), "may not specify more than 1 volume type"));
        } else {
            let path = path.child(if key == Volume::GCE_PERSISTENT_DISK {
                "persistentDisk"
            } else {
                key.as_str()
            });
            if key == Volume::IMAGE && rules.requires_image {
                required(volume.image(), ImageVolumeSource::REFERENCE, &path, errors);
            }

            match key {
                Volume::PROJECTED => files::validate_projected(volume.projected(), rules, &path, errors),
                _ => validate_source(key, volume, &path, errors),
            }
        }

        match key {
            Volume::ISCSI if devices::initiator_too_long(volume.iscsi(), name) => {
                errors.push(FieldError::invalid(path.child(Volume::NAME), &name.into(), devices::INITIATOR_TOO_LONG));
            }
            Volume::EPHEMERAL if count == 1 && !pod.is_empty() && !name.is_empty() => {
                let claim = format!("{pod}-{name}");
                for msg in names::validate_dns1123_subdomain(&claim) {
                    let detail = format!("PVC name {}: {msg}", quote(&claim));
                    errors.push(FieldError::invalid(path.child(Volume::NAME), &name.into(), &detail));
                }
            }
            _ => {}
        }
    }

    if count == 0 {
        errors.push(FieldError::required(path, "must specify a volume type"));
    }
}

/// Validates the source `kind` of a volume. PersistentVolumes share most sources, and cast their spec to a volume.
pub fn validate_source(kind: Name, volume: &Volume, path: &Path, errors: &mut Errors) {
    for key in required_fields(kind) {
        if !volume[kind][key].is_set() {
            errors.push(FieldError::required(path.child(key), ""));
        }
    }

    match kind {
        Volume::EMPTY_DIR => validate_empty_dir(volume.empty_dir(), path, errors),
        Volume::HOST_PATH => validate_host_path(volume.host_path(), path, errors),
        Volume::GIT_REPO => validate_local_descending_path(
            volume.git_repo().directory(),
            path.child(GitRepoVolumeSource::DIRECTORY),
            errors,
        ),
        Volume::GCE_PERSISTENT_DISK => validate_partition(volume.gce_persistent_disk().partition(), path, errors),
        Volume::AWS_ELASTIC_BLOCK_STORE => {
            validate_partition(volume.aws_elastic_block_store().partition(), path, errors)
        }
        Volume::SECRET | Volume::CONFIG_MAP => {
            files::validate_keyed_source(SecretVolumeSource::of(&volume[kind]), path, errors)
        }
        Volume::NFS if !volume.nfs().path().starts_with('/') => {
            errors.push(FieldError::invalid(
                path.child(NFSVolumeSource::PATH),
                &volume.nfs().path().into(),
                "must be an absolute path",
            ));
        }
        Volume::ISCSI => devices::validate_iscsi(volume.iscsi(), path, errors),
        Volume::FLOCKER => devices::validate_flocker(volume.flocker(), path, errors),
        Volume::CINDER => {
            validate_secret_ref(volume.cinder().secret_ref(), &path.child(CinderVolumeSource::SECRET_REF), errors)
        }
        Volume::QUOBYTE => devices::validate_quobyte(volume.quobyte(), path, errors),
        Volume::DOWNWARD_API => files::validate_downward_api(volume.downward_api(), path, errors),
        Volume::FC => devices::validate_fibre_channel(volume.fc(), path, errors),
        Volume::FLEX_VOLUME => devices::validate_flex(volume.flex_volume(), path, errors),
        Volume::AZURE_DISK => devices::validate_azure_disk(volume.azure_disk(), path, errors),
        Volume::STORAGEOS => {
            let source = volume.storageos();
            for (key, name) in [("volumeName", source.volume_name()), ("volumeNamespace", source.volume_namespace())] {
                validate_optional_name(path.child(key), name, names::validate_dns1123_label, errors);
            }
            validate_secret_ref(source.secret_ref(), &path.child(StorageOSVolumeSource::SECRET_REF), errors);
        }
        Volume::CSI => {
            validate_csi_driver_name(volume.csi().driver(), path.child(CSIVolumeSource::DRIVER), errors);
            let secret = volume.csi().node_publish_secret_ref();
            validate_secret_ref(secret, &path.child(CSIVolumeSource::NODE_PUBLISH_SECRET_REF), errors);
            validate_optional_name(
                path.child(LocalObjectReference::NAME),
                secret.name(),
                names::validate_dns1123_subdomain,
                errors,
            );
        }
        Volume::EPHEMERAL => validate_ephemeral(volume.ephemeral(), path, errors),
        Volume::IMAGE => required_one_of(
            volume.image(),
            ImageVolumeSource::PULL_POLICY,
            &["Always", "IfNotPresent", "Never"],
            path,
            errors,
        ),
        _ => {}
    }
}

/// Returns the required fields of a source whose absence is reported before its other errors.
fn required_fields(kind: Name) -> &'static [Name] {
    match kind {
        Volume::GIT_REPO => &[GitRepoVolumeSource::REPOSITORY],
        Volume::GCE_PERSISTENT_DISK => &[GCEPersistentDiskVolumeSource::PD_NAME],
        Volume::AWS_ELASTIC_BLOCK_STORE | Volume::CINDER | Volume::PORTWORX_VOLUME => &[CinderVolumeSource::VOLUME_ID],
        Volume::SECRET => &[SecretVolumeSource::SECRET_NAME],
        Volume::CONFIG_MAP => &[ConfigMapVolumeSource::NAME],
        Volume::NFS => &[NFSVolumeSource::SERVER, NFSVolumeSource::PATH],
        Volume::GLUSTERFS => &[GlusterfsVolumeSource::ENDPOINTS, GlusterfsVolumeSource::PATH],
        Volume::PERSISTENT_VOLUME_CLAIM => &[PersistentVolumeClaimVolumeSource::CLAIM_NAME],
        Volume::RBD => &[RBDVolumeSource::MONITORS, RBDVolumeSource::IMAGE],
        Volume::CEPHFS => &[CephFSVolumeSource::MONITORS],
        Volume::AZURE_FILE => &[AzureFileVolumeSource::SECRET_NAME, AzureFileVolumeSource::SHARE_NAME],
        Volume::VSPHERE_VOLUME => &[VsphereVirtualDiskVolumeSource::VOLUME_PATH],
        Volume::PHOTON_PERSISTENT_DISK => &[PhotonPersistentDiskVolumeSource::PD_ID],
        Volume::STORAGEOS => &[StorageOSVolumeSource::VOLUME_NAME],
        Volume::SCALE_IO => {
            &[ScaleIOVolumeSource::GATEWAY, ScaleIOVolumeSource::SYSTEM, ScaleIOVolumeSource::VOLUME_NAME]
        }
        _ => &[],
    }
}

fn validate_empty_dir(source: &EmptyDirVolumeSource, path: &Path, errors: &mut Errors) {
    if source
        .size_limit()
        .and_then(parse_quantity)
        .is_some_and(|limit| limit.sign() < 0)
    {
        let detail = "SizeLimit field must be a valid resource quantity";
        errors.push(FieldError::forbidden(path.child(EmptyDirVolumeSource::SIZE_LIMIT), detail));
    }

    // Unlike a file, the directory may have the sticky bit.
    if let Some(mode) = source.mode().filter(|mode| !(0..=0o1777).contains(mode)) {
        let detail = "must be a number between 0 and 01777 (octal), both inclusive";
        errors.push(FieldError::invalid(path.child(EmptyDirVolumeSource::MODE), &mode.into(), detail));
    }
}

fn validate_partition(partition: i64, path: &Path, errors: &mut Errors) {
    if !(0..=255).contains(&partition) {
        let detail = "must be between 1 and 255, inclusive";
        errors.push(FieldError::invalid(path.child("partition"), &partition.into(), detail));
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

fn validate_secret_ref(reference: &LocalObjectReference, path: &Path, errors: &mut Errors) {
    if reference.is_object() {
        required(reference, LocalObjectReference::NAME, path, errors);
    }
}

/// Upstream: `validateHostPathVolumeSource`.
fn validate_host_path(source: &HostPathVolumeSource, path: &Path, errors: &mut Errors) {
    let source_path = source.path();
    if source_path.is_empty() {
        errors.push(FieldError::required(path.child(HostPathVolumeSource::PATH), ""));
        return;
    }

    if source_path.split('/').any(|part| part == "..") {
        errors.push(FieldError::invalid(
            path.child(HostPathVolumeSource::PATH),
            &source_path.into(),
            "must not contain '..'",
        ));
    }

    let supported =
        ["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];
    optional_one_of(source, HostPathVolumeSource::TYPE, &supported, path, errors);
}

/// Upstream: `validateEphemeralVolumeSource`.
fn validate_ephemeral(source: &EphemeralVolumeSource, path: &Path, errors: &mut Errors) {
    let template = source.volume_claim_template();
    let path = path.child(EphemeralVolumeSource::VOLUME_CLAIM_TEMPLATE);
    if !template.is_object() {
        errors.push(FieldError::required(path, ""));
        return;
    }

    let meta = ObjectMeta::of(template.as_sent(PersistentVolumeClaimTemplate::METADATA));
    metadata::validate_template(meta, &path.child(PersistentVolumeClaimTemplate::METADATA), errors);
    claim_spec::validate(template.spec(), &path.child(PersistentVolumeClaimTemplate::SPEC), errors);
}
