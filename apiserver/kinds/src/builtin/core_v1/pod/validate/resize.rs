//! Validation of in-place pod resize. Container and pod-level CPU and memory may change if the QoS class stays the
//! same, and so may the size of memory-backed volumes.

use kuorum_schema::Value;
use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::{Container, ContainerResizePolicy, Pod, PodSpec, ResourceRequirements};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::value::{Name, ToValue};

use super::{Options, node_allocatable, template, volume_resize};
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::container_list;
use crate::pod_template::resources::{has_pod_level, qos_class, reported_qos_class};

const LISTS: [Name; 2] = [ResourceRequirements::REQUESTS, ResourceRequirements::LIMITS];
const RESIZABLE: [&str; 2] = ["cpu", "memory"];
const MUTABLE: &str = "only cpu and memory resources are mutable";
const POD_LEVEL_DISABLED: &str = "resize of pods with pod-level resources is forbidden when \
    InPlacePodLevelResourcesVerticalScalingEnabled feature gate is disabled";

/// Upstream: `ValidatePodResize`.
pub fn update(new: &Pod, old: &Pod, options: &Options, errors: &mut Errors) {
    if let Some(pods) = unresizable_kind(new, old, options) {
        return errors.push(FieldError::forbidden("[]", &format!("{pods} cannot be resized")));
    }

    template::validate_pod(new, options, errors);
    let path = Path::SPEC;
    if reported_qos_class(old, options.features) != qos_class(new, options.features) {
        let rendered = new.status().qos_class().into();
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid_named(path, &rendered, detail));
    }

    let checks_sizes_first = options.features.has(Change::RESIZE_CHECKS_SIZES_FIRST);
    if !checks_sizes_first && !is_supported(old) {
        errors.push(FieldError::forbidden(path, "Pod running on node without support for resize"));
    }

    let after = new.spec();
    let before = old.spec();
    let mut rest = after.to_value();
    let rest = PodSpec::of_mut(&mut rest);
    if has_pod_level(after) || has_pod_level(before) {
        if !options.features.enabled(Gate::InPlacePodLevelResourcesVerticalScaling) {
            return errors.push(FieldError::forbidden("[]", POD_LEVEL_DISABLED));
        }
        validate_pod_level_resize(rest, before, &path, errors);
        if options.features.enabled(Gate::DRANodeAllocatableResources) {
            node_allocatable::validate_pod_level_resize(new, old, options.features, errors);
        }
    }

    node_allocatable::validate_resizable(old, options.features, errors);
    if !validate_container_order(after, before, &path, errors) {
        return;
    }

    let is_resizable = |list: Name, container: &Container| {
        list == PodSpec::CONTAINERS
            || container.restart_policy() == Some("Always")
            || options.features.enabled(Gate::InPlacePodVerticalScalingInitContainers)
    };

    let mut lists = [PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS];
    if checks_sizes_first {
        lists.reverse();
    }
    for list in lists {
        let field_path = path.child(list);
        for (i, (container, old)) in container_list(after, list).iter().zip(container_list(before, list)).enumerate() {
            let field_path = field_path.index(i);
            for which in LISTS {
                if is_resizable(list, old) && has_removed_resources(container.resources(), old.resources(), which) {
                    let detail = format!("resource {which} cannot be removed");
                    errors.push(FieldError::forbidden(field_path.child(Container::RESOURCES).child(which), &detail));
                }
            }
            if checks_sizes_first
                && list == PodSpec::INIT_CONTAINERS
                && is_resizable(list, old)
                && !equal(container.resources(), old.resources())
            {
                forbid_restart(container, field_path, errors);
            }
        }
    }

    let resizes_volumes = options.features.enabled(Gate::InPlacePodVerticalScalingMemoryBackedVolumes);
    if checks_sizes_first {
        if resizes_volumes {
            volume_resize::validate_sizes(after, before, errors);
        }
        if !errors.is_empty() {
            return;
        }
    }

    for (container, old) in after.containers().iter().zip(before.containers()) {
        if changes_more_than_sizes(container, old, options) {
            errors.push(FieldError::forbidden(path, MUTABLE));
        }
    }

    let field_path = path.child(PodSpec::INIT_CONTAINERS);
    for (i, (container, old)) in after.init_containers().iter().zip(before.init_containers()).enumerate() {
        if !is_resizable(PodSpec::INIT_CONTAINERS, container) && !equal(container, old) {
            errors.push(FieldError::forbidden(path, "resources for non-sidecar init containers are immutable"));
            continue;
        }

        if changes_more_than_sizes(container, old, options) {
            let detail = "only cpu and memory resources for init or sidecar containers are mutable";
            errors.push(FieldError::forbidden(field_path.index(i), detail));
        }

        if !checks_sizes_first && !equal(container, old) {
            forbid_restart(container, field_path.index(i), errors);
        }
    }

    if resizes_volumes {
        volume_resize::validate(after, before, options.features, errors);
        rest.volumes_mut().copy_from(before);
    }
    if !errors.is_empty() {
        return;
    }

    rest.containers_mut().copy_from(before);
    rest.init_containers_mut().copy_from(before);
    if !equal(rest, before) {
        errors.push(FieldError::forbidden(path, MUTABLE));
    }
}

