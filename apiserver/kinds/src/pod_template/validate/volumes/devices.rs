//! Validation of block device and legacy in-tree volume sources.

use kuorum_schema::api::core_v1::{
    AzureDiskVolumeSource, FCVolumeSource, FlexVolumeSource, FlockerVolumeSource, ISCSIVolumeSource,
    QuobyteVolumeSource,
};

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{optional_one_of, required};

/// The error for an overlong iSCSI interface name, which is `<volume>:<portal>`.
pub const INITIATOR_TOO_LONG: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

/// Returns whether the initiator's interface name would be too long.
pub fn initiator_too_long(source: &ISCSIVolumeSource, volume: &str) -> bool {
    source.initiator_name().is_some() && volume.len() + 1 + source.target_portal().len() > 64
}

/// Upstream: `validateISCSIVolumeSource`.
pub fn validate_iscsi(source: &ISCSIVolumeSource, path: &Path, errors: &mut Errors) {
    const WRONG_KIND: &str = "must be valid format starting with iqn, eui, or naa";
    required(source, ISCSIVolumeSource::TARGET_PORTAL, path, errors);
    validate_iscsi_target(source, WRONG_KIND, path, errors);
    if let Some(name) = source.initiator_name() {
        validate_iscsi_name(name, WRONG_KIND, path.child("initiatorname"), errors);
    }
}

/// `volume` is the PersistentVolume's name. Upstream: `validateISCSIPersistentVolumeSource`.
pub fn validate_persistent_iscsi(source: &ISCSIVolumeSource, volume: &str, path: &Path, errors: &mut Errors) {
    const WRONG_KIND: &str = "must be valid format";
    required(source, ISCSIVolumeSource::TARGET_PORTAL, path, errors);
    if initiator_too_long(source, volume) {
        let portal = source.target_portal().into();
        errors.push(FieldError::invalid(path.child("targetportal"), &portal, INITIATOR_TOO_LONG));
    }

    validate_iscsi_target(source, WRONG_KIND, path, errors);
    if source.secret_ref().is_object() && source.secret_ref().name().is_empty() {
        errors.push(FieldError::required(path.child("secretRef.name"), ""));
    }
    if let Some(name) = source.initiator_name() {
        validate_iscsi_name(name, WRONG_KIND, path.child("initiatorname"), errors);
    }
}

/// Validates the target's IQN, LUN and CHAP secret.
fn validate_iscsi_target(source: &ISCSIVolumeSource, wrong_kind: &str, path: &Path, errors: &mut Errors) {
    let iqn = source.iqn();
    if iqn.is_empty() {
        errors.push(FieldError::required(path.child(ISCSIVolumeSource::IQN), ""));
    } else {
        validate_iscsi_name(iqn, wrong_kind, path.child(ISCSIVolumeSource::IQN), errors);
    }

    let lun = source.lun();
    if !(0..=255).contains(&lun) {
        errors.push(FieldError::invalid(
            path.child(ISCSIVolumeSource::LUN),
            &lun.into(),
            "must be between 0 and 255, inclusive",
        ));
    }

    if (source.chap_auth_discovery() || source.chap_auth_session()) && !source.secret_ref().is_object() {
        errors.push(FieldError::required(path.child(ISCSIVolumeSource::SECRET_REF), ""));
    }
}

/// Validates an iSCSI name in `iqn`, `eui` or `naa` format. `wrong_kind` is the error for any other prefix.
fn validate_iscsi_name(name: &str, wrong_kind: &str, path: Path, errors: &mut Errors) {
    let detail = match name.get(..3) {
        Some("iqn") if is_iqn(name) => return,
        Some("eui") if is_numbered(name, 16) => return,
        Some("naa") if is_numbered(name, 32) => return,
        Some("iqn" | "eui" | "naa") => "must be valid format",
        _ => wrong_kind,
    };
    errors.push(FieldError::invalid(path, &name.into(), detail));
}

