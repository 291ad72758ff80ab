//! Validation of pod status updates: IP addresses, container state transitions and resource health.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{
    Container, ContainerExtendedResourceRequest, ContainerRestartRule, ContainerStatus, HostIP, LinuxContainerUser,
    Pod, PodExtendedResourceClaimStatus, PodIP, PodResourceClaim, PodResourceClaimStatus, PodSpec, PodStatus,
    ResourceClaim, ResourceHealth, ResourceStatus,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::{Options, node_allocatable, template};
use crate::builtin::core_v1::volume_health;
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::pod_template::containers_by_name;
use crate::pod_template::resources::quantity;
use crate::validators::{invalid_each, invalid_each_named, one_of, validate_legacy_ip};

/// Maximum length of a resource health message.
const HEALTH_MESSAGE_BYTES_MAX: usize = 1024;

const IMAGE_REF_BYTES_MAX: usize = 256;

/// Conditions that Kubernetes itself sets.
const SYSTEM_CONDITIONS: [&str; 3] = ["PodScheduled", "Ready", "Initialized"];

/// Each list of container statuses and its container list in the spec.
const STATUSES: [(Name, Name); 3] = [
    (PodStatus::CONTAINER_STATUSES, PodSpec::CONTAINERS),
    (PodStatus::INIT_CONTAINER_STATUSES, PodSpec::INIT_CONTAINERS),
    (PodStatus::EPHEMERAL_CONTAINER_STATUSES, PodSpec::EPHEMERAL_CONTAINERS),
];

fn container_statuses(status: &PodStatus, list: Name) -> Items<'_, &ContainerStatus> {
    Items::of(&status[list])
}

/// Each rule reads the spec only if the status has something to check against it, so that the spec of a typical update
/// stays unparsed. Upstream: `ValidatePodStatusUpdate`.
pub fn update(new: &Pod, old: &Pod, options: &Options, errors: &mut Errors) {
    template::annotations::validate_update(new, options, errors);
    let status = new.status();
    let before = old.status();
    validate_conditions(status, errors);
    if !new.spec().is_shared_with(old.spec()) && new.spec().node_name() != old.spec().node_name() {
        errors.push(FieldError::forbidden("status.nodeName", "may not be changed directly"));
    }

    let nominated = status.nominated_node_name();
    if nominated != before.nominated_node_name() && !nominated.is_empty() {
        invalid_each(
            Path::STATUS.child(PodStatus::NOMINATED_NODE_NAME),
            nominated,
            names::validate_dns1123_subdomain(nominated),
            errors,
        );
        if options.features.enabled(Gate::ClearingNominatedNodeNameAfterBinding) && !old.spec().node_name().is_empty() {
            let detail = "may not be set on pods that are already bound to a node";
            errors.push(FieldError::forbidden(Path::STATUS.child(PodStatus::NOMINATED_NODE_NAME), detail));
        }
    }

    validate_observed_generation(status.observed_generation(), &Path::STATUS, errors);
    if status.qos_class() != before.qos_class() {
        errors.push(FieldError::invalid_named(
            Path::STATUS.child(PodStatus::QOS_CLASS),
            &status.qos_class().into(),
            "field is immutable",
        ));
    }

    for (list, containers) in STATUSES {
        validate_state_transitions(status, before, list, containers, options, errors);
    }

    validate_claim_statuses(status, new.spec(), errors);
    validate_extended_claim_status(status.extended_resource_claim_status(), new.spec(), options.features, errors);
    node_allocatable::validate_status(new, options.features, errors);
    super::extra_resources::validate(new, errors);
    volume_health::validate_pod(new, errors);
    validate_ips(status, before, PodStatus::POD_IPS, options.features, errors);
    validate_first_host_ip(status, errors);
    validate_ips(status, before, PodStatus::HOST_IPS, options.features, errors);
    for (list, _) in STATUSES {
        validate_users(status, list, new.spec(), options.features, errors);
    }

    for (list, containers) in STATUSES {
        validate_allocated_resources(new, list, containers, options.features, errors);
    }

    if options.features.enabled(Gate::ImageVolumeWithDigest) {
        STATUSES
            .into_iter()
            .for_each(|(list, _)| validate_image_volumes(status, list, errors));
    }
}

