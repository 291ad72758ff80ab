//! Validation of a Binding, and of the Pod that it yields.

use kuorum_schema::api::core_v1::{Binding, ObjectReference, Pod, PodTemplateSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::pod_template::validate::{Options, annotations};

/// Upstream: `ValidatePodBinding`.
pub fn validate(binding: &Binding, features: Features) -> Errors {
    let target = binding.target();
    let mut errors = Errors::new();
    let is_node = matches!(target.kind(), "" | "Node");
    if !is_node {
        errors.push(FieldError::not_supported_plain(
            "target.kind",
            &target[ObjectReference::KIND],
            &["Node", "<empty>"],
        ));
    }

    if target.name().is_empty() {
        errors.push(FieldError::required("target.name", ""));
    } else if is_node && features.has(Change::BINDING_NODE_NAME) {
        for message in names::validate_dns1123_subdomain(target.name()) {
            errors.push(FieldError::invalid("target.name", &target.name().into(), &message));
        }
    }
    errors
}

/// Applies the annotation rules of a Pod update. Admission sees only the Binding, so Pod Security would miss an
/// AppArmor annotation that it adds. Upstream: `setPodNodeAndMetadata`.
pub fn validate_bound_pod(new: &Pod, old: &Pod, features: Features) -> Errors {
    let mut errors = Errors::new();
    if new.metadata().annotations() != old.metadata().annotations() {
        annotations::validate_update(new, &Options::for_update(features, PodTemplateSpec::of(old)), &mut errors);
    }
    errors
}
