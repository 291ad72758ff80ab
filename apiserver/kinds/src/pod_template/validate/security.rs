//! Validation of pod and container security contexts, and of OS-specific fields.

use std::cell::LazyCell;
use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{
    AppArmorProfile, Container, PodSecurityContext, PodSpec, SeccompProfile, SecurityContext, Sysctl,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::{Options, PodSpecContext, windows};
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::pod_template::{APP_ARMOR_PROFILE_BYTES_MAX, all_containers};
use crate::validators::{one_of, optional_one_of};

const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];

fn validate_user_ids(context: &Value, keys: &[Name], path: &Path, errors: &mut Errors) {
    for key in keys {
        if let Some(id) = context[key].as_i64() {
            for msg in names::validate_unix_id(id) {
                errors.push(FieldError::invalid(path.child(key), &id.into(), &msg));
            }
        }
    }
}

/// Upstream: `validateSeccompProfileField`.
fn validate_seccomp(profile: &SeccompProfile, features: Features, path: &Path, errors: &mut Errors) {
    if !profile.is_object() {
        return;
    }

    let path = path.child(SecurityContext::SECCOMP_PROFILE);
    if profile.r#type().is_empty() {
        errors.push(FieldError::required(
            path.child(SeccompProfile::TYPE),
            "type is required when seccompProfile is set",
        ));
    } else {
        one_of(profile, SeccompProfile::TYPE, &PROFILES, &path, errors);
    }

    if profile.oci().is_object() && profile.r#type() != "OCI" {
        let detail = r#"may only be specified when `type` is "OCI""#;
        errors.push(FieldError::invalid(path.child(SeccompProfile::OCI), &"".into(), detail));
    }

    let local = profile.localhost_profile();
    let field_path = path.child(SeccompProfile::LOCALHOST_PROFILE);
    match profile.r#type() {
        "Localhost" => match local {
            None => errors.push(FieldError::required(field_path, "must be set when seccomp type is Localhost")),
            Some(file) => super::volumes::validate_local_descending_path(file, field_path, errors),
        },
        _ if local.is_some() => {
            let rendered = internal::render_in(features.release(), "SeccompProfile", profile);
            errors.push(FieldError::invalid_rendered(
                field_path,
                &rendered,
                "can only be set when seccomp type is Localhost",
            ));
        }
        _ => {}
    }
}

/// Upstream: `ValidateAppArmorProfileField`.
fn validate_app_armor(profile: &AppArmorProfile, path: &Path, errors: &mut Errors) {
    if !profile.is_object() {
        return;
    }

    let path = path.child(SecurityContext::APP_ARMOR_PROFILE);
    let field_path = path.child(AppArmorProfile::LOCALHOST_PROFILE);
    let local = profile.localhost_profile();

    match profile.r#type() {
        "Localhost" => match local {
            None => errors.push(FieldError::required(field_path, "must be set when AppArmor type is Localhost")),
            Some(name) => {
                let trimmed = name.trim();
                if trimmed != name {
                    errors.push(FieldError::invalid(field_path, &local.into(), "must not be padded with whitespace"));
                } else if trimmed.is_empty() {
                    errors.push(FieldError::required(field_path, "must be set when AppArmor type is Localhost"));
                }

                if name.len() > APP_ARMOR_PROFILE_BYTES_MAX {
                    errors.push(FieldError::too_long(field_path, APP_ARMOR_PROFILE_BYTES_MAX));
                }
            }
        },
        "RuntimeDefault" | "Unconfined" => {
            if local.is_some() {
                errors.push(FieldError::invalid_named(
                    field_path,
                    &local.into(),
                    "can only be set when AppArmor type is Localhost",
                ));
            }
        }
        "" => errors.push(FieldError::required(
            path.child(AppArmorProfile::TYPE),
            "type is required when appArmorProfile is set",
        )),
        other => errors.push(FieldError::not_supported(path.child(AppArmorProfile::TYPE), &other.into(), &PROFILES)),
    }
}

/// Upstream: `validateShareProcessNamespace`.
pub fn validate_shared_processes(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    if spec.share_process_namespace() == Some(true) && spec.host_pid() {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.push(FieldError::invalid(path.child(PodSpec::SHARE_PROCESS_NAMESPACE), &true.into(), detail));
    }
}