/// Upstream: `validateImageVolumeStatus`.
fn validate_image_volumes(status: &PodStatus, list: Name, errors: &mut Errors) {
    for (i, container) in container_statuses(status, list).iter().enumerate() {
        for (j, mount) in container.volume_mounts().iter().enumerate() {
            let Some(image) = mount.volume_status().image().present() else {
                continue;
            };

            // Upstream's path has the name of the type instead of `image`.
            let path = || format!("status.{list}[{i}].volumeMounts[{j}].volumeStatus.imageVolumeStatus.imageRef");
            if image.image_ref().is_empty() {
                errors.push(FieldError::required(path(), "imageRef must not be empty"));
            } else if image.image_ref().len() > IMAGE_REF_BYTES_MAX {
                errors.push(FieldError::too_long(path(), IMAGE_REF_BYTES_MAX));
            }
        }
    }
}

fn validate_observed_generation(generation: i64, path: &Path, errors: &mut Errors) {
    if generation < 0 {
        let detail = "must be a non-negative integer";
        errors.push(FieldError::invalid(path.child(PodStatus::OBSERVED_GENERATION), &generation.into(), detail));
    }
}

/// Upstream: `validatePodConditions`.
fn validate_conditions(status: &PodStatus, errors: &mut Errors) {
    let list = Path::STATUS.child(PodStatus::CONDITIONS);
    for (i, condition) in status.conditions().iter().enumerate() {
        let path = list.index(i);
        validate_observed_generation(condition.observed_generation(), &path, errors);
        let kind = condition.r#type();
        if !SYSTEM_CONDITIONS.contains(&kind) {
            invalid_each(path.child("Type"), kind, names::validate_qualified_name(kind), errors);
        }
    }
}

/// A terminated container must stay terminated unless it is restartable. Upstream: `ValidateContainerStateTransition`.
fn validate_state_transitions(
    status: &PodStatus,
    before: &PodStatus,
    list: Name,
    containers: Name,
    options: &Options,
    errors: &mut Errors,
) {
    let spec = options.old.spec();
    let path = Path::STATUS.child(list);
    let alive = LazyCell::new(|| count_not_terminated(container_statuses(status, list)));
    let declared = LazyCell::new(|| containers_by_name(spec, &[containers]));
    let restarts_all = LazyCell::new(|| can_restart_all_containers(spec));
    let follows_rules = LazyCell::new(|| {
        options.allows_restart_rules()
            && (containers == PodSpec::CONTAINERS || options.features.has(Change::INIT_CONTAINER_RESTART_RULES))
    });

    for (i, old) in container_statuses(before, list).iter().enumerate() {
        let Some(terminated) = old.state().terminated().present() else {
            continue;
        };
        let Some(&count) = alive.get(old.name()) else { continue };

        let container = declared.get(old.name());
        let code = terminated.exit_code();
        let (may_restart, count) = if containers == PodSpec::EPHEMERAL_CONTAINERS {
            (false, count)
        } else if *follows_rules {
            (*restarts_all || container.is_some_and(|container| should_restart(container, spec, code)), 1)
        } else {
            let is_sidecar = container.is_some_and(|container| container.restart_policy() == Some("Always"));
            (is_sidecar || policy_restarts(spec.restart_policy(), code), count)
        };

        if !may_restart {
            let detail = "may not be transitioned to non-terminated state";
            errors
                .extend((0..count).map(|_| FieldError::forbidden(path.index(i).child(ContainerStatus::STATE), detail)));
        }
    }
}

/// Counts by name, because nothing keeps a status from listing a container twice.
fn count_not_terminated<'a>(statuses: Items<'a, &'a ContainerStatus>) -> HashMap<&'a str, usize> {
    let mut counts = HashMap::new();
    for status in statuses.iter().filter(|status| status.state().terminated().is_null()) {
        *counts.entry(status.name()).or_default() += 1;
    }
    counts
}

/// Returns whether any container has a `RestartAllContainers` rule.
fn can_restart_all_containers(spec: &PodSpec) -> bool {
    spec.containers()
        .iter()
        .chain(spec.init_containers())
        .flat_map(Container::restart_policy_rules)
        .any(|rule| rule.action() == "RestartAllContainers")
}

