//! Validation of in-place pod resize. Container and pod-level CPU and memory may change if the QoS class stays the
//! same.

use kuorum_schema::{Value, json};

use super::template;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::qos_class;
use crate::value::{entries, equal, get, is_set, items, remove, set, text};

const LISTS: [&str; 2] = ["requests", "limits"];
const RESIZABLE: [&str; 2] = ["cpu", "memory"];
const MUTABLE: &str = "only cpu and memory resources are mutable";

/// Upstream: `ValidatePodResize`.
pub fn update(new: &Value, old: &Value, errors: &mut Errors) {
    template::validate_pod(new, errors);
    if template::annotations::is_mirror(get(old, "metadata")) {
        *errors = FieldError::forbidden("[]", "static pods cannot be resized").into();
        return;
    }
    if text(old, "spec.os.name") == "windows" {
        *errors = FieldError::forbidden("[]", "windows pods cannot be resized").into();
        return;
    }
    let path = Path::new("spec");
    let class = match text(old, "status.qosClass") {
        "" => qos_class(old),
        class => class,
    };
    if class != qos_class(new) {
        let rendered = text(new, "status.qosClass").into();
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid(path, &rendered, detail));
    }
    if !is_supported(old) {
        errors.push(FieldError::forbidden(path, "Pod running on node without support for resize"));
    }
    let (after, before) = (get(new, "spec"), get(old, "spec"));
    let mut rest = after.clone();
    validate_pod_level_resize(&mut rest, before, &path, errors);
    if !validate_container_order(after, before, &path, errors) {
        return;
    }
    for list in ["initContainers", "containers"] {
        let field_path = path.child(list);
        for (i, (container, old)) in items(after, list).iter().zip(items(before, list)).enumerate() {
            let field_path = field_path.index(i);
            for which in LISTS {
                if has_removed_resources(get(container, "resources"), get(old, "resources"), which) {
                    let detail = format!("resource {which} cannot be removed");
                    errors.push(FieldError::forbidden(field_path.child("resources").child(which), &detail));
                }
            }
        }
    }
    for (container, old) in items(after, "containers").iter().zip(items(before, "containers")) {
        if !equal(&with_old_sizes(container, old), old) {
            errors.push(FieldError::forbidden(path, MUTABLE));
        }
    }
    let field_path = path.child("initContainers");
    for (i, (container, old)) in items(after, "initContainers").iter().zip(items(before, "initContainers")).enumerate()
    {
        if !equal(&with_old_sizes(container, old), old) {
            let detail = "only cpu and memory resources for init or sidecar containers are mutable";
            errors.push(FieldError::forbidden(field_path.index(i), detail));
        }
        if text(container, "restartPolicy") != "Always" && !equal(container, old) {
            let restarts = |policy: &&Value| text(policy, "restartPolicy") == "RestartContainer";
            for _ in items(container, "resizePolicy").iter().filter(restarts) {
                let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                errors.push(FieldError::forbidden(field_path.index(i), detail));
            }
        }
    }
    if !errors.is_empty() {
        return;
    }
    for list in ["containers", "initContainers"] {
        crate::value::copy_field(&mut rest, before, list);
    }
    if !equal(&rest, before) {
        errors.push(FieldError::forbidden(path, MUTABLE));
    }
}

/// Validates a pod-level resize, then resets CPU and memory in `spec` to their old values.
fn validate_pod_level_resize(spec: &mut Value, before: &Value, path: &Path, errors: &mut Errors) {
    let (new, old) = (get(spec, "resources").clone(), get(before, "resources"));
    let given = |resources: &Value| LISTS.iter().any(|list| is_set(resources, list));
    if !given(&new) && !given(old) {
        return;
    }
    let field_path = path.child("resources");
    if old.is_object() {
        if !new.is_object() {
            errors.push(FieldError::forbidden(field_path, "pod-level resources cannot be removed"));
            return;
        }
        for list in LISTS {
            if has_removed_resources(&new, old, list) {
                let detail = format!("pod-level resource {list} cannot be removed");
                errors.push(FieldError::forbidden(field_path.child(list), &detail));
            }
        }
    }
    let rest = restore_cpu_and_memory(&new, old);
    if !equal(&rest, old) {
        errors.push(FieldError::forbidden(path, &format!("{MUTABLE} at pod-level")));
    }
    set(spec, "resources", rest);
}

/// Requires the same containers in the same order, and returns whether that holds. Upstream:
/// `validatePodResizeContainerOrdering`.
fn validate_container_order(after: &Value, before: &Value, path: &Path, errors: &mut Errors) -> bool {
    let error_count = errors.len();
    for list in ["containers", "initContainers"] {
        let field_path = path.child(list);
        let (new, old) = (items(after, list), items(before, list));
        if new.len() != old.len() {
            errors.push(FieldError::forbidden(field_path, &format!("{list} may not be added or removed on resize")));
            continue;
        }
        for (i, _) in new.iter().zip(old).enumerate().filter(|(_, (new, old))| text(new, "name") != text(old, "name")) {
            let detail = format!("{list} may not be renamed or reordered on resize");
            errors.push(FieldError::forbidden(field_path.index(i).child("name"), &detail));
        }
    }
    errors.len() == error_count
}

/// A node that supports resize reports the resources of running containers. Upstream: `isPodResizeRequestSupported`.
fn is_supported(pod: &Value) -> bool {
    items(pod, "status.containerStatuses")
        .iter()
        .find(|status| get(status, "state.running").is_object())
        .is_none_or(|status| get(status, "resources").is_object())
}

fn has_removed_resources(new: &Value, old: &Value, list: &str) -> bool {
    entries(old, list).any(|(name, _)| get(new, list).get(name).is_none())
}

/// Returns the container with its old CPU and memory.
fn with_old_sizes(container: &Value, old: &Value) -> Value {
    let mut rest = container.clone();
    set(&mut rest, "resources", restore_cpu_and_memory(get(container, "resources"), get(old, "resources")));
    rest
}

/// Returns `resources` with the CPU and memory of `old`.
fn restore_cpu_and_memory(resources: &Value, old: &Value) -> Value {
    let mut rest = json!({"claims": get(resources, "claims")});
    for which in LISTS {
        let mut list = get(resources, which).clone();
        if !list.is_object() {
            list = json!({});
        }
        for name in RESIZABLE {
            match get(old, which).get(name) {
                Some(size) => set(&mut list, name, size.clone()),
                None => {
                    remove(&mut list, name);
                }
            }
        }
        set(&mut rest, which, list);
    }
    rest
}