/// Matches names that end like `iqn.2001-04.com.example:storage.disk2`. Upstream's pattern allows any text in front.
fn is_iqn(name: &str) -> bool {
    let special = |c: char| matches!(c, ',' | ';' | '*' | '&' | '$' | '|') || c.is_ascii_whitespace();
    let tail = name.rsplit(special).next().unwrap_or_default();
    // An authority needs a colon and at least one more character behind it.
    let mut parts = tail.split_inclusive(':').rev().skip(1);
    parts.any(|part| ends_with_authority(part.trim_end_matches(':')))
}

/// Matches text that ends like `iqn.2001-04.com.example`.
fn ends_with_authority(text: &str) -> bool {
    const START: &[u8] = b"iqn.0000-00.";
    let plain = text
        .rsplit(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.')
        .next()
        .unwrap_or_default();
    let fits = |(byte, expected): (&u8, &u8)| byte == expected || (*expected == b'0' && byte.is_ascii_digit());
    plain
        .as_bytes()
        .windows(START.len() + 1)
        .any(|window| window.iter().zip(START).all(fits))
}

/// Matches names such as `eui.02004567A425678D`: a prefix, any separator and `digits` alphanumeric characters.
fn is_numbered(name: &str, digits: usize) -> bool {
    let number = name
        .get(3..)
        .and_then(|rest| rest.strip_prefix(|separator: char| separator != '\n'));
    number.is_some_and(|rest| rest.len() == digits && rest.bytes().all(|b| b.is_ascii_alphanumeric()))
}

/// Upstream: `validateFlockerVolumeSource`.
pub fn validate_flocker(source: &FlockerVolumeSource, path: &Path, errors: &mut Errors) {
    let name = source.dataset_name();
    let id = source.dataset_uuid();
    if name.is_empty() && id.is_empty() {
        errors.push(FieldError::required(path, "one of datasetName and datasetUUID is required"));
    }
    if !name.is_empty() && !id.is_empty() {
        let detail = "datasetName and datasetUUID can not be specified simultaneously";
        errors.push(FieldError::invalid(path, &"resource".into(), detail));
    }

    if name.contains('/') {
        errors.push(FieldError::invalid(
            path.child(FlockerVolumeSource::DATASET_NAME),
            &name.into(),
            "must not contain '/'",
        ));
    }
}

/// Upstream: `validateQuobyteVolumeSource`.
pub fn validate_quobyte(source: &QuobyteVolumeSource, path: &Path, errors: &mut Errors) {
    let registry = source.registry();
    if registry.is_empty() {
        let detail = "must be a host:port pair or multiple pairs separated by commas";
        errors.push(FieldError::required(path.child(QuobyteVolumeSource::REGISTRY), detail));
    } else if source.tenant().len() >= 65 {
        let detail = "must be a UUID and may not exceed a length of 64 characters";
        errors.push(FieldError::required(path.child(QuobyteVolumeSource::TENANT), detail));
    } else {
        for _ in registry.split(',').filter(|pair| !is_host_port(pair)) {
            let detail = "must be a host:port pair or multiple pairs separated by commas";
            errors.push(FieldError::invalid(path.child(QuobyteVolumeSource::REGISTRY), &registry.into(), detail));
        }
    }
    required(source, QuobyteVolumeSource::VOLUME, path, errors);
}

/// Upstream: `validateFCVolumeSource`.
pub fn validate_fibre_channel(source: &FCVolumeSource, path: &Path, errors: &mut Errors) {
    let targets = !source.target_wwns().is_empty();
    let ids = !source.wwids().is_empty();
    match (targets, ids) {
        (false, false) => {
            let detail = "must specify either targetWWNs or wwids, but not both";
            errors.push(FieldError::required(path.child(FCVolumeSource::TARGET_WWNS), detail));
        }
        (true, true) => {
            let detail = "targetWWNs and wwids can not be specified simultaneously";
            errors.push(FieldError::invalid(
                path.child(FCVolumeSource::TARGET_WWNS),
                source.target_wwns().raw(),
                detail,
            ));
        }
        _ => {}
    }

    if targets {
        match source.lun() {
            None => errors.push(FieldError::required(
                path.child(FCVolumeSource::LUN),
                "lun is required if targetWWNs is specified",
            )),
            Some(lun) if !(0..=255).contains(&lun) => {
                errors.push(FieldError::invalid(
                    path.child(FCVolumeSource::LUN),
                    &lun.into(),
                    "must be between 0 and 255, inclusive",
                ));
            }
            Some(_) => {}
        }
    }
}

/// Upstream: `validateFlexVolumeSource`.
pub fn validate_flex(source: &FlexVolumeSource, path: &Path, errors: &mut Errors) {
    required(source, FlexVolumeSource::DRIVER, path, errors);
    for key in source.options().keys() {
        let namespace = key.split('/').next().unwrap_or("");
        let normalized = format!(".{}", namespace.to_lowercase());
        if normalized.ends_with(".kubernetes.io") || normalized.ends_with(".k8s.io") {
            let detail = "kubernetes.io and k8s.io namespaces are reserved";
            errors.push(FieldError::invalid(path.child(FlexVolumeSource::OPTIONS).key(key), &key.into(), detail));
        }
    }
}

/// Upstream: `validateAzureDisk`.
pub fn validate_azure_disk(source: &AzureDiskVolumeSource, path: &Path, errors: &mut Errors) {
    required(source, AzureDiskVolumeSource::DISK_NAME, path, errors);
    required(source, AzureDiskVolumeSource::DISK_URI, path, errors);
    optional_one_of(source, AzureDiskVolumeSource::CACHING_MODE, &["None", "ReadOnly", "ReadWrite"], path, errors);
    let supported = ["Dedicated", "Managed", "Shared"];
    optional_one_of(source, AzureDiskVolumeSource::KIND, &supported, path, errors);

    let uri = source.disk_uri();
    let managed = source.kind() == Some("Managed");
    if managed && !uri.starts_with("/subscriptions/") {
        let form = ["/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}"];
        errors.push(FieldError::not_supported_plain(path.child(AzureDiskVolumeSource::DISK_URI), &uri.into(), &form));
    }
    if !managed && !uri.starts_with("https://") {
        let form = ["https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"];
        errors.push(FieldError::not_supported_plain(path.child(AzureDiskVolumeSource::DISK_URI), &uri.into(), &form));
    }
}

/// Returns whether Go's `net.SplitHostPort` accepts `pair`.
fn is_host_port(pair: &str) -> bool {
    let Some((host, _)) = pair.rsplit_once(':').filter(|(_, port)| !port.contains(['[', ']'])) else {
        return false;
    };
    match host.strip_prefix('[') {
        Some(address) => address.strip_suffix(']').is_some_and(|inner| !inner.contains(['[', ']'])),
        None => !host.contains([':', '[', ']']),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initiator_names() {
        for (name, valid) in [
            ("iqn.2001-04.com.example:storage:diskarrays-sn-a8675309", true),
            ("iqn.2001-04.com.example", false),
            ("iqn.2001-4.com.example:a", false),
            ("iqn.2001-04.com.example:a b", false),
            ("iqn.2001-04.com_example:a", false),
            ("iqn", false),
            ("eui.0123456789ABCDEF", true),
            ("eui.0123456789ABCDE", false),
            ("naa.62004567BA64678D0123456789ABCDEF", true),
            ("naa.1", false),
            ("x", false),
            ("éé", false),
        ] {
            let mut errors = Errors::new();
            validate_iscsi_name(name, "other", Path::new("iqn"), &mut errors);
            assert_eq!(errors.is_empty(), valid, "{name}");
        }
    }

    #[test]
    fn hosts_and_ports() {
        for (pair, valid) in
            [("h:1", true), ("[::1]:1", true), ("h", false), ("::1", false), ("[h:1", false), (":", true)]
        {
            assert_eq!(is_host_port(pair), valid, "{pair}");
        }
    }
}
