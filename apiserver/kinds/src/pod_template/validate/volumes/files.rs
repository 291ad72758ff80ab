//! Validation of file-based volumes: Secrets, ConfigMaps, the downward API, tokens, trust bundles and certificates.

use std::collections::HashSet;

use kuorum_schema::api::core_v1::{
    ClusterTrustBundleProjection, DownwardAPIVolumeFile, DownwardAPIVolumeSource, KeyToPath, PodCertificateProjection,
    ProjectedVolumeSource, SecretProjection, SecretVolumeSource, ServiceAccountTokenProjection, VolumeProjection,
};
use kuorum_schema::features::Release;
use kuorum_schema::names;

use super::super::env;
use super::Rules;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::signers;
use crate::validators::{one_of, required};
use crate::{internal, label_selector};

/// The pod fields that a downward API file may select.
const DOWNWARD_FIELDS: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
/// Bounds for a projected token's lifetime, in seconds.
const TOKEN_SECONDS_MIN: i64 = 10 * 60;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
/// The shortest lifetime that a pod may ask for its certificate, in seconds.
const CERTIFICATE_SECONDS_MIN: i64 = 60 * 60;
const KEY_TYPES: [&str; 6] = ["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];
const ML_DSA_KEY_TYPES: [&str; 3] = ["MLDSA44", "MLDSA65", "MLDSA87"];

/// Requires a relative path without `..`. Upstream: `validateLocalDescendingPath`.
pub fn validate_local_descending_path(value: &str, path: Path, errors: &mut Errors) {
    if value.starts_with('/') {
        errors.push(FieldError::invalid(path, &value.into(), "must be a relative path"));
    }
    if value.split('/').any(|part| part == "..") {
        errors.push(FieldError::invalid(path, &value.into(), "must not contain '..'"));
    }
}

/// Like [`validate_local_descending_path`], but also forbids a `..` prefix, which is reserved for atomic updates.
/// Upstream: `ValidateLocalNonReservedPath`.
fn validate_local_file_path(value: &str, path: Path, errors: &mut Errors) {
    validate_local_descending_path(value, path, errors);
    if value.starts_with("..") && !value.starts_with("../") {
        errors.push(FieldError::invalid(path, &value.into(), "must not start with '..'"));
    }
}

fn validate_file_mode(mode: Option<i64>, path: Path, errors: &mut Errors) {
    if let Some(mode) = mode
        && !(0..=0o777).contains(&mode)
    {
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.push(FieldError::invalid(path, &mode.into(), detail));
    }
}

/// Validates the UID that is to own a file. Upstream: `validateUserField`.
fn validate_owner(user: Option<i64>, path: Path, errors: &mut Errors) {
    let Some(user) = user else { return };
    for message in names::validate_unix_id(user) {
        errors.push(FieldError::invalid(path, &user.into(), &message));
    }
}

/// Upstream: `validateKeyToPath`.
fn validate_key_to_path(item: &KeyToPath, path: &Path, errors: &mut Errors) {
    required(item, KeyToPath::KEY, path, errors);
    let file_path = item.path();
    if file_path.is_empty() {
        errors.push(FieldError::required(path.child(KeyToPath::PATH), ""));
    }

    validate_local_file_path(file_path, path.child(KeyToPath::PATH), errors);
    validate_file_mode(item.mode(), path.child(KeyToPath::MODE), errors);
    validate_owner(item.user(), path.child(KeyToPath::USER), errors);
}

/// Upstream: `validateSecretVolumeSource`, `validateConfigMapVolumeSource`.
pub fn validate_keyed_source(source: &SecretVolumeSource, path: &Path, errors: &mut Errors) {
    validate_file_mode(source.default_mode(), path.child(SecretVolumeSource::DEFAULT_MODE), errors);
    validate_owner(source.default_user(), path.child(SecretVolumeSource::DEFAULT_USER), errors);
    let list = path.child(SecretVolumeSource::ITEMS);
    for (i, item) in source.items().iter().enumerate() {
        validate_key_to_path(item, &list.index(i), errors);
    }
}

/// Upstream: `validateDownwardAPIVolumeFile`.
fn validate_downward_api_file(item: &DownwardAPIVolumeFile, path: &Path, errors: &mut Errors) {
    let file_path = item.path();
    if file_path.is_empty() {
        errors.push(FieldError::required(path.child(DownwardAPIVolumeFile::PATH), ""));
    }

    validate_local_file_path(file_path, path.child(DownwardAPIVolumeFile::PATH), errors);
    let field = item.field_ref();
    let resource = item.resource_field_ref();

    if field.is_object() {
        env::validate_field_ref(field, &DOWNWARD_FIELDS, &path.child(DownwardAPIVolumeFile::FIELD_REF), errors);
        if resource.is_object() {
            let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
            errors.push(FieldError::invalid(path, &"resource".into(), detail));
        }
    } else if resource.is_object() {
        env::validate_resource_field_ref(
            resource,
            env::ExposedIn::Volume,
            &path.child(DownwardAPIVolumeFile::RESOURCE_FIELD_REF),
            errors,
        );
    } else {
        errors.push(FieldError::required(path, "one of fieldRef and resourceFieldRef is required"));
    }

    validate_file_mode(item.mode(), path.child(DownwardAPIVolumeFile::MODE), errors);
    validate_owner(item.user(), path.child(DownwardAPIVolumeFile::USER), errors);
}

/// Upstream: `validateDownwardAPIVolumeSource`.
pub fn validate_downward_api(source: &DownwardAPIVolumeSource, path: &Path, errors: &mut Errors) {
    validate_file_mode(source.default_mode(), path.child(DownwardAPIVolumeSource::DEFAULT_MODE), errors);
    validate_owner(source.default_user(), path.child(DownwardAPIVolumeSource::DEFAULT_USER), errors);
    for item in source.items() {
        validate_downward_api_file(item, path, errors);
    }
}

/// Requires one type per projection and distinct file paths. Upstream: `validateProjectedVolumeSource`,
/// `validateProjectionSources`.
pub fn validate_projected(source: &ProjectedVolumeSource, rules: Rules, path: &Path, errors: &mut Errors) {
    validate_file_mode(source.default_mode(), path.child(ProjectedVolumeSource::DEFAULT_MODE), errors);
    validate_owner(source.default_user(), path.child(ProjectedVolumeSource::DEFAULT_USER), errors);
    let mut paths: HashSet<&str> = HashSet::new();
    let list = path.child(ProjectedVolumeSource::SOURCES);

    for (i, part) in source.sources().iter().enumerate() {
        let field_path = list.index(i);
        let mut count = 0;
        for kind in [
            VolumeProjection::SECRET,
            VolumeProjection::CONFIG_MAP,
            VolumeProjection::DOWNWARD_API,
            VolumeProjection::SERVICE_ACCOUNT_TOKEN,
            VolumeProjection::CLUSTER_TRUST_BUNDLE,
            VolumeProjection::POD_CERTIFICATE,
        ] {
            if !part[kind].is_object() {
                continue;
            }

            count += 1;
            let projection_path = field_path.child(kind);
            match kind {
                VolumeProjection::SECRET | VolumeProjection::CONFIG_MAP => {
                    let projection = SecretProjection::of(&part[kind]);
                    required(projection, SecretProjection::NAME, &projection_path, errors);
                    let list = projection_path.child(SecretProjection::ITEMS);
                    for (j, item) in projection.items().iter().enumerate() {
                        validate_key_to_path(item, &list.index(j), errors);
                        reserve_path(item.path(), projection.name(), &mut paths, path, errors);
                    }
                }
                VolumeProjection::DOWNWARD_API => {
                    for item in part.downward_api().items() {
                        validate_downward_api_file(item, &projection_path, errors);
                        reserve_path(item.path(), item.path(), &mut paths, path, errors);
                    }
                }
                VolumeProjection::SERVICE_ACCOUNT_TOKEN => {
                    validate_token(part.service_account_token(), rules.any_token_path, &projection_path, path, errors)
                }
                VolumeProjection::POD_CERTIFICATE => {
                    validate_certificate(part.pod_certificate(), rules, &projection_path, errors);
                    validate_certificate_files(part.pod_certificate(), &mut paths, &projection_path, path, errors);
                }
                _ => {
                    validate_trust_bundle(part.cluster_trust_bundle(), rules.release, &projection_path, errors);
                    let file_path = part.cluster_trust_bundle().path();
                    if !paths.insert(file_path) {
                        errors.push(FieldError::invalid(path, &file_path.into(), "conflicting duplicate paths"));
                    }
                }
            }
        }

        if count > 1 {
            errors.push(FieldError::forbidden(field_path, "may not specify more than 1 volume type per source"));
        }
    }
}

fn reserve_path<'a>(
    file_path: &'a str,
    rendered: &str,
    paths: &mut HashSet<&'a str>,
    path: &Path,
    errors: &mut Errors,
) {
    if !file_path.is_empty() && !paths.insert(file_path) {
        errors.push(FieldError::invalid(path, &rendered.into(), "conflicting duplicate paths"));
    }
}

