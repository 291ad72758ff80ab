//! The rules for claims on a node's allocatable resources, such as CPU and memory, which the scheduler records in a
//! pod's status.

use std::collections::{BTreeMap, HashMap, HashSet};

use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::{
    NodeAllocatableMappedResources as Mapping, NodeAllocatableOverheadResources as Overhead,
    NodeAllocatableResourceClaimStatus as Claim, Pod, PodSpec, PodStatus, ResourceRequirements,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::pod_template::container_list;
use crate::pod_template::resources::{aggregate, is_pod_level, parse_quantity};

const NOT_ALLOCATABLE: &str = "must be a node allocatable resource name";

/// Upstream: `validateNodeAllocatableResourceClaimStatus`.
pub fn validate_status(pod: &Pod, features: Features, errors: &mut Errors) {
    let claims = pod.status().node_allocatable_resource_claim_statuses();
    if claims.is_empty() {
        return;
    }

    let named = pod
        .spec()
        .resource_claims()
        .iter()
        .filter_map(|claim| claim.resource_claim_name());

    let generated = pod
        .status()
        .resource_claim_statuses()
        .iter()
        .filter_map(|claim| claim.resource_claim_name());
    let known: HashSet<&str> = named.chain(generated).collect();
    let list = Path::STATUS.child(PodStatus::NODE_ALLOCATABLE_RESOURCE_CLAIM_STATUSES);

    for (i, claim) in claims.iter().enumerate() {
        let name = claim.resource_claim_name();
        let path = list.index(i);
        let name_path = path.child(Claim::RESOURCE_CLAIM_NAME);
        if name.is_empty() {
            // Declarative validation reports it.
            if features.has(Change::ITEMIZED_NODE_ALLOCATABLE_CLAIMS) {
                continue;
            }
            errors.push(FieldError::required(name_path, "must not be empty"));
        }

        if !known.contains(name) {
            errors.push(FieldError::invalid(name_path, &name.into(), "no mapping found in pod reference"));
        }

        if features.has(Change::ITEMIZED_NODE_ALLOCATABLE_CLAIMS) {
            validate_items(claim, &path, errors);
        } else {
            validate_resources(claim, &path, errors);
        }
    }
}

fn validate_resources(claim: &Claim, path: &Path, errors: &mut Errors) {
    if claim.containers().is_empty() {
        errors.push(FieldError::required(path.child(Claim::CONTAINERS), "must not be empty"));
    }
    let path = path.child(Claim::RESOURCES);
    if claim.resources().is_empty() {
        errors.push(FieldError::required(path, "must not be empty"));
    }

    for (name, size) in claim.resources().iter() {
        if name.contains('/') && !name.contains("kubernetes.io/") {
            errors.push(FieldError::invalid_named(path.key(name), &name.into(), NOT_ALLOCATABLE));
        }
        validate_size(Some(size), path.key(name), errors);
    }
}

fn validate_items(claim: &Claim, path: &Path, errors: &mut Errors) {
    let list = path.child(Claim::MAPPING);
    for (i, mapping) in claim.mapping().iter().enumerate() {
        let path = list.index(i);
        validate_name(mapping.name(), path.child(Mapping::NAME), errors);
        validate_size(mapping.quantity(), path.child(Mapping::QUANTITY), errors);
    }

    let list = path.child(Claim::OVERHEAD);
    for (i, overhead) in claim.overhead().iter().enumerate() {
        let path = list.index(i);
        validate_name(overhead.name(), path.child(Overhead::NAME), errors);
        if overhead.per_pod().is_none() && overhead.per_container().is_none() {
            errors.push(FieldError::invalid(path, &"".into(), "at least one of perPod or perContainer must be set"));
        }
        validate_size(overhead.per_pod(), path.child(Overhead::PER_POD), errors);
        validate_size(overhead.per_container(), path.child(Overhead::PER_CONTAINER), errors);
    }
}

/// A claim may have the same resources as a pod as a whole: CPU, memory and huge pages.
fn validate_name(name: &str, path: Path, errors: &mut Errors) {
    if !is_pod_level(name) {
        errors.push(FieldError::invalid_named(path, &name.into(), NOT_ALLOCATABLE));
    }
}

fn validate_size(size: Option<&str>, path: Path, errors: &mut Errors) {
    if let Some(size) = size.and_then(parse_quantity).filter(|size| size.sign() < 0) {
        errors.push(FieldError::invalid(path, &size.to_string().into(), "must be non-negative"));
    }
}

/// Forbids the resize of a pod with claims, in the releases that cannot account for them.
pub fn validate_resizable(old: &Pod, features: Features, errors: &mut Errors) {
    if !features.has(Change::ITEMIZED_NODE_ALLOCATABLE_CLAIMS)
        && !old.status().node_allocatable_resource_claim_statuses().is_empty()
    {
        errors.push(FieldError::forbidden(Path::SPEC, "pods with node allocatable resource claims cannot be resized"));
    }
}

/// Requires the resources of a resized pod to cover its containers and its claims. Upstream:
/// `validatePodLevelResourcesCoverDRA`.
pub fn validate_pod_level_resize(pod: &Pod, old: &Pod, features: Features, errors: &mut Errors) {
    let status = pod.status();
    if !features.has(Change::ITEMIZED_NODE_ALLOCATABLE_CLAIMS)
        || (status.node_allocatable_resource_claim_statuses().is_empty()
            && status.extra_node_allocatable_resources().is_empty())
    {
        return;
    }

    let checks_init = features.enabled(Gate::PodLevelResourcesFixInitContainerLimits)
        && uncovered_container(old, PodSpec::INIT_CONTAINERS).is_none();
    let detail = uncovered_total(pod)
        .or_else(|| uncovered_container(pod, PodSpec::INIT_CONTAINERS).filter(|_| checks_init))
        .or_else(|| uncovered_container(pod, PodSpec::CONTAINERS));
    if let Some(detail) = detail {
        let rendered = internal::render("ResourceRequirements", pod.spec().resources());
        errors.push(FieldError::invalid_rendered(Path::SPEC.child(PodSpec::RESOURCES), &rendered, &detail));
    }
}

fn uncovered_total(pod: &Pod) -> Option<String> {
    let resources = pod.spec().resources();
    let requests = resources.requests().iter().filter(|(name, _)| is_pod_level(name));

    // Other limits may be overcommitted.
    let limits = resources.limits().iter().filter(|(name, _)| name.starts_with("hugepages-"));
    let (which, name) = first_exceeded(requests, &total(pod, ResourceRequirements::REQUESTS))
        .map(|name| ("request", name))
        .or_else(|| first_exceeded(limits, &total(pod, ResourceRequirements::LIMITS)).map(|name| ("limit", name)))?;
    Some(format!(
        "pod level {which} for {name} is insufficient to cover the aggregated container and node-allocatable DRA {which}s"
    ))
}

fn first_exceeded<'a>(
    mut sizes: impl Iterator<Item = (&'a str, &'a str)>,
    totals: &BTreeMap<String, Quantity>,
) -> Option<&'a str> {
    sizes
        .find(|(name, size)| totals.get(*name).is_some_and(|total| *total > amount(Some(size))))
        .map(|(name, _)| name)
}