/// Upstream: `validatePodSpecSecurityContext`.
pub fn validate_pod_context(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    let context = pod.spec.security_context();
    let path = path.child(PodSpec::SECURITY_CONTEXT);
    if !context.is_object() {
        return;
    }

    validate_user_ids(
        context,
        &[PodSecurityContext::FS_GROUP, PodSecurityContext::RUN_AS_USER, PodSecurityContext::RUN_AS_GROUP],
        &path,
        errors,
    );

    for (i, group) in context.supplemental_groups().iter().enumerate() {
        for msg in names::validate_unix_id(group) {
            errors.push(FieldError::invalid(
                path.child(PodSecurityContext::SUPPLEMENTAL_GROUPS).index(i),
                &group.into(),
                &msg,
            ));
        }
    }

    if !pod.options.features.has(Change::HOST_NAMESPACES_IN_SPEC) {
        validate_shared_processes(pod.spec, &path, errors);
    }

    validate_sysctls(pod, context, &path, errors);
    optional_one_of(context, PodSecurityContext::FS_GROUP_CHANGE_POLICY, &["Always", "OnRootMismatch"], &path, errors);
    validate_seccomp(context.seccomp_profile(), pod.options.features, &path, errors);
    windows::validate_windows_options(context.windows_options(), &path, errors);
    validate_app_armor(context.app_armor_profile(), &path, errors);
    optional_one_of(context, PodSecurityContext::SUPPLEMENTAL_GROUPS_POLICY, &["Merge", "Strict"], &path, errors);

    if context.se_linux_change_policy().is_some() {
        let policies: &[&str] = if pod.options.allows_se_linux_mount() {
            &["MountOption", "Recursive"]
        } else {
            &["Recursive"]
        };
        one_of(context, PodSecurityContext::SE_LINUX_CHANGE_POLICY, policies, &path, errors);
    }
}

/// Upstream: `validateSysctls`.
fn validate_sysctls(pod: &PodSpecContext, context: &PodSecurityContext, path: &Path, errors: &mut Errors) {
    let path = path.child(PodSecurityContext::SYSCTLS);
    let mut seen = HashSet::new();
    let had_host_sysctl = LazyCell::new(|| {
        let old = pod.options.old.spec();
        old.security_context()
            .sysctls()
            .iter()
            .any(|sysctl| host_namespace_of(sysctl.name(), old).is_some())
    });

    for (i, sysctl) in context.sysctls().iter().enumerate() {
        let field_path = path.index(i);
        let field_path = field_path.child(Sysctl::NAME);
        let name = sysctl.name();
        let is_valid_segment = |part: &str| {
            let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
            edge(part.as_bytes().first())
                && edge(part.as_bytes().last())
                && part
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_')
        };

        if name.is_empty() {
            errors.push(FieldError::required(field_path, ""));
        } else if name.len() > 253 || !name.split(['.', '/']).all(is_valid_segment) {
            let detail = "must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            errors.push(FieldError::invalid(field_path, &name.into(), detail));
        } else if seen.contains(name) {
            errors.push(FieldError::duplicate(field_path, &name.into()));
        }

        seen.insert(name);
        if let Some(key) = host_namespace_of(name, pod.spec)
            && !*had_host_sysctl
        {
            errors.push(FieldError::invalid(
                field_path,
                &name.into(),
                &format!("may not be specified when '{key}' is true"),
            ));
        }
    }
}

/// Returns the field by which `spec` shares the sysctl's namespace with the host. Upstream: `ValidateHostSysctl`.
fn host_namespace_of(sysctl: &str, spec: &PodSpec) -> Option<Name> {
    const IPC: [&str; 10] =
        ["sem", "shm", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "msg", "msgmax", "msgmnb", "msgmni"];

    // The first separator decides whether a name is written with dots or with slashes.
    let separator = sysctl.chars().find(|c| matches!(c, '.' | '/'))?;
    let mut parts = sysctl.split('*').next()?.split(separator);
    match (parts.next()?, parts.next()?, parts.next()) {
        ("net", ..) if spec.host_network() => Some(PodSpec::HOST_NETWORK),
        ("fs", "mqueue", Some(_)) if spec.host_ipc() => Some(PodSpec::HOST_IPC),
        ("kernel", name, None) if spec.host_ipc() && IPC.contains(&name) => Some(PodSpec::HOST_IPC),
        _ => None,
    }
}