/// Forbids the resize of an init container that would have to run again for it.
fn forbid_restart(container: &Container, path: Path, errors: &mut Errors) {
    let restarts = |policy: &&ContainerResizePolicy| {
        policy.restart_policy() == "RestartContainer" && container.restart_policy() != Some("Always")
    };
    let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
    errors.extend(
        container
            .resize_policy()
            .iter()
            .filter(restarts)
            .map(|_| FieldError::forbidden(path, detail)),
    );
}

/// Names the kind of pod if it can never be resized.
fn unresizable_kind(new: &Pod, old: &Pod, options: &Options) -> Option<&'static str> {
    if !options.features.has(Change::RESIZE_CHECK_ORDER) && (has_pod_level(new.spec()) || has_pod_level(old.spec())) {
        Some("pods with pod-level resources")
    } else if template::annotations::is_mirror(old.metadata()) {
        Some("static pods")
    } else {
        (old.spec().os().name() == "windows").then_some("windows pods")
    }
}

/// Validates a pod-level resize, then resets the pod-level resources in `spec` to their old values.
fn validate_pod_level_resize(spec: &mut PodSpec, before: &PodSpec, path: &Path, errors: &mut Errors) {
    let new = spec.resources();
    let old = before.resources();
    let field_path = path.child(PodSpec::RESOURCES);

    if old.is_object() {
        if !new.is_object() {
            errors.push(FieldError::forbidden(field_path, "pod-level resources cannot be removed"));
            return;
        }

        for list in LISTS {
            if has_removed_resources(new, old, list) {
                let detail = format!("pod-level resource {list} cannot be removed");
                errors.push(FieldError::forbidden(field_path.child(list), &detail));
            }
        }
    }

    if !equal(ResourceRequirements::of(&restore_cpu_and_memory(new, old)), old) {
        errors.push(FieldError::forbidden(path, &format!("{MUTABLE} at pod-level")));
    }
    spec.resources_mut().copy_from(before);
}

/// Requires the same containers in the same order, and returns whether that holds. Upstream:
/// `validatePodResizeContainerOrdering`.
fn validate_container_order(after: &PodSpec, before: &PodSpec, path: &Path, errors: &mut Errors) -> bool {
    let error_count = errors.len();
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        let field_path = path.child(list);
        let new = container_list(after, list);
        let old = container_list(before, list);
        if new.len() != old.len() {
            errors.push(FieldError::forbidden(field_path, &format!("{list} may not be added or removed on resize")));
            continue;
        }

        for (i, _) in new
            .iter()
            .zip(old)
            .enumerate()
            .filter(|(_, (new, old))| new.name() != old.name())
        {
            let detail = format!("{list} may not be renamed or reordered on resize");
            errors.push(FieldError::forbidden(field_path.index(i).child(Container::NAME), &detail));
        }
    }
    errors.len() == error_count
}

/// A node that supports resize reports the resources of running containers. Upstream: `isPodResizeRequestSupported`.
fn is_supported(pod: &Pod) -> bool {
    pod.status()
        .container_statuses()
        .iter()
        .find(|status| status.state().running().is_object())
        .is_none_or(|status| status.resources().is_object())
}

fn has_removed_resources(new: &ResourceRequirements, old: &ResourceRequirements, list: Name) -> bool {
    Entries::<&str>::of(&old[list]).keys().any(|name| new[list].get(name).is_none())
}

/// Whether the container differs from `old` in anything but CPU and memory.
fn changes_more_than_sizes(container: &Container, old: &Container, options: &Options) -> bool {
    let mut rest = container.to_value();
    let mut resources = restore_cpu_and_memory(container.resources(), old.resources());
    if !options.features.has(Change::RESIZE_CHECK_ORDER) {
        // These releases do not check a list that the old container lacks.
        for list in LISTS.into_iter().filter(|list| !old.resources()[*list].is_set()) {
            resources.set_member(list, Value::Null);
        }
    }

    if !options.features.has(Change::RESIZE_WITH_CLAIMS) {
        ResourceRequirements::of_mut(&mut resources).claims_mut().remove();
    }
    Container::of_mut(&mut rest).resources_mut().set(resources);
    !equal(Container::of(&rest), old)
}

/// Returns `resources` with the CPU and memory of `old`.
fn restore_cpu_and_memory(resources: &ResourceRequirements, old: &ResourceRequirements) -> Value {
    let mut rest = Value::Null;
    ResourceRequirements::of_mut(&mut rest).claims_mut().copy_from(resources);
    for which in LISTS {
        let mut list = resources[which].as_object().cloned().unwrap_or_default();
        for name in RESIZABLE {
            match old[which].get(name) {
                Some(size) => list.insert(name, size.clone()),
                None => list.remove(name),
            };
        }
        rest[which] = list.into();
    }
    rest
}