/// Sums the requests or limits of the containers with all that the claims take.
fn total(pod: &Pod, which: Name) -> BTreeMap<String, Quantity> {
    let mut totals = aggregate(pod.spec(), which);
    let claims = pod.status().node_allocatable_resource_claim_statuses().iter();
    let extra = pod
        .status()
        .extra_node_allocatable_resources()
        .iter()
        .find(|entry| entry.container_name().is_empty());
    let extra = extra.into_iter().flat_map(|entry| Entries::<&str>::of(&entry[which]).iter());
    let sizes = claims.flat_map(|claim| usage(claim, claim.containers().len()));
    for (name, size) in sizes.chain(extra.map(|(name, size)| (name, amount(Some(size))))) {
        totals
            .entry(name.to_owned())
            .and_modify(|sum| *sum = *sum + size)
            .or_insert(size);
    }
    totals
}

fn uncovered_container(pod: &Pod, list: Name) -> Option<String> {
    ["cpu", "memory"].into_iter().find_map(|resource| {
        let pod_limit = pod.spec().resources().limits().get(resource).and_then(parse_quantity)?;
        let shares = shares_by_container(pod, resource);
        let container = container_list(pod.spec(), list).iter().find(|container| {
            let share = shares.get(container.name()).copied().unwrap_or(Quantity::ZERO);
            container
                .resources()
                .limits()
                .get(resource)
                .is_some_and(|limit| amount(Some(limit)) + share > pod_limit)
        })?;

        let name = container.name();
        Some(format!(
            "pod level limit for {resource} is insufficient to cover the limit and DRA overhead for container {name}"
        ))
    })
}

/// Returns how much of a resource each container gets from its claims. Upstream: `GetContainerDRAAllocations`.
fn shares_by_container<'a>(pod: &'a Pod, resource: &str) -> HashMap<&'a str, Quantity> {
    let extra = pod.status().extra_node_allocatable_resources().iter();
    let mut shares: HashMap<_, _> = extra
        .map(|entry| (entry.container_name(), amount(entry.limits().get(resource))))
        .collect();
    for claim in pod.status().node_allocatable_resource_claim_statuses() {
        let sizes = usage(claim, 1).filter(|(name, _)| *name == resource);
        let size = sizes.fold(Quantity::ZERO, |sum, (_, size)| sum + size);
        for container in claim.containers() {
            shares.entry(container).and_modify(|sum| *sum = *sum + size).or_insert(size);
        }
    }
    shares
}

/// Yields what a claim takes if so many containers use it. A resource may appear twice.
fn usage(claim: &Claim, containers: usize) -> impl Iterator<Item = (&str, Quantity)> {
    let mapped = claim
        .mapping()
        .iter()
        .map(|mapping| (mapping.name(), amount(mapping.quantity())));
    mapped.chain(claim.overhead().iter().map(move |overhead| {
        (overhead.name(), amount(overhead.per_pod()) + times(amount(overhead.per_container()), containers))
    }))
}

fn amount(size: Option<&str>) -> Quantity {
    size.and_then(parse_quantity).unwrap_or(Quantity::ZERO)
}

/// Multiplies by doubling, because nothing limits the number of a claim's containers.
fn times(size: Quantity, count: usize) -> Quantity {
    if count == 0 {
        return Quantity::ZERO;
    }
    let half = times(size, count / 2);
    if count.is_multiple_of(2) { half + half } else { half + half + size }
}