/// Upstream: `ValidateSecurityContext`.
pub fn validate_container_context(pod: &PodSpecContext, container: &Container, field: &Path, errors: &mut Errors) {
    let context = container.security_context();
    if !context.is_object() {
        return;
    }

    let path = field.child(Container::SECURITY_CONTEXT);
    if pod.options.forbids_privileged && context.privileged() == Some(true) {
        errors.push(FieldError::forbidden(path.child(SecurityContext::PRIVILEGED), "disallowed by cluster policy"));
    }

    validate_user_ids(context, &[SecurityContext::RUN_AS_USER, SecurityContext::RUN_AS_GROUP], &path, errors);
    if let Some(kind) = context.proc_mount() {
        if !matches!(kind, "Default" | "Unmasked") {
            let supported = ["Default", "Unmasked"];
            errors.push(FieldError::not_supported(path.child(SecurityContext::PROC_MOUNT), &kind.into(), &supported));
        } else if kind == "Unmasked" && pod.spec.host_users() != Some(false) {
            let detail = "`hostUsers` must be false to use `Unmasked`";
            errors.push(FieldError::invalid(path.child(SecurityContext::PROC_MOUNT), &kind.into(), detail));
        }
    }

    validate_seccomp(context.seccomp_profile(), pod.options.features, &path, errors);
    validate_privilege_escalation(context, pod.options, &path, errors);
    windows::validate_windows_options(context.windows_options(), &path, errors);
    validate_app_armor(context.app_armor_profile(), &path, errors);
}

fn validate_privilege_escalation(context: &SecurityContext, options: &Options, path: &Path, errors: &mut Errors) {
    if context.allow_privilege_escalation() != Some(false) {
        return;
    }
    if context.privileged() == Some(true) {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
        errors.push(FieldError::invalid_rendered(
            path,
            &internal::render_in(options.features.release(), "SecurityContext", context),
            detail,
        ));
    }

    if context.capabilities().add().contains("CAP_SYS_ADMIN") && !options.allows_sys_admin_without_escalation() {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
        let rendered = internal::render_in(options.features.release(), "SecurityContext", context);
        let added = context.capabilities().add().iter().filter(|name| *name == "CAP_SYS_ADMIN");
        errors.extend(added.map(|_| FieldError::invalid_rendered(path, &rendered, detail)));
    }
}

/// A pod in its own user namespace cannot share other host namespaces. Upstream: `validateHostUsers`.
pub fn validate_host_users(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    let spec = pod.spec;
    if spec.host_users() != Some(false) {
        return;
    }

    let host_network = spec.host_network() && !pod.options.allows_host_network_in_user_namespace();
    for (path_name, is_shared) in
        [("hostNetwork", host_network), ("HostPID", spec.host_pid()), ("HostIPC", spec.host_ipc())]
    {
        if is_shared {
            errors.push(FieldError::forbidden(path.child(path_name), "when `hostUsers` is false"));
        }
    }

    let old = pod.options.old.spec();
    if old.host_users() == Some(false)
        && all_containers(old).any(|(.., container)| !container.volume_devices().is_empty())
    {
        return;
    }

    // Block devices do not support ID mapping.
    for (list, i, _) in all_containers(spec).filter(|(.., container)| !container.volume_devices().is_empty()) {
        errors.push(FieldError::forbidden(format!("{path}.{list}[{i}].volumeDevices"), "when `hostUsers` is false"));
    }
}

/// Validates `spec.os` and forbids the fields of the other operating system. Upstream: `validateOS`, `validateLinux`,
/// `validateWindows`.
pub fn validate_os(spec: &PodSpec, features: Features, path: &Path, errors: &mut Errors) {
    let os = spec.os();
    if !os.is_object() {
        return;
    }

    match os.name() {
        "" => errors.push(FieldError::required(path.child("os.name"), "")),
        "linux" => validate_linux(spec, path, errors),
        "windows" => windows::validate_windows(spec, features, path, errors),
        other => errors.push(FieldError::not_supported(path.child(PodSpec::OS), &other.into(), &["linux", "windows"])),
    }
}

/// Upstream: `validateLinux`.
fn validate_linux(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    let detail = "windows options cannot be set for a linux pod";
    if !spec.security_context().windows_options().is_null() {
        errors.push(FieldError::forbidden(path.child("securityContext.windowsOptions"), detail));
    }

    for (list, i, container) in all_containers(spec) {
        if !container.security_context().windows_options().is_null() {
            errors.push(FieldError::forbidden(format!("{path}.{list}[{i}].securityContext.windowsOptions"), detail));
        }
    }
}
