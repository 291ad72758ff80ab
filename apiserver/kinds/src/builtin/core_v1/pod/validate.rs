//! Validation of Pod creation and updates.

mod extra_resources;
mod node_allocatable;
mod resize;
mod status;
mod update;
mod volume_resize;

use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{EphemeralContainer, Pod, PodTemplateSpec};
use kuorum_schema::changes::Change;

use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::pod_template::all_containers;
use crate::pod_template::validate::{self as template, Options};
use crate::{diff, internal};

/// Upstream: `ValidatePodCreate`.
pub fn create(pod: &Pod, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let options = context.pod_options(None);
    template::validate_pod(pod, &options, &mut errors);

    let spec = pod.spec();
    if !spec.ephemeral_containers().is_empty() {
        errors.push(FieldError::forbidden("spec.ephemeralContainers", "cannot be set on create"));
    }
    if !spec.node_name().is_empty() && !spec.scheduling_gates().is_empty() {
        errors
            .push(FieldError::forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared"));
    }

    template::annotations::validate_against_fields(pod.metadata(), spec, &Path::SPEC, &mut errors);
    errors
}

pub fn update(new: &Pod, old: &Pod, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let options = context.pod_options(Some(PodTemplateSpec::of(old)));
    match context.subresource {
        "" => update::validate_pod_update(new, old, &options, &mut errors),
        "status" => status::update(new, old, &options, &mut errors),
        "ephemeralcontainers" => validate_ephemeral_update(new, old, &options, &mut errors),
        "resize" => resize::update(new, old, &options, &mut errors),
        _ => {}
    }
    errors
}

/// Returns a unified diff of two values of the internal Go type `kind`.
fn format_diff(kind: &'static str, before: &Value, after: &Value, options: &Options) -> String {
    let render = |value: &Value| internal::render_indented_in(options.features.release(), kind, value);
    diff::unified(&render(before), &render(after))
}

/// Ephemeral containers can be added but not changed or removed. Upstream: `ValidatePodEphemeralContainersUpdate`.
fn validate_ephemeral_update(new: &Pod, old: &Pod, options: &Options, errors: &mut Errors) {
    template::validate_pod(new, options, errors);
    template::annotations::validate_update(new, options, errors);
    if template::annotations::is_mirror(old.metadata()) {
        *errors = FieldError::forbidden("[]", "static pods do not support ephemeral containers").into();
        return;
    }

    let after: HashMap<&str, &EphemeralContainer> = new
        .spec()
        .ephemeral_containers()
        .iter()
        .map(|container| (container.name(), container))
        .collect();

    for container in old.spec().ephemeral_containers() {
        let name = container.name();
        let detail = match after.get(name) {
            None => format!("existing ephemeral containers {name:?} may not be removed\n"),
            Some(&updated) if !equal(updated, container) => {
                let changes = format_diff("EphemeralContainer", container, updated, options);
                format!("existing ephemeral containers {name:?} may not be changed\n{changes}")
            }
            Some(_) => continue,
        };
        errors.push(FieldError::forbidden("spec.ephemeralContainers", &detail));
    }

    if options.features.has(Change::UNREUSED_CONTAINER_NAMES) {
        validate_added_names(new, old, errors);
    }
}

/// Upstream: `validateAddedContainerName`.
fn validate_added_names(new: &Pod, old: &Pod, errors: &mut Errors) {
    let status = old.status();
    let lists = [status.init_container_statuses(), status.container_statuses(), status.ephemeral_container_statuses()];
    let mut orphans: HashSet<&str> = lists.into_iter().flatten().map(|status| status.name()).collect();
    for (.., container) in all_containers(old.spec()) {
        orphans.remove(container.name());
    }

    let list = Path::new("spec.ephemeralContainers");
    for (i, name) in new
        .spec()
        .ephemeral_containers()
        .iter()
        .map(EphemeralContainer::name)
        .enumerate()
    {
        if orphans.contains(name) {
            let detail = format!(
                "a status for container {name:?} is still present; the name may not be reused until the previous \
                 container's status is removed"
            );
            errors.push(FieldError::forbidden(list.index(i).child(EphemeralContainer::NAME), &detail));
        }
    }
}
