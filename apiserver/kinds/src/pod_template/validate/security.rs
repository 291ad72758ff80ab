//! Validation of pod and container security contexts, and of OS-specific fields.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::PodSpecContext;
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::pod_template::APP_ARMOR_PROFILE_BYTES_MAX;
use crate::pod_template::defaults::CONTAINER_LISTS;
use crate::validators::{invalid_each, one_of, optional_one_of};
use crate::value::{flag, get, int, items, text};

const PROFILES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
/// Maximum length of the user part of `runAsUserName`.
const WINDOWS_USER_BYTES_MAX: usize = 104;

/// Length limit of the domain part of `runAsUserName`.
const WINDOWS_DOMAIN_BYTES_MAX: usize = 256;
/// Maximum size of a GMSA credential spec.
const GMSA_SPEC_KIB_MAX: usize = 64;

/// The fields forbidden in Windows pods, in kube-apiserver's order.
const NOT_FOR_WINDOWS_PODS: [&str; 15] = [
    "appArmorProfile",
    "seLinuxOptions",
    "hostUsers",
    "hostPID",
    "hostIPC",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "shareProcessNamespace",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
];

fn validate_user_ids(context: &Value, keys: &[&str], path: &Path, errors: &mut Errors) {
    for key in keys {
        if let Some(id) = int(context, key) {
            for msg in names::validate_unix_id(id) {
                errors.push(FieldError::invalid(path.child(key), &id.into(), &msg));
            }
        }
    }
}

