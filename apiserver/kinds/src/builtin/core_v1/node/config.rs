//! Validation of dynamic kubelet configuration. The feature is removed, so only a Node that is older has these fields.

use kuorum_schema::api::core_v1::{ConfigMapNodeConfigSource as Reference, Node, NodeConfigSource, NodeConfigStatus};
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::validators::{invalid_each, required};

/// Upstream: `validateNodeConfigSourceSpec`, `validateNodeConfigStatus`.
pub fn validate(node: &Node, errors: &mut Errors) {
    validate_source(node.spec().config_source(), Section::Spec, &Path::new("spec.configSource"), errors);
    let Some(status) = node.status().config().present() else { return };
    for key in [NodeConfigStatus::ASSIGNED, NodeConfigStatus::ACTIVE, NodeConfigStatus::LAST_KNOWN_GOOD] {
        validate_source(
            NodeConfigSource::of(&status[key]),
            Section::Status,
            &Path::new("status.config").child(key),
            errors,
        );
    }
}

/// The part of a Node that holds a source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Spec,
    Status,
}

/// The status names one revision of a ConfigMap, and the spec may not.
fn validate_source(source: &NodeConfigSource, section: Section, path: &Path, errors: &mut Errors) {
    if source.is_null() {
        return;
    }
    let Some(reference) = source.config_map().present() else {
        let rendered = internal::render("NodeConfigSource", source);
        return errors.push(FieldError::invalid_rendered(
            path,
            &rendered,
            "exactly one reference subfield must be non-nil",
        ));
    };

    let path = path.child(NodeConfigSource::CONFIG_MAP);
    for key in [Reference::UID, Reference::RESOURCE_VERSION] {
        if section == Section::Status {
            required(reference, key, &path, errors);
        } else if reference[key].is_set() {
            errors.push(FieldError::forbidden(path.child(key), &format!("{key} must not be set in spec")));
        }
    }

    for (key, rule) in [
        (Reference::NAMESPACE, names::validate_dns1123_label as fn(&str) -> Vec<String>),
        (Reference::NAME, names::validate_dns1123_subdomain),
        (Reference::KUBELET_CONFIG_KEY, names::validate_config_map_key),
    ] {
        match reference[key].as_str() {
            Some(value) => invalid_each(path.child(key), value, rule(value), errors),
            None => errors.push(FieldError::required(path.child(key), "")),
        }
    }
}
