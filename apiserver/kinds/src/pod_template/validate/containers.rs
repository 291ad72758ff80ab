//! Validation of containers: names, images, ports, mounts and lifecycle handlers.

use std::cell::LazyCell;
use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::{PodSpecContext, env, probes, resource_lists, security};
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{invalid_each, one_of, optional_one_of, required, required_one_of};
use crate::value::{flag, get, int, is_set, items, text, text_set};

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];
const RESTART_RULES_MAX: usize = 20;
/// Maximum number of exit codes in a restart rule.
const EXIT_CODES_MAX: usize = 255;
const RULES_WITHOUT_POLICY: &str = "must specify restartPolicy when restart rules are used";

/// The fields forbidden in ephemeral containers, in Go struct order.
const FORBIDDEN_IN_EPHEMERAL: [&str; 9] = [
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
];

/// Validates all three container lists. Names must be unique across them. Upstream: `validateContainers`.
pub fn validate(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    let mut names: HashSet<&str> = HashSet::new();
    let field = path.child("containers");
    let list = items(pod.spec, "containers");
    if list.is_empty() {
        errors.push(FieldError::required(field, ""));
        return validate_init_and_ephemeral(pod, &mut names, path, errors);
    }
    for (i, item) in list.iter().enumerate() {
        let field = field.index(i);
        validate_container(pod, item, &field, errors);
        validate_unique_name(item, &mut names, &field, errors);
        validate_lifecycle(pod, item, &field, errors);
        probes::validate(item, &field, errors);
        validate_restart_policy(item, &field, errors);
    }
    check_host_port_conflicts(list, &field, errors);
    validate_init_and_ephemeral(pod, &mut names, path, errors);
}

/// Upstream: `validateInitContainers`, `validateEphemeralContainers`.
fn validate_init_and_ephemeral<'a>(
    pod: &PodSpecContext<'a>,
    names: &mut HashSet<&'a str>,
    path: &Path,
    errors: &mut Errors,
) {
    let list = path.child("initContainers");
    for (i, item) in items(pod.spec, "initContainers").iter().enumerate() {
        let field = list.index(i);
        validate_container(pod, item, &field, errors);
        if get(item, "restartPolicy").is_null() && is_set(item, "restartPolicyRules") {
            errors.push(FieldError::required(field.child("restartPolicy"), RULES_WITHOUT_POLICY));
        } else {
            validate_restart_policy(item, &field, errors);
        }
        // An unnamed init container is a duplicate only if a regular container is also unnamed.
        if !text(item, "name").is_empty() || names.contains("") {
            validate_unique_name(item, names, &field, errors);
        }
        // Init containers run sequentially, so each is checked alone and reported at index 0.
        check_host_port_conflicts(std::slice::from_ref(item), &list, errors);
        if text(item, "restartPolicy") == "Always" {
            validate_lifecycle(pod, item, &field, errors);
            probes::validate(item, &field, errors);
        } else {
            for key in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
                if !get(item, key).is_null() {
                    let detail = "may not be set for init containers without restartPolicy=Always";
                    errors.push(FieldError::forbidden(field.child(key), detail));
                }
            }
            let policies = field.child("resizePolicy");
            for (j, policy) in items(item, "resizePolicy").iter().enumerate() {
                if text(policy, "restartPolicy") == "RestartContainer" {
                    let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
                    let field_path = policies.index(j);
                    errors.push(FieldError::invalid(
                        field_path.child("restartPolicy"),
                        &"RestartContainer".into(),
                        detail,
                    ));
                }
            }
        }
    }
    names.extend(items(pod.spec, "initContainers").iter().map(|item| text(item, "name")));
    let field = path.child("ephemeralContainers");
    let targets = LazyCell::new(|| {
        text_set(items(pod.spec, "containers").iter().chain(items(pod.spec, "initContainers")), "name")
    });
    for (i, item) in items(pod.spec, "ephemeralContainers").iter().enumerate() {
        validate_ephemeral_container(pod, item, names, &targets, &field.index(i), errors);
    }
}

fn validate_unique_name<'a>(item: &'a Value, names: &mut HashSet<&'a str>, field: &Path, errors: &mut Errors) {
    let name = text(item, "name");
    if !names.insert(name) {
        errors.push(FieldError::duplicate(field.child("name"), &name.into()));
    }
}

