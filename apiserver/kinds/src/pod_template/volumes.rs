//! Defaults of volume sources, shared by pods and PersistentVolumes.

use kuorum_schema::api::core_v1::{
    DownwardAPIVolumeFile, PersistentVolumeClaimSpec, PodSpec, ProjectedVolumeSource, Volume,
};

use super::{image, resources};

/// `0644`, the mode of projected files.
const FILE_MODE: i64 = 0o644;
/// Lifetime of a projected service account token, in seconds.
const TOKEN_SECONDS: i64 = 60 * 60;

/// Defaults one entry of `spec.volumes`. A volume without a source is an emptyDir. Upstream: `SetDefaults_Volume`.
pub fn default(volume: &mut Volume) {
    if !volume
        .as_object()
        .into_iter()
        .flatten()
        .any(|(key, value)| *key != Volume::NAME && !value.is_null())
    {
        volume.empty_dir_mut().or_insert();
        return;
    }

    if let Some(source) = volume.secret_mut().existing() {
        source.default_mode_mut().set_default(FILE_MODE);
    }
    if let Some(source) = volume.config_map_mut().existing() {
        source.default_mode_mut().set_default(FILE_MODE);
    }

    if let Some(source) = volume.downward_api_mut().existing() {
        source.default_mode_mut().set_default(FILE_MODE);
        source.items_mut().items().for_each(default_downward_api_file);
    }
    if let Some(source) = volume.projected_mut().existing() {
        default_projected(source);
    }

    if let Some(source) = volume.ephemeral_mut().existing()
        && let Some(template) = source.volume_claim_template_mut().existing()
    {
        default_claim_spec(template.spec_mut().or_insert());
    }
    default_persistent_sources(volume);
}

/// Defaults the pull policies of image volumes, which upstream does only while their gate is on.
pub fn default_images(spec: &mut PodSpec) {
    for source in spec.volumes_mut().items().filter_map(|volume| volume.image_mut().existing()) {
        let policy = image::default_pull_policy(source.reference());
        source.pull_policy_mut().set_default(policy);
    }
}

/// Defaults the volume sources that PersistentVolumes also support. Their spec is cast to a volume.
pub fn default_persistent_sources(volume: &mut Volume) {
    if let Some(source) = volume.host_path_mut().existing() {
        source.type_mut().set_default("");
    }
    if let Some(source) = volume.iscsi_mut().existing() {
        source.iscsi_interface_mut().set_default("default");
    }

    if let Some(source) = volume.rbd_mut().existing() {
        source.pool_mut().set_default("rbd");
        source.user_mut().set_default("admin");
        source.keyring_mut().set_default("/etc/ceph/keyring");
    }

    if let Some(source) = volume.azure_disk_mut().existing() {
        source.caching_mode_mut().set_default("ReadWrite");
        source.kind_mut().set_default("Shared");
        source.fs_type_mut().set_default("ext4");
        source.read_only_mut().set_default(false);
    }

    if let Some(source) = volume.scale_io_mut().existing() {
        source.storage_mode_mut().set_default("ThinProvisioned");
        source.fs_type_mut().set_default("xfs");
    }
}

/// Upstream: `SetDefaults_PersistentVolumeClaimSpec`.
pub fn default_claim_spec(spec: &mut PersistentVolumeClaimSpec) {
    spec.volume_mode_mut().set_default("Filesystem");
    if let Some(sizes) = spec.resources_mut().existing() {
        resources::round_up(sizes.limits_mut().raw());
        resources::round_up(sizes.requests_mut().raw());
    }
}

fn default_projected(projected: &mut ProjectedVolumeSource) {
    projected.default_mode_mut().set_default(FILE_MODE);
    for source in projected.sources_mut().items() {
        if let Some(downward) = source.downward_api_mut().existing() {
            downward.items_mut().items().for_each(default_downward_api_file);
        }
        if let Some(token) = source.service_account_token_mut().existing() {
            token.expiration_seconds_mut().set_default(TOKEN_SECONDS);
        }
    }
}

fn default_downward_api_file(file: &mut DownwardAPIVolumeFile) {
    if let Some(field) = file.field_ref_mut().existing() {
        field.api_version_mut().set_default("v1");
    }
}
