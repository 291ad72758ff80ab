//! Validation of pod status updates: IP addresses, container state transitions and resource health.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::template;
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::validators::{invalid_each, one_of};
use crate::value::{get, index_by, int, is_set, items, text, text_set};

const PATH: Path = Path::new("status");

/// Maximum length of a resource health message.
const HEALTH_MESSAGE_BYTES_MAX: usize = 1024;

/// Conditions that Kubernetes itself sets.
const SYSTEM_CONDITIONS: [&str; 3] = ["PodScheduled", "Ready", "Initialized"];

/// Each list of container statuses and its container list in the spec.
const STATUSES: [(&str, &str); 3] = [
    ("containerStatuses", "containers"),
    ("initContainerStatuses", "initContainers"),
    ("ephemeralContainerStatuses", "ephemeralContainers"),
];

/// Upstream: `ValidatePodStatusUpdate`.
pub fn update(new: &Value, old: &Value, errors: &mut Errors) {
    template::annotations::validate_update(new, old, errors);
    template::annotations::validate(get(new, "metadata"), get(new, "spec"), &Path::new("metadata.annotations"), errors);
    let (status, before) = (get(new, "status"), get(old, "status"));
    validate_conditions(status, errors);
    if text(new, "spec.nodeName") != text(old, "spec.nodeName") {
        errors.push(FieldError::forbidden("status.nodeName", "may not be changed directly"));
    }
    let nominated = text(status, "nominatedNodeName");
    if nominated != text(before, "nominatedNodeName") && !nominated.is_empty() {
        invalid_each(PATH.child("nominatedNodeName"), nominated, names::validate_dns1123_subdomain(nominated), errors);
        if is_set(old, "spec.nodeName") {
            let detail = "may not be set on pods that are already bound to a node";
            errors.push(FieldError::forbidden(PATH.child("nominatedNodeName"), detail));
        }
    }
    validate_observed_generation(status, &PATH, errors);
    if text(status, "qosClass") != text(before, "qosClass") {
        errors.push(FieldError::invalid(
            PATH.child("qosClass"),
            &text(status, "qosClass").into(),
            "field is immutable",
        ));
    }
    for (list, containers) in STATUSES {
        validate_state_transitions(status, before, list, containers, get(old, "spec"), errors);
    }
    validate_claim_statuses(status, get(new, "spec"), errors);
    validate_extended_claim_status(get(status, "extendedResourceClaimStatus"), get(new, "spec"), errors);
    validate_pod_ips(status, errors);
    validate_host_ips(status, errors);
    for (list, _) in STATUSES {
        validate_users(status, list, text(new, "spec.os.name"), errors);
    }
    for (list, containers) in STATUSES {
        validate_allocated_resources(status, list, items(get(new, "spec"), containers), errors);
    }
}

fn validate_observed_generation(object: &Value, path: &Path, errors: &mut Errors) {
    if let Some(generation) = int(object, "observedGeneration").filter(|n| *n < 0) {
        let detail = "must be a non-negative integer";
        errors.push(FieldError::invalid(path.child("observedGeneration"), &generation.into(), detail));
    }
}

/// Upstream: `validatePodConditions`.
fn validate_conditions(status: &Value, errors: &mut Errors) {
    let list = PATH.child("conditions");
    for (i, condition) in items(status, "conditions").iter().enumerate() {
        let path = list.index(i);
        validate_observed_generation(condition, &path, errors);
        let kind = text(condition, "type");
        if !SYSTEM_CONDITIONS.contains(&kind) {
            invalid_each(path.child("Type"), kind, names::validate_qualified_name(kind), errors);
        }
    }
}

/// A terminated container must stay terminated unless it is restartable. Upstream: `ValidateContainerStateTransition`.
fn validate_state_transitions(
    status: &Value,
    before: &Value,
    list: &str,
    containers: &str,
    spec: &Value,
    errors: &mut Errors,
) {
    let ephemeral = containers == "ephemeralContainers";
    if !ephemeral && can_restart_all_containers(spec) {
        return;
    }
    let path = PATH.child(list);
    let alive = text_set(items(status, list).iter().filter(|new| get(new, "state.terminated").is_null()), "name");
    let declared = index_by(items(spec, containers), "name");
    for (i, old) in items(before, list).iter().enumerate() {
        let terminated = get(old, "state.terminated");
        let name = text(old, "name");
        if !terminated.is_object() || !alive.contains(name) {
            continue;
        }
        let exit_code = int(terminated, "exitCode").unwrap_or(0);
        let container = declared.get(name);
        if ephemeral || !container.is_some_and(|container| should_restart(container, spec, exit_code)) {
            let detail = "may not be transitioned to non-terminated state";
            errors.push(FieldError::forbidden(path.index(i).child("state"), detail));
        }
    }
}

/// Returns whether any container has a `RestartAllContainers` rule.
fn can_restart_all_containers(spec: &Value) -> bool {
    ["containers", "initContainers"]
        .iter()
        .flat_map(|list| items(spec, list))
        .flat_map(|container| items(container, "restartPolicyRules"))
        .any(|rule| text(rule, "action") == "RestartAllContainers")
}