/// Returns whether a container restarts after `exit_code`, according to its rules, then its policy, then the pod's
/// policy.
fn should_restart(container: &Container, spec: &PodSpec, exit_code: i64) -> bool {
    let container_policy = container.restart_policy().unwrap_or_default();
    let applies = |rule: &ContainerRestartRule| {
        let codes = rule.exit_codes();
        let listed = codes.values().iter().any(|code| code == exit_code);
        match codes.operator() {
            "In" => listed,
            "NotIn" => !listed,
            _ => false,
        }
    };
    if !container_policy.is_empty() && container.restart_policy_rules().iter().any(applies) {
        return true;
    }
    policy_restarts(container.restart_policy().unwrap_or(spec.restart_policy()), exit_code)
}

fn policy_restarts(policy: &str, exit_code: i64) -> bool {
    policy == "Always" || (policy == "OnFailure" && exit_code != 0)
}

/// Upstream: `validatePodExtendedResourceClaimStatus`.
fn validate_extended_claim_status(
    claim: &PodExtendedResourceClaimStatus,
    spec: &PodSpec,
    features: Features,
    errors: &mut Errors,
) {
    if !claim.is_object() {
        return;
    }

    let path = Path::STATUS.child(PodStatus::EXTENDED_RESOURCE_CLAIM_STATUS);
    let list = path.child(PodExtendedResourceClaimStatus::REQUEST_MAPPINGS);
    let mappings = claim.request_mappings();
    if mappings.is_empty() {
        errors.push(FieldError::required(list, "at least one request mapping is required"));
    }

    let mut seen = HashSet::new();
    let containers = containers_by_name(spec, &[PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS]);
    for (i, mapping) in mappings.iter().enumerate() {
        let field_path = list.index(i);
        let name = mapping.container_name();
        let resource = mapping.resource_name();

        match containers.get(name) {
            None => {
                let detail = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.push(FieldError::invalid(
                    field_path.child(ContainerExtendedResourceRequest::CONTAINER_NAME),
                    &name.into(),
                    detail,
                ));
            }
            Some(container) if !container.resources().requests().contains_key(resource) => {
                let detail = "must match the extended resource name of an entry in spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.push(FieldError::invalid(
                    field_path.child(ContainerExtendedResourceRequest::RESOURCE_NAME),
                    &resource.into(),
                    detail,
                ));
            }
            Some(_) => {}
        }

        let request = mapping.request_name();
        invalid_each(
            path.child(ContainerExtendedResourceRequest::REQUEST_NAME),
            request,
            names::validate_dns1123_label(request),
            errors,
        );

        let request_key = features
            .has(Change::SEVERAL_EXTENDED_RESOURCE_REQUESTS)
            .then_some(("requestName", request));
        if !seen.insert((name, resource, request_key)) {
            for (key, value) in [("containerName", name), ("resourceName", resource)]
                .into_iter()
                .chain(request_key)
            {
                errors.push(FieldError::duplicate(field_path.child(key), &value.into()));
            }
        }
    }

    let name = claim.resource_claim_name();
    if name.is_empty() {
        errors.push(FieldError::required(path.child(PodExtendedResourceClaimStatus::RESOURCE_CLAIM_NAME), ""));
    } else {
        invalid_each(
            path.child(PodExtendedResourceClaimStatus::RESOURCE_CLAIM_NAME),
            name,
            names::validate_dns1123_subdomain(name),
            errors,
        );
    }
}

/// Upstream: `validatePodResourceClaimStatuses`.
fn validate_claim_statuses(status: &PodStatus, spec: &PodSpec, errors: &mut Errors) {
    let path = Path::STATUS.child(PodStatus::RESOURCE_CLAIM_STATUSES);
    let mut seen: HashSet<&str> = HashSet::new();
    let declared = LazyCell::new(|| {
        spec.resource_claims()
            .iter()
            .map(PodResourceClaim::name)
            .collect::<HashSet<_>>()
    });

    for (i, claim) in status.resource_claim_statuses().iter().enumerate() {
        let entry = path.index(i);
        let field_path = entry.child(PodResourceClaimStatus::NAME);
        let name = claim.name();
        if !declared.contains(name) {
            let detail = "must match the name of an entry in `spec.resourceClaims`";
            errors.push(FieldError::invalid(field_path, &name.into(), detail));
        }
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(field_path, &name.into()));
        }

        if let Some(claim_name) = claim.resource_claim_name() {
            invalid_each_named(
                entry.child(PodResourceClaimStatus::RESOURCE_CLAIM_NAME),
                claim_name,
                names::validate_dns1123_subdomain(claim_name),
                errors,
            );
        }
    }
}