/// Upstream: `validateSeccompProfileField`.
fn validate_seccomp(context: &Value, path: &Path, errors: &mut Errors) {
    let profile = get(context, "seccompProfile");
    if !profile.is_object() {
        return;
    }
    let path = path.child("seccompProfile");
    if text(profile, "type").is_empty() {
        errors.push(FieldError::required(path.child("type"), "type is required when seccompProfile is set"));
    } else {
        one_of(profile, "type", &PROFILES, &path, errors);
    }
    let local = get(profile, "localhostProfile");
    let field_path = path.child("localhostProfile");
    match text(profile, "type") {
        "Localhost" => match local.as_str() {
            None => errors.push(FieldError::required(field_path, "must be set when seccomp type is Localhost")),
            Some(file) => super::volumes::validate_local_descending_path(file, field_path, errors),
        },
        _ if !local.is_null() => {
            let rendered = internal::render("SeccompProfile", profile);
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
fn validate_app_armor(context: &Value, path: &Path, errors: &mut Errors) {
    let profile = get(context, "appArmorProfile");
    if !profile.is_object() {
        return;
    }
    let path = path.child("appArmorProfile");
    let field_path = path.child("localhostProfile");
    let local = get(profile, "localhostProfile");
    match text(profile, "type") {
        "Localhost" => match local.as_str() {
            None => errors.push(FieldError::required(field_path, "must be set when AppArmor type is Localhost")),
            Some(name) => {
                let trimmed = name.trim();
                if trimmed != name {
                    errors.push(FieldError::invalid(field_path, local, "must not be padded with whitespace"));
                } else if trimmed.is_empty() {
                    errors.push(FieldError::required(field_path, "must be set when AppArmor type is Localhost"));
                }
                if name.len() > APP_ARMOR_PROFILE_BYTES_MAX {
                    errors.push(FieldError::too_long(field_path, APP_ARMOR_PROFILE_BYTES_MAX));
                }
            }
        },
        "RuntimeDefault" | "Unconfined" => {
            if !local.is_null() {
                errors.push(FieldError::invalid(field_path, local, "can only be set when AppArmor type is Localhost"));
            }
        }
        "" => errors.push(FieldError::required(path.child("type"), "type is required when appArmorProfile is set")),
        other => errors.push(FieldError::not_supported(path.child("type"), &other.into(), &PROFILES)),
    }
}

/// Upstream: `validateWindowsSecurityContextOptions`.
fn validate_windows_options(context: &Value, path: &Path, errors: &mut Errors) {
    let options = get(context, "windowsOptions");
    if !options.is_object() {
        return;
    }
    let path = path.child("windowsOptions");
    if let Some(name) = get(options, "gmsaCredentialSpecName").as_str() {
        invalid_each(path.child("gmsaCredentialSpecName"), name, names::validate_dns1123_subdomain(name), errors);
    }
    let field_path = path.child("gmsaCredentialSpec");
    match get(options, "gmsaCredentialSpec").as_str() {
        Some("") => {
            errors.push(FieldError::invalid(field_path, &"".into(), "gmsaCredentialSpec cannot be an empty string"));
        }
        Some(spec) if spec.len() > GMSA_SPEC_KIB_MAX * 1024 => {
            let detail = format!("gmsaCredentialSpec size must be under {GMSA_SPEC_KIB_MAX} KiB");
            errors.push(FieldError::invalid(field_path, &spec.into(), &detail));
        }
        _ => {}
    }
    if let Some(user) = get(options, "runAsUserName").as_str() {
        validate_windows_user(user, path.child("runAsUserName"), errors);
    }
}

/// Validates `DOMAIN\user` or a bare user name.
fn validate_windows_user(name: &str, path: Path, errors: &mut Errors) {
    let mut add_error = |detail: &str| errors.push(FieldError::invalid(path, &name.into(), detail));
    let (domain, user) = match name.split_once('\\') {
        _ if name.is_empty() => return add_error("runAsUserName cannot be an empty string"),
        _ if name.bytes().any(|b| b.is_ascii_control()) => {
            return add_error("runAsUserName cannot contain control characters");
        }
        Some((_, rest)) if rest.contains('\\') => {
            return add_error("runAsUserName cannot contain more than one backslash");
        }
        Some((domain, user)) => (Some(domain), user),
        None => (None, name),
    };
    if domain.is_some_and(|domain| domain.len() >= WINDOWS_DOMAIN_BYTES_MAX) {
        add_error(&format!("runAsUserName's Domain length must be under {WINDOWS_DOMAIN_BYTES_MAX} characters"));
    }
    if domain.is_some_and(|domain| !is_net_bios_name(domain) && !is_windows_dns_name(domain)) {
        add_error("runAsUserName's Domain doesn't match the NetBios nor the DNS format");
    }
    if user.is_empty() {
        add_error("runAsUserName's User cannot be empty");
    } else if user.len() > WINDOWS_USER_BYTES_MAX {
        add_error(&format!("runAsUserName's User length must not be longer than {WINDOWS_USER_BYTES_MAX} characters"));
    }
    if !user.is_empty() && user.bytes().all(|b| b == b'.' || b == b' ') {
        add_error("runAsUserName's User cannot contain only periods or spaces");
    }
    if user.contains(['"', '/', '\\', ':', ';', '|', '=', ',', '+', '*', '?', '<', '>', '@', '[', ']']) {
        add_error("runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]");
    }
}

/// Matches up to 15 characters without special ones or a leading dot.
fn is_net_bios_name(name: &str) -> bool {
    (1..=15).contains(&name.chars().count())
        && !name.starts_with('.')
        && !name.contains(['\\', '/', ':', '*', '?', '"', '<', '>', '|'])
}

fn is_windows_dns_name(name: &str) -> bool {
    name.split('.').all(|label| {
        let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
        label.len() <= 63
            && edge(label.as_bytes().first())
            && edge(label.as_bytes().last())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    })
}

/// Upstream: `validatePodSpecSecurityContext`.
pub fn validate_pod_context(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    let context = get(pod.spec, "securityContext");
    let path = path.child("securityContext");
    if !context.is_object() {
        return;
    }
    validate_user_ids(context, &["fsGroup", "runAsUser", "runAsGroup"], &path, errors);
    for (i, group) in items(context, "supplementalGroups").iter().enumerate() {
        for msg in names::validate_unix_id(group.as_i64().unwrap_or(0)) {
            errors.push(FieldError::invalid(path.child("supplementalGroups").index(i), group, &msg));
        }
    }
    if flag(pod.spec, "shareProcessNamespace") && flag(pod.spec, "hostPID") {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.push(FieldError::invalid(path.child("shareProcessNamespace"), &true.into(), detail));
    }
    validate_sysctls(pod.spec, context, &path, errors);
    optional_one_of(context, "fsGroupChangePolicy", &["Always", "OnRootMismatch"], &path, errors);
    validate_seccomp(context, &path, errors);
    validate_windows_options(context, &path, errors);
    validate_app_armor(context, &path, errors);
    optional_one_of(context, "supplementalGroupsPolicy", &["Merge", "Strict"], &path, errors);
    // MountOption is behind a feature gate that is off.
    optional_one_of(context, "seLinuxChangePolicy", &["Recursive"], &path, errors);
}

/// Upstream: `validateSysctls`.
fn validate_sysctls(spec: &Value, context: &Value, path: &Path, errors: &mut Errors) {
    let path = path.child("sysctls");
    let mut seen = HashSet::new();
    for (i, sysctl) in items(context, "sysctls").iter().enumerate() {
        let field_path = path.index(i);
        let field_path = field_path.child("name");
        let name = text(sysctl, "name");
        let is_valid_segment = |part: &str| {
            let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
            edge(part.as_bytes().first())
                && edge(part.as_bytes().last())
                && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_')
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
        let dotted = name.replace('/', ".");
        let host = [("hostNetwork", dotted.starts_with("net.")), ("hostIPC", is_ipc_sysctl(&dotted))];
        for (key, applies) in host {
            if applies && flag(spec, key) {
                let detail = format!("may not be specified when '{key}' is true");
                errors.push(FieldError::invalid(field_path, &name.into(), &detail));
            }
        }
    }
}

fn is_ipc_sysctl(name: &str) -> bool {
    name.starts_with("kernel.shm")
        || name.starts_with("kernel.msg")
        || name == "kernel.sem"
        || name.starts_with("fs.mqueue.")
}

/// Upstream: `ValidateSecurityContext`.
pub fn validate_container_context(pod: &PodSpecContext, container: &Value, field: &Path, errors: &mut Errors) {
    let context = get(container, "securityContext");
    if !context.is_object() {
        return;
    }
    let path = field.child("securityContext");
    validate_user_ids(context, &["runAsUser", "runAsGroup"], &path, errors);
    if let Some(kind) = get(context, "procMount").as_str() {
        if !matches!(kind, "Default" | "Unmasked") {
            let supported = ["Default", "Unmasked"];
            errors.push(FieldError::not_supported(path.child("procMount"), &kind.into(), &supported));
        } else if kind == "Unmasked" && get(pod.spec, "hostUsers") != &Value::Bool(false) {
            let detail = "`hostUsers` must be false to use `Unmasked`";
            errors.push(FieldError::invalid(path.child("procMount"), &kind.into(), detail));
        }
    }
    validate_seccomp(context, &path, errors);
    validate_privilege_escalation(context, &path, errors);
    validate_windows_options(context, &path, errors);
    validate_app_armor(context, &path, errors);
}

fn validate_privilege_escalation(context: &Value, path: &Path, errors: &mut Errors) {
    if get(context, "allowPrivilegeEscalation") != &Value::Bool(false) {
        return;
    }
    if flag(context, "privileged") {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
        errors.push(FieldError::invalid_rendered(path, &internal::render("SecurityContext", context), detail));
    }
    if items(context, "capabilities.add").iter().any(|c| c == "CAP_SYS_ADMIN") {
        let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
        errors.push(FieldError::invalid_rendered(path, &internal::render("SecurityContext", context), detail));
    }
}

/// HostProcess containers require `hostNetwork` and cannot be mixed with others. Upstream:
/// `validateWindowsHostProcessPod`.
pub fn validate_windows_host_process(spec: &Value, path: &Path, errors: &mut Errors) {
    let host_process = |object: &Value| get(object, "securityContext.windowsOptions.hostProcess").as_bool();
    let pod_value = host_process(spec);
    let (mut all, mut host) = (0, 0);
    for list in CONTAINER_LISTS {
        let field_path = path.child(list);
        for (i, container) in items(spec, list).iter().enumerate() {
            all += 1;
            let container_value = host_process(container);
            if let (Some(pod), Some(container_value)) = (pod_value, container_value)
                && pod != container_value
            {
                let detail = format!("pod hostProcess value must be identical if both are specified, was {pod}");
                let item = field_path.index(i);
                let field = item.child("securityContext.windowsOptions.hostProcess");
                errors.push(FieldError::invalid(field, &container_value.into(), &detail));
            }
            host += usize::from(container_value.or(pod_value) == Some(true));
        }
    }
    if host == 0 {
        return;
    }
    if host != all {
        let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.push(FieldError::invalid(path, &"".into(), detail));
    }
    if !flag(spec, "hostNetwork") {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.push(FieldError::invalid(path.child("hostNetwork"), &false.into(), detail));
    }
}

/// A pod in its own user namespace cannot share other host namespaces. Upstream: `validateHostUsers`.
pub fn validate_host_users(spec: &Value, path: &Path, errors: &mut Errors) {
    if get(spec, "hostUsers") != &Value::Bool(false) {
        return;
    }
    for (key, path_name) in [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")] {
        if flag(spec, key) {
            errors.push(FieldError::forbidden(path.child(path_name), "when `hostUsers` is false"));
        }
    }
    // Block devices do not support ID mapping.
    for list in CONTAINER_LISTS {
        let containers = path.child(list);
        for (i, container) in items(spec, list).iter().enumerate() {
            if !items(container, "volumeDevices").is_empty() {
                let field_path = containers.index(i);
                errors.push(FieldError::forbidden(field_path.child("volumeDevices"), "when `hostUsers` is false"));
            }
        }
    }
}

/// Validates `spec.os` and forbids the fields of the other operating system. Upstream: `validateOS`, `validateLinux`,
/// `validateWindows`.
pub fn validate_os(spec: &Value, path: &Path, errors: &mut Errors) {
    let os = get(spec, "os");
    if !os.is_object() {
        return;
    }
    match text(os, "name") {
        "" => errors.push(FieldError::required(path.child("os.name"), "")),
        "linux" => validate_linux(spec, path, errors),
        "windows" => validate_windows(spec, path, errors),
        other => errors.push(FieldError::not_supported(path.child("os"), &other.into(), &["linux", "windows"])),
    }
}

/// Upstream: `validateLinux`.
fn validate_linux(spec: &Value, path: &Path, errors: &mut Errors) {
    let detail = "windows options cannot be set for a linux pod";
    if !get(spec, "securityContext.windowsOptions").is_null() {
        errors.push(FieldError::forbidden(path.child("securityContext.windowsOptions"), detail));
    }
    for list in CONTAINER_LISTS {
        let containers = path.child(list);
        for (i, container) in items(spec, list).iter().enumerate() {
            if !get(container, "securityContext.windowsOptions").is_null() {
                errors.push(FieldError::forbidden(containers.index(i).child("securityContext.windowsOptions"), detail));
            }
        }
    }
}

/// Upstream: `validateWindows`.
fn validate_windows(spec: &Value, path: &Path, errors: &mut Errors) {
    let detail = "cannot be set for a windows pod";
    let context = get(spec, "securityContext");
    let field_path = path.child("securityContext");
    for key in NOT_FOR_WINDOWS_PODS {
        // Host namespaces are spec fields in the API, but security context fields in upstream's internal type.
        let (object, field_path) = if key.starts_with("host") || key == "shareProcessNamespace" {
            (spec, path)
        } else {
            (context, &field_path)
        };
        let set = match get(object, key) {
            Value::Bool(false) if matches!(key, "hostPID" | "hostIPC") => false,
            Value::Array(list) => !list.is_empty(),
            other => !other.is_null(),
        };
        if set {
            errors.push(FieldError::forbidden(field_path.child(key), detail));
        }
    }
    for list in CONTAINER_LISTS {
        for (i, container) in items(spec, list).iter().enumerate() {
            let containers = path.child(list);
            let item = containers.index(i);
            let field_path = item.child("securityContext");
            for key in [
                "appArmorProfile",
                "seLinuxOptions",
                "seccompProfile",
                "capabilities",
                "readOnlyRootFilesystem",
                "privileged",
                "allowPrivilegeEscalation",
                "procMount",
                "runAsUser",
                "runAsGroup",
            ] {
                if !get(get(container, "securityContext"), key).is_null() {
                    errors.push(FieldError::forbidden(field_path.child(key), detail));
                }
            }
        }
    }
}