/// Returns whether a container restarts after `exit_code`, according to its rules, then its policy, then the pod's
/// policy.
fn should_restart(container: &Value, spec: &Value, exit_code: i64) -> bool {
    let container_policy = text(container, "restartPolicy");
    let applies = |rule: &Value| {
        let codes = get(rule, "exitCodes");
        let listed = items(codes, "values").iter().any(|code| code.as_i64() == Some(exit_code));
        match text(codes, "operator") {
            "In" => listed,
            "NotIn" => !listed,
            _ => false,
        }
    };
    if !container_policy.is_empty() && items(container, "restartPolicyRules").iter().any(applies) {
        return true;
    }
    match if container_policy.is_empty() { text(spec, "restartPolicy") } else { container_policy } {
        "Always" => true,
        "OnFailure" => exit_code != 0,
        _ => false,
    }
}

/// Upstream: `validatePodExtendedResourceClaimStatus`.
fn validate_extended_claim_status(claim: &Value, spec: &Value, errors: &mut Errors) {
    if !claim.is_object() {
        return;
    }
    let path = PATH.child("extendedResourceClaimStatus");
    let list = path.child("requestMappings");
    let mappings = items(claim, "requestMappings");
    if mappings.is_empty() {
        errors.push(FieldError::required(list, "at least one request mapping is required"));
    }
    const KEYS: [&str; 3] = ["containerName", "resourceName", "requestName"];
    let mut seen: HashSet<[&str; 3]> = HashSet::new();
    let containers = index_by(items(spec, "containers").iter().chain(items(spec, "initContainers")), "name");
    for (i, mapping) in mappings.iter().enumerate() {
        let field_path = list.index(i);
        let (name, resource) = (text(mapping, "containerName"), text(mapping, "resourceName"));
        match containers.get(name) {
            None => {
                let detail = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.push(FieldError::invalid(field_path.child("containerName"), &name.into(), detail));
            }
            Some(container) if get(container, "resources.requests").get(resource).is_none() => {
                let detail = "must match the extended resource name of an entry in spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.push(FieldError::invalid(field_path.child("resourceName"), &resource.into(), detail));
            }
            Some(_) => {}
        }
        let request = text(mapping, "requestName");
        invalid_each(path.child("requestName"), request, names::validate_dns1123_label(request), errors);
        if !seen.insert(KEYS.map(|key| text(mapping, key))) {
            for key in KEYS {
                errors.push(FieldError::duplicate(field_path.child(key), &text(mapping, key).into()));
            }
        }
    }
    let name = text(claim, "resourceClaimName");
    if name.is_empty() {
        errors.push(FieldError::required(path.child("resourceClaimName"), ""));
    } else {
        invalid_each(path.child("resourceClaimName"), name, names::validate_dns1123_subdomain(name), errors);
    }
}

/// Upstream: `validatePodResourceClaimStatuses`.
fn validate_claim_statuses(status: &Value, spec: &Value, errors: &mut Errors) {
    let path = PATH.child("resourceClaimStatuses");
    let mut seen: HashSet<&str> = HashSet::new();
    let declared = text_set(items(spec, "resourceClaims"), "name");
    for (i, claim) in items(status, "resourceClaimStatuses").iter().enumerate() {
        let entry = path.index(i);
        let field_path = entry.child("name");
        let name = text(claim, "name");
        if !declared.contains(name) {
            let detail = "must match the name of an entry in `spec.resourceClaims`";
            errors.push(FieldError::invalid(field_path, &name.into(), detail));
        }
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(field_path, &name.into()));
        }
        if let Some(claim_name) = get(claim, "resourceClaimName").as_str() {
            invalid_each(
                entry.child("resourceClaimName"),
                claim_name,
                names::validate_dns1123_subdomain(claim_name),
                errors,
            );
        }
    }
}

/// Requires valid addresses, at most one per IP family. Upstream: `validatePodIPs`.
fn validate_pod_ips(status: &Value, errors: &mut Errors) {
    let path = PATH.child("podIPs");
    let list = items(status, "podIPs");
    for (i, ip) in list.iter().enumerate() {
        invalid_each(path.index(i), text(ip, "ip"), names::validate_ip_strict(text(ip, "ip")), errors);
    }
    if list.len() > 1 {
        validate_dual_stack(list, &path, errors);
    }
}

/// Upstream: `validateHostIPs`.
fn validate_host_ips(status: &Value, errors: &mut Errors) {
    let path = PATH.child("hostIPs");
    let list = items(status, "hostIPs");
    if let Some(first) = list.first().map(|first| text(first, "ip"))
        && first != text(status, "hostIP")
    {
        errors.push(FieldError::invalid(path.index(0).child("ip"), &first.into(), "must be equal to `hostIP`"));
    }
    for (i, ip) in list.iter().enumerate() {
        invalid_each(path.index(i), text(ip, "ip"), names::validate_ip_strict(text(ip, "ip")), errors);
    }
    if list.len() > 1 {
        validate_dual_stack(list, &path, errors);
    }
}