/// Validates a trust bundle projection, which selects by name or by signer and labels.
fn validate_trust_bundle(source: &ClusterTrustBundleProjection, release: Release, path: &Path, errors: &mut Errors) {
    let selector = source.label_selector();
    match (source.name(), source.signer_name()) {
        (Some(_), Some(_)) => {
            let rendered = internal::render_in(release, "ClusterTrustBundleProjection", source);
            errors.push(FieldError::invalid_rendered(path, &rendered, "only one of name and signerName may be used"));
        }
        (Some(name), None) => {
            if name.is_empty() {
                errors.push(FieldError::required(
                    path.child(ClusterTrustBundleProjection::NAME),
                    "must be a valid object name",
                ));
            }

            for msg in signers::validate_trust_bundle_name(name) {
                let detail = format!("not a valid clustertrustbundlename: {msg}");
                errors.push(FieldError::invalid(path.child(ClusterTrustBundleProjection::NAME), &name.into(), &detail));
            }

            if selector.is_object() {
                let rendered = internal::render("LabelSelector", selector);
                let detail = "labelSelector must be unset if name is specified";
                errors.push(FieldError::invalid_rendered(
                    path.child(ClusterTrustBundleProjection::LABEL_SELECTOR),
                    &rendered,
                    detail,
                ));
            }
        }
        (None, Some(signer)) => {
            if signer.is_empty() {
                errors.push(FieldError::required(
                    path.child(ClusterTrustBundleProjection::SIGNER_NAME),
                    "must be a valid signer name",
                ));
            }

            signers::validate_signer_name(signer, path.child(ClusterTrustBundleProjection::SIGNER_NAME), errors);
            if selector.is_object() {
                label_selector::validate(selector, &path.child(ClusterTrustBundleProjection::LABEL_SELECTOR), errors);
            }
        }
        (None, None) => {
            errors.push(FieldError::required(path, "either name or signerName must be specified"));
        }
    }

    required(source, ClusterTrustBundleProjection::PATH, path, errors);
    validate_owner(source.user(), path.child(ClusterTrustBundleProjection::USER), errors);
    validate_local_file_path(source.path(), path.child(ClusterTrustBundleProjection::PATH), errors);
}

