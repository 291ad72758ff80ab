//! Validation of Pod creation and updates.

mod resize;
mod status;
mod update;

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::pod_template::validate as template;
use crate::value::{equal, get, index_by, is_set, items, text};
use crate::{diff, internal};

/// Upstream: `ValidatePodCreate`.
pub fn create(pod: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    template::validate_pod(pod, &mut errors);
    let spec = get(pod, "spec");
    if is_set(spec, "ephemeralContainers") {
        errors.push(FieldError::forbidden("spec.ephemeralContainers", "cannot be set on create"));
    }
    if is_set(spec, "nodeName") && is_set(spec, "schedulingGates") {
        errors
            .push(FieldError::forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared"));
    }
    template::annotations::validate_against_fields(get(pod, "metadata"), spec, &Path::new("spec"), &mut errors);
    errors
}

pub fn update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    match context.subresource {
        "" => update::validate_pod_update(new, old, &mut errors),
        "status" => status::update(new, old, &mut errors),
        "ephemeralcontainers" => validate_ephemeral_update(new, old, &mut errors),
        "resize" => resize::update(new, old, &mut errors),
        _ => {}
    }
    errors
}

/// Returns a unified diff of two values of the internal Go type `kind`.
fn format_diff(kind: &'static str, before: &Value, after: &Value) -> String {
    diff::unified(&internal::render_indented(kind, before), &internal::render_indented(kind, after))
}

/// Ephemeral containers can be added but not changed or removed. Upstream: `ValidatePodEphemeralContainersUpdate`.
fn validate_ephemeral_update(new: &Value, old: &Value, errors: &mut Errors) {
    template::validate_pod(new, errors);
    template::annotations::validate_update(new, old, errors);
    if template::annotations::is_mirror(get(old, "metadata")) {
        *errors = FieldError::forbidden("[]", "static pods do not support ephemeral containers").into();
        return;
    }
    let after = index_by(items(new, "spec.ephemeralContainers").iter().rev(), "name");
    for container in items(old, "spec.ephemeralContainers") {
        let name = text(container, "name");
        let detail = match after.get(name) {
            None => format!("existing ephemeral containers {name:?} may not be removed\n"),
            Some(updated) if !equal(updated, container) => {
                let changes = format_diff("EphemeralContainer", container, updated);
                format!("existing ephemeral containers {name:?} may not be changed\n{changes}")
            }
            Some(_) => continue,
        };
        errors.push(FieldError::forbidden("spec.ephemeralContainers", &detail));
    }
}