fn validate_dual_stack(list: &[Value], path: &Path, errors: &mut Errors) {
    let mut families: Vec<bool> = Vec::new();
    for (i, ip) in list.iter().enumerate() {
        match names::ip::parse_ip_sloppy(text(ip, "ip")) {
            Some(address) => families.push(matches!(address.to_canonical(), IpAddr::V6(_))),
            None => {
                let detail = format!("failed to check for dual stack with error:invalid IP[{i}]: {}", text(ip, "ip"));
                errors.push(FieldError::internal(path, &detail));
                break;
            }
        }
    }
    if families != [true, false] && families != [false, true] {
        let rendered = internal::render_list("PodIP", &Value::from(list.to_vec()));
        let detail = "may specify no more than one IP for each IP family";
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }
}

/// Upstream: `validateContainerStatusUsers`.
fn validate_users(status: &Value, list: &str, os: &str, errors: &mut Errors) {
    let path = PATH.child(list);
    for (i, container) in items(status, list).iter().enumerate() {
        let linux = get(container, "user.linux");
        let field_path = path.index(i);
        let field_path = field_path.child("user.linux");
        if !linux.is_object() {
            continue;
        }
        if os == "windows" {
            errors.push(FieldError::forbidden(field_path, "cannot be set for a windows pod"));
            continue;
        }
        for key in ["uid", "gid"] {
            let id = int(linux, key).unwrap_or(0);
            for msg in names::validate_unix_id(id) {
                errors.push(FieldError::invalid(field_path.child(key), &id.into(), &msg));
            }
        }
        for (j, group) in items(linux, "supplementalGroups").iter().enumerate() {
            for msg in names::validate_unix_id(group.as_i64().unwrap_or(0)) {
                errors.push(FieldError::invalid(field_path.child("supplementalGroups").index(j), group, &msg));
            }
        }
    }
}

/// Resource health may be reported only for requested resources. Upstream:
/// `validateContainerStatusAllocatedResourcesStatus`.
fn validate_allocated_resources(status: &Value, list: &str, containers: &[Value], errors: &mut Errors) {
    let path = PATH.child(list);
    let containers = index_by(containers, "name");
    let mut claims: HashMap<&str, HashSet<String>> = HashMap::new();
    for (i, container_status) in items(status, list).iter().enumerate() {
        let reports = items(container_status, "allocatedResourcesStatus");
        let field_path = path.index(i);
        let field_path = field_path.child("allocatedResourcesStatus");
        if list == "ephemeralContainerStatuses" {
            if !reports.is_empty() {
                errors.push(FieldError::forbidden(field_path, "must not be specified in container status"));
            }
            continue;
        }
        let container = containers.get(text(container_status, "name")).copied();
        for (j, report) in reports.iter().enumerate() {
            let field_path = field_path.index(j);
            let name = text(report, "name");
            if let Some(container) = container {
                let claims = claims.entry(text(container, "name")).or_insert_with(|| claim_names(container));
                validate_requested(name, container, claims, &field_path.child("name"), errors);
            }
            let mut seen: HashSet<&Value> = HashSet::new();
            for (k, resource) in items(report, "resources").iter().enumerate() {
                let resources_path = field_path.child("resources");
                let field_path = resources_path.index(k);
                one_of(resource, "health", &["Healthy", "Unhealthy", "Unknown"], &field_path, errors);
                match get(resource, "message").as_str() {
                    Some("") => {
                        errors.push(FieldError::required(field_path.child("message"), "must be non-empty if specified"))
                    }
                    Some(message) if message.len() > HEALTH_MESSAGE_BYTES_MAX => {
                        errors.push(FieldError::too_long(field_path.child("message"), HEALTH_MESSAGE_BYTES_MAX));
                    }
                    _ => {}
                }
                let id = get(resource, "resourceID");
                if !seen.insert(id) {
                    errors.push(FieldError::duplicate(field_path.child("resourceID"), id));
                }
            }
        }
    }
}

fn validate_requested(name: &str, container: &Value, claims: &HashSet<String>, path: &Path, errors: &mut Errors) {
    let (is_requested, detail) = match name.strip_prefix("claim:") {
        Some(claim) => (
            claims.contains(claim),
            "must match one of the container's resource claims in a format 'claim:<claimName>/<request>' or 'claim:<claimName>' if request is empty",
        ),
        None => (
            get(container, "resources.requests").get(name).is_some(),
            "must match one of the container's resource requests",
        ),
    };
    if !is_requested {
        errors.push(FieldError::invalid(path, &name.into(), detail));
    }
}

/// Returns a container's resource claims as the status names them: `claim` or `claim/request`.
fn claim_names(container: &Value) -> HashSet<String> {
    let name = |claim: &Value| match text(claim, "request") {
        "" => text(claim, "name").to_owned(),
        request => format!("{}/{request}", text(claim, "name")),
    };
    items(container, "resources.claims").iter().map(name).collect()
}