/// Requires valid addresses in `podIPs` or `hostIPs`, at most one per IP family. An old address is not revalidated,
/// because it may predate strict validation. Upstream: `validatePodIPs`, `validateHostIPs`.
fn validate_ips(status: &PodStatus, before: &PodStatus, key: Name, features: Features, errors: &mut Errors) {
    let list = Items::<&PodIP>::of(&status[key]);
    let path = Path::STATUS.child(key);
    let is_new = |ip: &PodIP| Items::<&PodIP>::of(&before[key]).iter().all(|old| old.ip() != ip.ip());
    for (i, ip) in list.iter().enumerate().filter(|(_, ip)| is_new(ip)) {
        validate_legacy_ip(path.index(i), ip.ip(), features, errors);
    }
    if list.len() > 1 {
        validate_dual_stack(list, &path, errors);
    }
}

fn validate_first_host_ip(status: &PodStatus, errors: &mut Errors) {
    if let Some(first) = status.host_ips().first().map(HostIP::ip)
        && first != status.host_ip()
    {
        errors.push(FieldError::invalid("status.hostIPs[0].ip", &first.into(), "must be equal to `hostIP`"));
    }
}

fn validate_dual_stack(list: Items<&PodIP>, path: &Path, errors: &mut Errors) {
    let mut families: Vec<bool> = Vec::new();
    for (i, ip) in list.iter().enumerate() {
        match names::ip::parse_ip_sloppy(ip.ip()) {
            Some(address) => families.push(matches!(address.to_canonical(), IpAddr::V6(_))),
            None => {
                let detail = format!("failed to check for dual stack with error:invalid IP[{i}]: {}", ip.ip());
                errors.push(FieldError::internal(path, &detail));
                break;
            }
        }
    }

    if list.len() > 2 || (families != [true, false] && families != [false, true]) {
        let rendered = internal::render_list("PodIP", list.raw());
        let detail = "may specify no more than one IP for each IP family";
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
    }
}

/// Upstream: `validateContainerStatusUsers`.
fn validate_users(status: &PodStatus, list: Name, spec: &PodSpec, features: Features, errors: &mut Errors) {
    let path = Path::STATUS.child(list);
    let gid_max = i64::from(i32::MAX);
    let uid_max = if features.has(Change::UNSIGNED_STATUS_UID) {
        i64::from(u32::MAX)
    } else {
        gid_max
    };

    for (i, container) in container_statuses(status, list).iter().enumerate() {
        let linux = container.user().linux();
        let field_path = path.index(i);
        let field_path = field_path.child("user.linux");
        if !linux.is_object() {
            continue;
        }
        if spec.os().name() == "windows" {
            errors.push(FieldError::forbidden(field_path, "cannot be set for a windows pod"));
            continue;
        }

        for (key, id, max) in [("uid", linux.uid(), uid_max), ("gid", linux.gid(), gid_max)] {
            for msg in names::validate_in_range(id, 0, max) {
                errors.push(FieldError::invalid(field_path.child(key), &id.into(), &msg));
            }
        }

        for (j, group) in linux.supplemental_groups().iter().enumerate() {
            for msg in names::validate_unix_id(group) {
                errors.push(FieldError::invalid(
                    field_path.child(LinuxContainerUser::SUPPLEMENTAL_GROUPS).index(j),
                    &group.into(),
                    &msg,
                ));
            }
        }
    }
}