fn validate_ephemeral_container<'a>(
    pod: &PodSpecContext<'a>,
    item: &'a Value,
    names: &mut HashSet<&'a str>,
    targets: &HashSet<&str>,
    field: &Path,
    errors: &mut Errors,
) {
    validate_container(pod, item, field, errors);
    validate_image_trimmed(item, field, errors);
    validate_unique_name(item, names, field, errors);
    let target = text(item, "targetContainerName");
    if !target.is_empty() && !targets.contains(target) {
        errors.push(FieldError::not_found(field.child("targetContainerName"), &target.into()));
    }
    for key in FORBIDDEN_IN_EPHEMERAL {
        // `resources` is not a pointer upstream, so an empty value counts as unset.
        let given = if key == "resources" { is_set(item, key) } else { !get(item, key).is_null() };
        if given {
            errors.push(FieldError::forbidden(field.child(key), "cannot be set for an Ephemeral Container"));
        }
    }
    for (i, mount) in items(item, "volumeMounts").iter().enumerate() {
        for key in ["subPath", "subPathExpr"] {
            if is_set(mount, key) {
                let detail = "cannot be set for an Ephemeral Container";
                errors.push(FieldError::forbidden(field.child("volumeMounts").index(i).child(key), detail));
            }
        }
    }
}

/// Upstream: `validateContainerCommon`.
fn validate_container(pod: &PodSpecContext, item: &Value, field: &Path, errors: &mut Errors) {
    let name = text(item, "name");
    if name.is_empty() {
        errors.push(FieldError::required(field.child("name"), ""));
    } else {
        invalid_each(field.child("name"), name, names::validate_dns1123_label(name), errors);
    }
    required(item, "image", field, errors);
    let policies = ["File", "FallbackToLogsOnError"];
    required_one_of(item, "terminationMessagePolicy", &policies, field, errors);
    validate_ports(item, &field.child("ports"), errors);
    env::validate(item, field, errors);
    validate_volume_mounts(pod, item, field, errors);
    validate_volume_devices(pod, item, field, errors);
    required_one_of(item, "imagePullPolicy", &["Always", "IfNotPresent", "Never"], field, errors);
    resource_lists::validate_requirements(get(item, "resources"), &pod.claims, &field.child("resources"), errors);
    validate_resize_policy(pod, item, field, errors);
    security::validate_container_context(pod, item, field, errors);
}

/// Forbids whitespace around the images of a Pod's regular and init containers. Templates may have it.
pub fn validate_images_trimmed(spec: &Value, path: &Path, errors: &mut Errors) {
    for list in ["containers", "initContainers"] {
        let field = path.child(list);
        for (i, item) in items(spec, list).iter().enumerate() {
            validate_image_trimmed(item, &field.index(i), errors);
        }
    }
}

/// Forbids leading and trailing whitespace in the image.
pub fn validate_image_trimmed(item: &Value, field: &Path, errors: &mut Errors) {
    let image = text(item, "image");
    if image.trim() != image {
        let detail = "must not have leading or trailing whitespace";
        errors.push(FieldError::invalid(field.child("image"), &image.into(), detail));
    }
}

/// With `hostNetwork`, a regular container's host port must equal its container port. A template may omit it. Upstream:
/// `validatePodHostNetworkDeps`.
pub fn validate_host_network_ports(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    if !flag(pod.spec, "hostNetwork") {
        return;
    }
    let field = path.child("containers");
    for (i, item) in items(pod.spec, "containers").iter().enumerate() {
        let field = field.index(i);
        let field = field.child("ports");
        for (j, port) in items(item, "ports").iter().enumerate() {
            let host = int(port, "hostPort").unwrap_or(0);
            if (pod.is_pod || host != 0) && host != int(port, "containerPort").unwrap_or(0) {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.push(FieldError::invalid(field.index(j).child("hostPort"), &host.into(), detail));
            }
        }
    }
}

/// Upstream: `validateContainerPorts`.
fn validate_ports(item: &Value, field: &Path, errors: &mut Errors) {
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, port) in items(item, "ports").iter().enumerate() {
        let field = field.index(i);
        let name = text(port, "name");
        if !name.is_empty() {
            let messages = names::validate_port_name(name);
            if !messages.is_empty() {
                invalid_each(field.child("name"), name, messages, errors);
            } else if !seen.insert(name) {
                errors.push(FieldError::duplicate(field.child("name"), &name.into()));
            }
        }
        match int(port, "containerPort").unwrap_or(0) {
            0 => errors.push(FieldError::required(field.child("containerPort"), "")),
            _ => crate::validators::validate_port(get(port, "containerPort"), field.child("containerPort"), errors),
        }
        if int(port, "hostPort").unwrap_or(0) != 0 {
            crate::validators::validate_port(get(port, "hostPort"), field.child("hostPort"), errors);
        }
        required_one_of(port, "protocol", &PROTOCOLS, &field, errors);
    }
}

