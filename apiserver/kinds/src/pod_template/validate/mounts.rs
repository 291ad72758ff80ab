//! Validation of a container's volume mounts and block devices.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::core_v1::{Container, VolumeDevice, VolumeMount};

use super::PodSpecContext;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::one_of;

const BIND_MOUNT_OPTIONS: [&str; 3] = ["nodev", "noexec", "nosuid"];

/// Upstream: `ValidateVolumeMounts`.
pub fn validate_volume_mounts(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    let list = field.child(Container::VOLUME_MOUNTS);
    let mut paths: HashSet<&str> = HashSet::new();
    let (device_names, device_paths) =
        names_and_paths(item.volume_devices().iter().map(|device| (device.name(), device.device_path())));

    for (i, mount) in item.volume_mounts().iter().enumerate() {
        let field = list.index(i);
        let name = mount.name();
        if name.is_empty() {
            errors.push(FieldError::required(field.child(VolumeMount::NAME), ""));
        }
        if !pod.volumes.contains_key(name) {
            errors.push(FieldError::not_found(field.child(VolumeMount::NAME), &name.into()));
        }

        let path = mount.mount_path();
        if path.is_empty() {
            errors.push(FieldError::required(field.child(VolumeMount::MOUNT_PATH), ""));
        }
        if !paths.insert(path) {
            errors.push(FieldError::invalid(field.child(VolumeMount::MOUNT_PATH), &path.into(), "must be unique"));
        }

        if device_names.contains(name) {
            let detail = "must not already exist in volumeDevices";
            errors.push(FieldError::invalid(field.child(VolumeMount::NAME), &name.into(), detail));
        }
        if device_paths.contains(path) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.push(FieldError::invalid(field.child(VolumeMount::MOUNT_PATH), &path.into(), detail));
        }

        for (key, value) in [("subPath", mount.sub_path()), ("subPathExpr", mount.sub_path_expr())] {
            if value.is_empty() {
                continue;
            }

            if key == "subPathExpr" && !mount.sub_path().is_empty() {
                let detail = "subPathExpr and subPath are mutually exclusive";
                errors.push(FieldError::invalid(field.child(key), &value.into(), detail));
            }
            super::volumes::validate_local_descending_path(value, list.child(key), errors);
        }

        validate_mount_options(item, mount, &list, errors);
        if !mount.bind_mount_options().is_empty() {
            validate_bind_mount_options(pod, mount, &field.child(VolumeMount::BIND_MOUNT_OPTIONS), errors);
        }
    }
}

/// Upstream: `validateBindMountOptions`.
fn validate_bind_mount_options(pod: &PodSpecContext, mount: &VolumeMount, field: &Path, errors: &mut Errors) {
    let options = mount.bind_mount_options();
    let mut seen = HashSet::new();
    for (i, option) in options.iter().enumerate() {
        if !BIND_MOUNT_OPTIONS.contains(&option) {
            errors.push(FieldError::not_supported_plain(field.index(i), &option.into(), &BIND_MOUNT_OPTIONS));
        }
        if !seen.insert(option) {
            errors.push(FieldError::duplicate(field.index(i), &option.into()));
        }
    }

    if pod.volumes.get(mount.name()).is_some_and(|volume| volume.image().is_object()) {
        errors.push(FieldError::invalid(field, options.raw(), "bindMountOptions may not be used with image volumes"));
    }
}

/// Upstream: `validateMountPropagation`, `validateMountRecursiveReadOnly`.
fn validate_mount_options(item: &Container, mount: &VolumeMount, field: &Path, errors: &mut Errors) {
    if let Some(mode) = mount.mount_propagation() {
        one_of(mount, VolumeMount::MOUNT_PROPAGATION, &["Bidirectional", "HostToContainer", "None"], field, errors);
        if mode == "Bidirectional" && item.security_context().privileged() != Some(true) {
            let detail = "Bidirectional mount propagation is available only to privileged containers";
            errors.push(FieldError::forbidden(field.child(VolumeMount::MOUNT_PROPAGATION), detail));
        }
    }

    if let Some(mode) = mount.recursive_read_only() {
        let field_path = field.child(VolumeMount::RECURSIVE_READ_ONLY);
        match mode {
            "Disabled" => {}
            "Enabled" | "IfPossible" => {
                if !mount.read_only() {
                    errors.push(FieldError::forbidden(field_path, "may only be specified when readOnly is true"));
                }
                if !matches!(mount.mount_propagation(), None | Some("None")) {
                    let detail = "may only be specified when mountPropagation is None or not specified";
                    errors.push(FieldError::forbidden(field_path, detail));
                }
            }
            other => {
                let supported = ["Disabled", "Enabled", "IfPossible"];
                errors.push(FieldError::not_supported(field_path, &other.into(), &supported));
            }
        }
    }
}

/// Upstream: `ValidateVolumeDevices`.
pub fn validate_volume_devices(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    if item.volume_devices().is_empty() {
        return;
    }

    let field = field.child(Container::VOLUME_DEVICES);
    let (mount_names, mount_paths) =
        names_and_paths(item.volume_mounts().iter().map(|mount| (mount.name(), mount.mount_path())));
    let mut names: HashSet<&str> = HashSet::new();
    let mut paths: HashSet<&str> = HashSet::new();

    for (i, device) in item.volume_devices().iter().enumerate() {
        let field = field.index(i);
        let name = device.name();
        let path = device.device_path();
        let at_name = |detail: &str| FieldError::invalid(field.child(VolumeDevice::NAME), &name.into(), detail);
        let at_path = |detail: &str| FieldError::invalid(field.child(VolumeDevice::DEVICE_PATH), &path.into(), detail);
        if name.is_empty() {
            errors.push(FieldError::required(field.child(VolumeDevice::NAME), ""));
        } else if !names.insert(name) {
            errors.push(at_name("must be unique"));
        }

        match pod.volumes.get(name) {
            None => errors.push(FieldError::not_found(field.child(VolumeDevice::NAME), &name.into())),
            Some(volume) if volume.persistent_volume_claim().is_null() && volume.ephemeral().is_null() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.push(at_name(detail));
            }
            Some(_) => {}
        }

        if path.is_empty() {
            errors.push(FieldError::required(field.child(VolumeDevice::DEVICE_PATH), ""));
        }
        if paths.contains(path) {
            errors.push(at_path("must be unique"));
        }

        if path.split('/').any(|part| part == "..") {
            errors.push(at_path("can not contain backsteps ('..')"));
        } else {
            paths.insert(path);
        }

        if mount_names.contains(name) {
            errors.push(at_name("must not already exist in volumeMounts"));
        }
        if mount_paths.contains(path) {
            errors.push(at_path("must not already exist as a path in volumeMounts"));
        }
    }
}

/// Returns the volumes and paths of mounts or devices. Upstream keeps only the last path of each volume.
fn names_and_paths<'a>(uses: impl Iterator<Item = (&'a str, &'a str)>) -> (HashSet<&'a str>, HashSet<&'a str>) {
    uses.collect::<HashMap<_, _>>().into_iter().unzip()
}
