//! Resizing a pod in place: CPU and memory of its containers and of the whole, within its class of service.

use serde_json::{Value, json};

use super::template;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::qos_class;
use crate::value::{entries, equal, get, is_set, items, remove, set, text};

const LISTS: [&str; 2] = ["requests", "limits"];
const RESIZABLE: [&str; 2] = ["cpu", "memory"];
const MUTABLE: &str = "only cpu and memory resources are mutable";

pub fn update(new: &Value, old: &Value, errors: &mut Errors) {
    template::pod(new, errors);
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
        let shown = text(new, "status.qosClass").into();
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid(path, &shown, detail));
    }
    if !is_supported(old) {
        errors.push(FieldError::forbidden(path, "Pod running on node without support for resize"));
    }
    let (after, before) = (get(new, "spec"), get(old, "spec"));
    let mut rest = after.clone();
    whole_pod(&mut rest, before, &path, errors);
    if !same_containers(after, before, &path, errors) {
        return;
    }
    for list in ["initContainers", "containers"] {
        let at = path.child(list);
        for (i, (container, old)) in items(after, list).iter().zip(items(before, list)).enumerate() {
            let at = at.index(i);
            for which in LISTS {
                if removed(get(container, "resources"), get(old, "resources"), which) {
                    let detail = format!("resource {which} cannot be removed");
                    errors.push(FieldError::forbidden(at.child("resources").child(which), &detail));
                }
            }
        }
    }
    for (container, old) in items(after, "containers").iter().zip(items(before, "containers")) {
        if !equal(&with_old_sizes(container, old), old) {
            errors.push(FieldError::forbidden(path, MUTABLE));
        }
    }
    let at = path.child("initContainers");
    for (i, (container, old)) in items(after, "initContainers").iter().zip(items(before, "initContainers")).enumerate()
    {
        if !equal(&with_old_sizes(container, old), old) {
            let detail = "only cpu and memory resources for init or sidecar containers are mutable";
            errors.push(FieldError::forbidden(at.index(i), detail));
        }
        if text(container, "restartPolicy") != "Always" && !equal(container, old) {
            let restarts = |policy: &&Value| text(policy, "restartPolicy") == "RestartContainer";
            for _ in items(container, "resizePolicy").iter().filter(restarts) {
                let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                errors.push(FieldError::forbidden(at.index(i), detail));
            }
        }
    }
    if !errors.is_empty() {
        return;
    }
    for list in ["containers", "initContainers"] {
        crate::value::carry_over(&mut rest, before, list);
    }
    if !equal(&rest, before) {
        errors.push(FieldError::forbidden(path, MUTABLE));
    }
}

/// The pod's own resources, which are made what they were in `spec`.
fn whole_pod(spec: &mut Value, before: &Value, path: &Path, errors: &mut Errors) {
    let (new, old) = (get(spec, "resources").clone(), get(before, "resources"));
    let given = |resources: &Value| LISTS.iter().any(|list| is_set(resources, list));
    if !given(&new) && !given(old) {
        return;
    }
    let at = path.child("resources");
    if old.is_object() {
        if !new.is_object() {
            errors.push(FieldError::forbidden(at, "pod-level resources cannot be removed"));
            return;
        }
        for list in LISTS {
            if removed(&new, old, list) {
                let detail = format!("pod-level resource {list} cannot be removed");
                errors.push(FieldError::forbidden(at.child(list), &detail));
            }
        }
    }
    let rest = sizes_as_before(&new, old);
    if !equal(&rest, old) {
        errors.push(FieldError::forbidden(path, &format!("{MUTABLE} at pod-level")));
    }
    set(spec, "resources", rest);
}

/// The containers are the same, in the same order.
fn same_containers(after: &Value, before: &Value, path: &Path, errors: &mut Errors) -> bool {
    let complaints = errors.len();
    for list in ["containers", "initContainers"] {
        let at = path.child(list);
        let (new, old) = (items(after, list), items(before, list));
        if new.len() != old.len() {
            errors.push(FieldError::forbidden(at, &format!("{list} may not be added or removed on resize")));
            continue;
        }
        for (i, _) in new.iter().zip(old).enumerate().filter(|(_, (new, old))| text(new, "name") != text(old, "name")) {
            let detail = format!("{list} may not be renamed or reordered on resize");
            errors.push(FieldError::forbidden(at.index(i).child("name"), &detail));
        }
    }
    errors.len() == complaints
}

/// A node that can resize tells the resources of running containers.
fn is_supported(pod: &Value) -> bool {
    items(pod, "status.containerStatuses")
        .iter()
        .find(|status| get(status, "state.running").is_object())
        .is_none_or(|status| get(status, "resources").is_object())
}

fn removed(new: &Value, old: &Value, list: &str) -> bool {
    entries(old, list).any(|(name, _)| get(new, list).get(name).is_none())
}

/// The container with the CPU and memory that it had.
fn with_old_sizes(container: &Value, old: &Value) -> Value {
    let mut rest = container.clone();
    set(&mut rest, "resources", sizes_as_before(get(container, "resources"), get(old, "resources")));
    rest
}

/// The resources with the CPU and memory of `old`.
fn sizes_as_before(resources: &Value, old: &Value) -> Value {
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