/// A host port may be used once per address and protocol. Upstream: `checkHostPortConflicts`.
fn check_host_port_conflicts(list: &[Value], field: &Path, errors: &mut Errors) {
    let mut seen: HashSet<(&str, &str, i64)> = HashSet::new();
    for (i, item) in list.iter().enumerate() {
        for (j, port) in items(item, "ports").iter().enumerate() {
            let number = int(port, "hostPort").unwrap_or(0);
            if number == 0 {
                continue;
            }
            let key = (text(port, "protocol"), text(port, "hostIP"), number);
            if !seen.insert(key) {
                let rendered = format!("{}/{}/{number}", key.0, key.1);
                let container = field.index(i);
                let ports = container.child("ports");
                errors.push(FieldError::duplicate(ports.index(j).child("hostPort"), &rendered.into()));
            }
        }
    }
}

/// Upstream: `ValidateVolumeMounts`.
fn validate_volume_mounts(pod: &PodSpecContext, item: &Value, field: &Path, errors: &mut Errors) {
    let list = field.child("volumeMounts");
    let mut paths: HashSet<&str> = HashSet::new();
    let [device_names, device_paths]: [HashSet<&str>; 2] =
        ["name", "devicePath"].map(|key| items(item, "volumeDevices").iter().map(|device| text(device, key)).collect());
    for (i, mount) in items(item, "volumeMounts").iter().enumerate() {
        let field = list.index(i);
        let name = text(mount, "name");
        if name.is_empty() {
            errors.push(FieldError::required(field.child("name"), ""));
        }
        if !pod.volumes.contains_key(name) {
            errors.push(FieldError::not_found(field.child("name"), &name.into()));
        }
        let path = text(mount, "mountPath");
        if path.is_empty() {
            errors.push(FieldError::required(field.child("mountPath"), ""));
        }
        if !paths.insert(path) {
            errors.push(FieldError::invalid(field.child("mountPath"), &path.into(), "must be unique"));
        }
        if device_names.contains(name) {
            let detail = "must not already exist in volumeDevices";
            errors.push(FieldError::invalid(field.child("name"), &name.into(), detail));
        }
        if device_paths.contains(path) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.push(FieldError::invalid(field.child("mountPath"), &path.into(), detail));
        }
        for key in ["subPath", "subPathExpr"] {
            let value = text(mount, key);
            if value.is_empty() {
                continue;
            }
            if key == "subPathExpr" && is_set(mount, "subPath") {
                let detail = "subPathExpr and subPath are mutually exclusive";
                errors.push(FieldError::invalid(field.child(key), &value.into(), detail));
            }
            super::volumes::validate_local_descending_path(value, list.child(key), errors);
        }
        validate_mount_options(item, mount, &list, errors);
    }
}