/// Validates what a pod certificate projection asks of its signer.
fn validate_certificate(source: &PodCertificateProjection, rules: Rules, path: &Path, errors: &mut Errors) {
    signers::validate_signer_name(source.signer_name(), path.child(PodCertificateProjection::SIGNER_NAME), errors);
    signers::validate_user_annotations(
        source.user_annotations().raw(),
        &path.child(PodCertificateProjection::USER_ANNOTATIONS),
        errors,
    );
    validate_owner(source.user(), path.child(PodCertificateProjection::USER), errors);
    let key_types = [&KEY_TYPES[..], if rules.ml_dsa { &ML_DSA_KEY_TYPES } else { &[] }].concat();
    one_of(source, PodCertificateProjection::KEY_TYPE, &key_types, path, errors);

    let longest = signers::longest_expiration_seconds(source.signer_name());
    let (seconds, bound) = match source.max_expiration_seconds() {
        Some(seconds) if seconds < CERTIFICATE_SECONDS_MIN => (seconds, format!(">= {CERTIFICATE_SECONDS_MIN}")),
        Some(seconds) if seconds > longest => (seconds, format!("<= {longest}")),
        _ => return,
    };
    let detail = format!("if provided, maxExpirationSeconds must be {bound}");
    errors.push(FieldError::invalid(
        path.child(PodCertificateProjection::MAX_EXPIRATION_SECONDS),
        &seconds.into(),
        &detail,
    ));
}

/// Requires at least one file, and adds the files to the `paths` of the volume at `projected`.
fn validate_certificate_files<'a>(
    source: &'a PodCertificateProjection,
    paths: &mut HashSet<&'a str>,
    path: &Path,
    projected: &Path,
    errors: &mut Errors,
) {
    let files = [
        ("credentialBundlePath", source.credential_bundle_path()),
        ("keyPath", source.key_path()),
        ("certificateChainPath", source.certificate_chain_path()),
    ];
    for (key, file_path) in files {
        validate_local_file_path(file_path, path.child(key), errors);
        reserve_path(file_path, file_path, paths, projected, errors);
    }

    if files.iter().all(|(_, file_path)| file_path.is_empty()) {
        let detail = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        errors.push(FieldError::required(path, detail));
    }
}

/// Upstream: `hasNonLocalProjectedTokenPath`.
pub fn has_invalid_token_path(source: &ProjectedVolumeSource) -> bool {
    let mut errors = Errors::new();
    for part in source.sources() {
        validate_local_file_path(part.service_account_token().path(), Path::SPEC, &mut errors);
    }
    !errors.is_empty()
}

fn validate_token(
    source: &ServiceAccountTokenProjection,
    any_path: bool,
    path: &Path,
    projected: &Path,
    errors: &mut Errors,
) {
    let seconds = source.expiration_seconds().unwrap_or(0);
    let field_path = path.child(ServiceAccountTokenProjection::EXPIRATION_SECONDS);
    if seconds < TOKEN_SECONDS_MIN {
        errors.push(FieldError::invalid(
            field_path,
            &seconds.into(),
            "may not specify a duration less than 10 minutes",
        ));
    } else if seconds > TOKEN_SECONDS_MAX {
        errors.push(FieldError::invalid(
            field_path,
            &seconds.into(),
            "may not specify a duration larger than 2^32 seconds",
        ));
    }

    if source.path().is_empty() {
        errors.push(FieldError::required(projected.child(ServiceAccountTokenProjection::PATH), ""));
    } else if !any_path {
        validate_local_file_path(source.path(), projected.child(ServiceAccountTokenProjection::PATH), errors);
    }
    validate_owner(source.user(), path.child(ServiceAccountTokenProjection::USER), errors);
}
