//! Validation of `status.extraNodeAllocatableResources`: what a pod's claims take of its node's CPU, memory and storage.
//! The entry without a container's name has the pod's total.

use std::collections::{BTreeMap, HashSet};

use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::{Container, ExtraNodeAllocatableResource as Extra, Pod, PodStatus};
use kuorum_schema::quantity::Quantity;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::quantities::parse_quantity;
use crate::resource_names::is_node_allocatable;

/// Upstream: `validateExtraNodeAllocatableResources`.
pub fn validate(pod: &Pod, errors: &mut Errors) {
    let entries = pod.status().extra_node_allocatable_resources();
    if entries.is_empty() {
        return;
    }

    let list = Path::STATUS.child(PodStatus::EXTRA_NODE_ALLOCATABLE_RESOURCES);
    let spec = pod.spec();
    let names: HashSet<&str> = spec
        .init_containers()
        .iter()
        .chain(spec.containers())
        .map(Container::name)
        .collect();
    for (i, entry) in entries.iter().enumerate() {
        validate_entry(entry, &names, &list.index(i), errors);
    }

    let Some((at, total)) = entries.iter().enumerate().rfind(|(_, entry)| entry.container_name().is_empty()) else {
        return errors.push(FieldError::required(list, "must have an entry with an empty containerName"));
    };

    // An init container that ends has given its share back when the others start.
    let transient = spec
        .init_containers()
        .iter()
        .filter(|container| container.restart_policy() != Some("Always"));
    let skipped: HashSet<&str> = transient.map(Container::name).chain([""]).collect();
    let mut sums: BTreeMap<&str, Quantity> = BTreeMap::new();
    for (i, entry) in entries
        .iter()
        .enumerate()
        .filter(|(_, entry)| !skipped.contains(entry.container_name()))
    {
        for (name, limit) in sizes(entry.limits()) {
            if let Some(bound) = size(total.limits(), name).filter(|bound| limit > *bound) {
                let detail = format!(
                    "must be less than or equal to the limit of the entry with an empty containerName ({bound})"
                );
                errors.push(invalid(list.index(i).child(Extra::LIMITS).key(name), limit, &detail));
            }
        }
        for (name, request) in sizes(entry.requests()).filter(|_| names.contains(entry.container_name())) {
            sums.entry(name).and_modify(|sum| *sum = *sum + request).or_insert(request);
        }
    }

    for (name, sum) in sums {
        let request = size(total.requests(), name).unwrap_or(Quantity::ZERO);
        if sum > request {
            let detail =
                format!("must be greater than or equal to the aggregate requests of the container entries ({sum})");
            errors.push(invalid(list.index(at).child(Extra::REQUESTS).key(name), request, &detail));
        }
    }
}

fn validate_entry(entry: &Extra, containers: &HashSet<&str>, path: &Path, errors: &mut Errors) {
    for (field, list) in [(Extra::REQUESTS, entry.requests()), (Extra::LIMITS, entry.limits())] {
        let path = path.child(field);
        for (name, size) in sizes(list) {
            if !is_node_allocatable(name) {
                let detail = "must be a node allocatable resource name";
                errors.push(FieldError::invalid_named(path.key(name), &name.into(), detail));
            }
            if size.sign() < 0 {
                errors.push(invalid(path.key(name), size, "must be greater than or equal to 0"));
            }
        }
    }

    for (name, request) in sizes(entry.requests()) {
        let limit = size(entry.limits(), name).unwrap_or(Quantity::ZERO);
        if request > limit {
            let detail = format!("must be less than or equal to {name} limit of {limit}");
            errors.push(invalid(path.child(Extra::REQUESTS).key(name), request, &detail));
        }
    }

    let name = entry.container_name();
    if !name.is_empty() && !containers.contains(name) {
        let detail = "must be empty or match the name of an entry in `spec.initContainers` or `spec.containers`";
        errors.push(FieldError::invalid(path.child(Extra::CONTAINER_NAME), &name.into(), detail));
    }
}

fn sizes<'a>(list: Entries<'a, &'a str>) -> impl Iterator<Item = (&'a str, Quantity)> {
    list.iter().filter_map(|(name, size)| Some((name, parse_quantity(size)?)))
}

fn size(list: Entries<&str>, name: &str) -> Option<Quantity> {
    list.get(name).and_then(parse_quantity)
}

fn invalid(path: Path, size: Quantity, detail: &str) -> FieldError {
    FieldError::invalid(path, &size.to_string().into(), detail)
}