/// Upstream: `validateMountPropagation`, `validateMountRecursiveReadOnly`.
fn validate_mount_options(item: &Value, mount: &Value, field: &Path, errors: &mut Errors) {
    if let Some(mode) = get(mount, "mountPropagation").as_str() {
        one_of(mount, "mountPropagation", &["Bidirectional", "HostToContainer", "None"], field, errors);
        if mode == "Bidirectional" && !flag(item, "securityContext.privileged") {
            let detail = "Bidirectional mount propagation is available only to privileged containers";
            errors.push(FieldError::forbidden(field.child("mountPropagation"), detail));
        }
    }
    if let Some(mode) = get(mount, "recursiveReadOnly").as_str() {
        let field_path = field.child("recursiveReadOnly");
        match mode {
            "Disabled" => {}
            "Enabled" | "IfPossible" => {
                if !flag(mount, "readOnly") {
                    errors.push(FieldError::forbidden(field_path, "may only be specified when readOnly is true"));
                }
                if !matches!(text(mount, "mountPropagation"), "" | "None") {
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
fn validate_volume_devices(pod: &PodSpecContext, item: &Value, field: &Path, errors: &mut Errors) {
    let field = field.child("volumeDevices");
    let [mount_names, mount_paths]: [HashSet<&str>; 2] =
        ["name", "mountPath"].map(|key| items(item, "volumeMounts").iter().map(|mount| text(mount, key)).collect());
    let (mut names, mut paths): (HashSet<&str>, HashSet<&str>) = Default::default();
    for (i, device) in items(item, "volumeDevices").iter().enumerate() {
        let field = field.index(i);
        let (name, path) = (text(device, "name"), text(device, "devicePath"));
        let at_name = |detail: &str| FieldError::invalid(field.child("name"), &name.into(), detail);
        let at_path = |detail: &str| FieldError::invalid(field.child("devicePath"), &path.into(), detail);
        if name.is_empty() {
            errors.push(FieldError::required(field.child("name"), ""));
        } else if !names.insert(name) {
            errors.push(at_name("must be unique"));
        }
        match pod.volumes.get(name) {
            None => errors.push(FieldError::not_found(field.child("name"), &name.into())),
            Some(volume) if get(volume, "persistentVolumeClaim").is_null() && get(volume, "ephemeral").is_null() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.push(at_name(detail));
            }
            Some(_) => {}
        }
        if path.is_empty() {
            errors.push(FieldError::required(field.child("devicePath"), ""));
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

/// Upstream: `validateResizePolicy`.
fn validate_resize_policy(pod: &PodSpecContext, item: &Value, field: &Path, errors: &mut Errors) {
    let field = field.child("resizePolicy");
    let never = text(pod.spec, "restartPolicy") == "Never";
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, policy) in items(item, "resizePolicy").iter().enumerate() {
        let (resource, restart) = (text(policy, "resourceName"), text(policy, "restartPolicy"));
        if !seen.insert(resource) {
            errors.push(FieldError::duplicate(field.index(i), &resource.into()));
        }
        match resource {
            "cpu" | "memory" => {}
            "" => errors.push(FieldError::required(field, "")),
            other => errors.push(FieldError::not_supported(field, &other.into(), &["cpu", "memory"])),
        }
        match restart {
            "NotRequired" | "RestartContainer" => {}
            "" => errors.push(FieldError::required(field, "")),
            other => {
                errors.push(FieldError::not_supported(field, &other.into(), &["NotRequired", "RestartContainer"]));
            }
        }
        if never && restart != "NotRequired" {
            let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.push(FieldError::invalid(field, &restart.into(), detail));
        }
    }
}

/// Upstream: `validateContainerRestartPolicy`.
fn validate_restart_policy(item: &Value, field: &Path, errors: &mut Errors) {
    optional_one_of(item, "restartPolicy", &["Always", "Never", "OnFailure"], field, errors);
    let rules = items(item, "restartPolicyRules");
    if rules.is_empty() {
        return;
    }
    if get(item, "restartPolicy").is_null() {
        errors.push(FieldError::required(field.child("restartPolicy"), RULES_WITHOUT_POLICY));
    }
    let field = field.child("restartPolicyRules");
    if rules.len() > RESTART_RULES_MAX {
        errors.push(FieldError::too_many(field, rules.len(), RESTART_RULES_MAX));
    }
    for (i, rule) in rules.iter().enumerate() {
        let field = field.index(i);
        one_of(rule, "action", &["Restart", "RestartAllContainers"], &field, errors);
        if get(rule, "exitCodes").is_object() {
            let field_path = field.child("exitCodes");
            one_of(get(rule, "exitCodes"), "operator", &["In", "NotIn"], &field_path, errors);
            let codes = items(rule, "exitCodes.values").len();
            if codes > EXIT_CODES_MAX {
                errors.push(FieldError::too_many(field_path.child("values"), codes, EXIT_CODES_MAX));
            }
        } else {
            errors.push(FieldError::required(field.child("exitCodes"), "must be specified"));
        }
    }
}

/// Upstream: `validateLifecycle`.
fn validate_lifecycle(pod: &PodSpecContext, item: &Value, field: &Path, errors: &mut Errors) {
    let field = field.child("lifecycle");
    for hook in ["postStart", "preStop"] {
        let handler = get(get(item, "lifecycle"), hook);
        if !handler.is_object() {
            continue;
        }
        let field = field.child(hook);
        let chosen = probes::validate_handler(handler, &["exec", "httpGet", "tcpSocket", "sleep"], &field, errors);
        let seconds = int(handler, "sleep.seconds").unwrap_or(0);
        let grace = pod.grace_period_seconds;
        if chosen == Some("sleep") && !(0..=grace).contains(&seconds) {
            let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
            errors.push(FieldError::invalid(field.child("sleep"), &seconds.into(), &detail));
        }
    }
}
