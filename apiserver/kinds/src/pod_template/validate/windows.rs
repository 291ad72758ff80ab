//! Validation of the Windows options of security contexts, and of the fields that Windows pods may not set.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PodSecurityContext, PodSpec, SecurityContext, WindowsSecurityContextOptions};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::Options;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::all_containers;
use crate::validators::invalid_each_named;

/// Maximum length of the user part of `runAsUserName`.
const WINDOWS_USER_BYTES_MAX: usize = 104;

/// Length limit of the domain part of `runAsUserName`.
const WINDOWS_DOMAIN_BYTES_MAX: usize = 256;

/// Maximum size of a GMSA credential spec.
const GMSA_SPEC_KIB_MAX: usize = 64;

/// The fields forbidden in Windows pods, in kube-apiserver's order.
const NOT_FOR_WINDOWS_PODS: [Name; 15] = [
    PodSecurityContext::APP_ARMOR_PROFILE,
    PodSecurityContext::SE_LINUX_OPTIONS,
    PodSpec::HOST_USERS,
    PodSpec::HOST_PID,
    PodSpec::HOST_IPC,
    PodSecurityContext::SECCOMP_PROFILE,
    PodSecurityContext::FS_GROUP,
    PodSecurityContext::FS_GROUP_CHANGE_POLICY,
    PodSecurityContext::SYSCTLS,
    PodSpec::SHARE_PROCESS_NAMESPACE,
    PodSecurityContext::RUN_AS_USER,
    PodSecurityContext::RUN_AS_GROUP,
    PodSecurityContext::SUPPLEMENTAL_GROUPS,
    PodSecurityContext::SUPPLEMENTAL_GROUPS_POLICY,
    PodSecurityContext::SE_LINUX_CHANGE_POLICY,
];

/// Upstream: `validateWindowsSecurityContextOptions`.
pub fn validate_windows_options(options: &WindowsSecurityContextOptions, path: &Path, errors: &mut Errors) {
    if !options.is_object() {
        return;
    }

    let path = path.child(SecurityContext::WINDOWS_OPTIONS);
    if let Some(name) = options.gmsa_credential_spec_name() {
        invalid_each_named(
            path.child(WindowsSecurityContextOptions::GMSA_CREDENTIAL_SPEC_NAME),
            name,
            names::validate_dns1123_subdomain(name),
            errors,
        );
    }

    let field_path = path.child(WindowsSecurityContextOptions::GMSA_CREDENTIAL_SPEC);
    match options.gmsa_credential_spec() {
        Some("") => {
            errors.push(FieldError::invalid(field_path, &"".into(), "gmsaCredentialSpec cannot be an empty string"));
        }
        Some(spec) if spec.len() > GMSA_SPEC_KIB_MAX * 1024 => {
            let detail = format!("gmsaCredentialSpec size must be under {GMSA_SPEC_KIB_MAX} KiB");
            errors.push(FieldError::invalid_named(field_path, &spec.into(), &detail));
        }
        _ => {}
    }

    if let Some(user) = options.run_as_user_name() {
        validate_windows_user(user, path.child(WindowsSecurityContextOptions::RUN_AS_USER_NAME), errors);
    }
}

/// Validates `DOMAIN\user` or a bare user name.
fn validate_windows_user(name: &str, path: Path, errors: &mut Errors) {
    let mut add_error = |detail: &str| errors.push(FieldError::invalid_named(path, &name.into(), detail));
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

/// HostProcess containers require `hostNetwork` and cannot be mixed with others. Upstream:
/// `validateWindowsHostProcessPod`.
pub fn validate_windows_host_process(spec: &PodSpec, options: &Options, path: &Path, errors: &mut Errors) {
    let pod_value = spec.security_context().windows_options().host_process();
    let mut all = 0;
    let mut host = 0;

    for (list, i, container) in all_containers(spec) {
        all += 1;
        let container_value = container.security_context().windows_options().host_process();
        if let (Some(pod), Some(container_value)) = (pod_value, container_value)
            && pod != container_value
        {
            let detail = format!("pod hostProcess value must be identical if both are specified, was {pod}");
            let field = format!("{path}.{list}[{i}].securityContext.windowsOptions.hostProcess");
            errors.push(FieldError::invalid(field, &container_value.into(), &detail));
        }
        host += usize::from(container_value.or(pod_value) == Some(true));
    }

    if host == 0 {
        return;
    }

    if host != all {
        let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.push(FieldError::invalid(path, &"".into(), detail));
    }

    if !spec.host_network() {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.push(FieldError::invalid(path.child(PodSpec::HOST_NETWORK), &false.into(), detail));
    }
    if options.forbids_privileged {
        errors.push(FieldError::forbidden(path, "hostProcess containers are disallowed by cluster policy"));
    }
}

/// Upstream: `validateWindows`.
pub fn validate_windows(spec: &PodSpec, features: Features, path: &Path, errors: &mut Errors) {
    let detail = "cannot be set for a windows pod";
    let context = spec.security_context();
    let field_path = path.child(PodSpec::SECURITY_CONTEXT);

    // Before 1.37, upstream's internal type has the host namespaces among the fields of the security context.
    let is_in_spec = |key: &Name| {
        matches!(*key, PodSpec::HOST_USERS | PodSpec::HOST_PID | PodSpec::HOST_IPC | PodSpec::SHARE_PROCESS_NAMESPACE)
    };
    let mut keys = NOT_FOR_WINDOWS_PODS;
    if features.has(Change::HOST_NAMESPACES_IN_SPEC) {
        keys.sort_by_key(is_in_spec);
    }

    for key in keys {
        let (value, field_path) = if is_in_spec(&key) {
            (&spec[key], path)
        } else {
            (context.as_sent(key), &field_path)
        };

        let set = match value {
            Value::Bool(false) if matches!(key, PodSpec::HOST_PID | PodSpec::HOST_IPC) => false,
            Value::Array(list) if key == PodSecurityContext::SYSCTLS => !list.is_empty(),
            other => !other.is_null(),
        };
        if set {
            errors.push(FieldError::forbidden(field_path.child(key), detail));
        }
    }

    for (list, i, container) in all_containers(spec) {
        for key in [
            SecurityContext::APP_ARMOR_PROFILE,
            SecurityContext::SE_LINUX_OPTIONS,
            SecurityContext::SECCOMP_PROFILE,
            SecurityContext::CAPABILITIES,
            SecurityContext::READ_ONLY_ROOT_FILESYSTEM,
            SecurityContext::PRIVILEGED,
            SecurityContext::ALLOW_PRIVILEGE_ESCALATION,
            SecurityContext::PROC_MOUNT,
            SecurityContext::RUN_AS_USER,
            SecurityContext::RUN_AS_GROUP,
        ] {
            if !container.security_context()[key].is_null() {
                errors.push(FieldError::forbidden(format!("{path}.{list}[{i}].securityContext.{key}"), detail));
            }
        }
    }
}
