//! Validation and warnings for CSIStorageCapacity. Only its quantities are mutable.

use kuorum_schema::api::core_v1::NodeSelectorTerm;
use kuorum_schema::api::storage_v1::CSIStorageCapacity;
use kuorum_schema::names;

use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::label_selector::AllowedValues;
use crate::metadata::Pass;
use crate::node_labels::{self, WarnAbout};
use crate::path::Path;
use crate::pod_template::resources::quantity;
use crate::validators::{invalid_each, validate_immutable};
use crate::{internal, label_selector};

pub const HOOKS: Hooks<CSIStorageCapacity> = Hooks {
    validate_create: Some(|capacity, _| validate(capacity, AllowedValues::Labels)),
    revalidate: Some(|new, old, _| validate(new, AllowedValues::replacing([old.node_topology()]))),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

/// Warns about deprecated node labels. Upstream: `GetWarningsForCSIStorageCapacity`.
fn warnings(capacity: &CSIStorageCapacity, _: Option<&CSIStorageCapacity>) -> Vec<String> {
    let mut warnings = Vec::new();
    let topology = capacity.node_topology();
    node_labels::term_warnings(
        NodeSelectorTerm::of(topology),
        WarnAbout::Keys,
        &Path::root(CSIStorageCapacity::NODE_TOPOLOGY),
        &mut warnings,
    );

    for label in topology.match_labels().keys() {
        if let Some(message) = node_labels::deprecation_message(label) {
            warnings.push(format!("nodeTopology.matchLabels.{label}: {message}"));
        }
    }
    warnings
}

/// Upstream: `ValidateCSIStorageCapacity`.
fn validate(capacity: &CSIStorageCapacity, allowed_values: AllowedValues) -> Errors {
    let mut errors = Errors::new();
    let topology = capacity.node_topology();
    if topology.is_object() {
        label_selector::validate_with(
            topology,
            allowed_values,
            &Path::root(CSIStorageCapacity::NODE_TOPOLOGY),
            &mut errors,
        );
    }

    let class = capacity.storage_class_name();
    let path = Path::root(CSIStorageCapacity::STORAGE_CLASS_NAME);
    if class.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else {
        invalid_each(path, class, names::validate_dns1123_subdomain(class), &mut errors);
    }

    if let Some(size) = quantity(&capacity[CSIStorageCapacity::CAPACITY]).filter(|size| size.sign() < 0) {
        let rendered = size.to_string().into();
        errors.push(FieldError::invalid(
            Path::root(CSIStorageCapacity::CAPACITY),
            &rendered,
            "must be greater than or equal to 0",
        ));
    }
    errors
}

/// Upstream: `ValidateCSIStorageCapacityUpdate`.
fn validate_update(new: &CSIStorageCapacity, old: &CSIStorageCapacity, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let topology = new.node_topology();
    if !equal_field(new, old, CSIStorageCapacity::NODE_TOPOLOGY) {
        let rendered = internal::render("LabelSelector", topology);
        errors.push(FieldError::invalid_rendered(
            Path::root(CSIStorageCapacity::NODE_TOPOLOGY),
            &rendered,
            "field is immutable",
        ));
    }

    validate_immutable(
        &new.storage_class_name().into(),
        &old.storage_class_name().into(),
        Path::root(CSIStorageCapacity::STORAGE_CLASS_NAME),
        &mut errors,
    );
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn deprecated_labels_produce_warnings() {
        let capacity = json!({"nodeTopology": {
            "matchExpressions": [{"key": "beta.kubernetes.io/os", "operator": "Exists"}],
            "matchLabels": {"beta.kubernetes.io/arch": "arm64", "zone": "a"},
        }});
        assert_eq!(
            warnings(CSIStorageCapacity::of(&capacity), None),
            [
                "nodeTopology.matchExpressions[0].key: beta.kubernetes.io/os is deprecated since v1.14; use \"kubernetes.io/os\" instead",
                "nodeTopology.matchLabels.beta.kubernetes.io/arch: deprecated since v1.14; use \"kubernetes.io/arch\" instead",
            ]
        );
    }
}