/// Resource health may be reported only for requested resources. Upstream:
/// `validateContainerStatusAllocatedResourcesStatus`.
fn validate_allocated_resources(pod: &Pod, list: Name, containers: Name, features: Features, errors: &mut Errors) {
    let status = pod.status();
    let path = Path::STATUS.child(list);
    let containers = LazyCell::new(|| containers_by_name(pod.spec(), &[containers]));
    let extended = LazyCell::new(|| extended_claim_names(status.extended_resource_claim_status()));
    let mut claims: HashMap<&str, HashSet<String>> = HashMap::new();

    for (i, container_status) in container_statuses(status, list).iter().enumerate() {
        let reports = container_status.allocated_resources_status();
        let field_path = path.index(i);
        let field_path = field_path.child(ContainerStatus::ALLOCATED_RESOURCES_STATUS);
        if list == PodStatus::EPHEMERAL_CONTAINER_STATUSES {
            if !reports.is_empty() {
                errors.push(FieldError::forbidden(field_path, "must not be specified in container status"));
            }
            continue;
        }

        for (j, report) in reports.iter().enumerate() {
            let field_path = field_path.index(j);
            let name = report.name();
            if let Some(container) = containers.get(container_status.name()) {
                let claims = claims.entry(container.name()).or_insert_with(|| {
                    let mut names = claim_names(container);
                    if features.has(Change::EXTENDED_RESOURCE_HEALTH) {
                        let own = extended.get(container.name()).into_iter().flatten();
                        let requested = own.filter(|claim| is_requested(container, claim.resource));
                        names.extend(requested.map(|claim| claim.name.clone()));
                    }
                    names
                });
                validate_requested(name, container, claims, features, &field_path.child(ResourceStatus::NAME), errors);
            }

            let mut seen: HashSet<&str> = HashSet::new();
            for (k, resource) in report.resources().iter().enumerate() {
                let resources_path = field_path.child(ResourceStatus::RESOURCES);
                let field_path = resources_path.index(k);
                one_of(resource, ResourceHealth::HEALTH, &["Healthy", "Unhealthy", "Unknown"], &field_path, errors);

                match resource.message() {
                    Some("") => errors.push(FieldError::required(
                        field_path.child(ResourceHealth::MESSAGE),
                        "must be non-empty if specified",
                    )),
                    Some(message) if message.len() > HEALTH_MESSAGE_BYTES_MAX => {
                        errors.push(FieldError::too_long(
                            field_path.child(ResourceHealth::MESSAGE),
                            HEALTH_MESSAGE_BYTES_MAX,
                        ));
                    }
                    _ => {}
                }

                let id = resource.resource_id();
                if !seen.insert(id) {
                    errors.push(FieldError::duplicate(field_path.child(ResourceHealth::RESOURCE_ID), &id.into()));
                }
            }
        }
    }
}

fn validate_requested(
    name: &str,
    container: &Container,
    claims: &HashSet<String>,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    let (is_requested, detail) = match name.strip_prefix("claim:") {
        Some(claim) if features.has(Change::EXTENDED_RESOURCE_HEALTH) => (
            claims.contains(claim),
            "must match one of the container's resource claims as 'claim:<claimName>/<requestName>' when container.resources.claims[*].request is set or 'claim:<claimName>' when it is empty",
        ),
        Some(claim) => (
            claims.contains(claim),
            "must match one of the container's resource claims in a format 'claim:<claimName>/<request>' or 'claim:<claimName>' if request is empty",
        ),
        None => {
            (container.resources().requests().contains_key(name), "must match one of the container's resource requests")
        }
    };
    if !is_requested {
        errors.push(FieldError::invalid_named(path, &name.into(), detail));
    }
}

/// Returns a container's resource claims as the status names them: `claim` or `claim/request`.
fn claim_names(container: &Container) -> HashSet<String> {
    let name = |claim: &ResourceClaim| match claim.request() {
        "" => claim.name().to_owned(),
        request => format!("{}/{request}", claim.name()),
    };
    container.resources().claims().iter().map(name).collect()
}

/// The request that the scheduler has made for one of a container's extended resources.
struct ExtendedClaim<'a> {
    /// As the status names it: `claim/request`.
    name: String,
    resource: &'a str,
}

/// Returns those requests by container. Upstream: `matchesExtendedResourceClaimStatus`.
fn extended_claim_names(status: &PodExtendedResourceClaimStatus) -> HashMap<&str, Vec<ExtendedClaim<'_>>> {
    let mut claims: HashMap<_, Vec<_>> = HashMap::new();
    for mapping in status.request_mappings() {
        let name = format!("{}/{}", status.resource_claim_name(), mapping.request_name());
        let claim = ExtendedClaim { name, resource: mapping.resource_name() };
        claims.entry(mapping.container_name()).or_default().push(claim);
    }
    claims
}

fn is_requested(container: &Container, resource: &str) -> bool {
    quantity(&container.resources().requests().raw()[resource]).is_some_and(|amount| !amount.is_zero())
}
