//! Validation and warnings for CSIStorageCapacity. Only its quantities are mutable.

use kuorum_schema::Value;
use kuorum_schema::api::storage_v1::CSIStorageCapacity;
use kuorum_schema::names;

use crate::builtin::core_v1::node_labels;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources::quantity;
use crate::validators::{invalid_each, validate_immutable};
use crate::{internal, label_selector};

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(validate),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

/// Warns about deprecated node labels. Upstream: `GetWarningsForCSIStorageCapacity`.
fn warnings(capacity: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    let topology = CSIStorageCapacity::of(capacity).node_topology();
    node_labels::term_warnings(topology, false, &Path::new("nodeTopology"), &mut warnings);
    for label in topology.match_labels().keys() {
        if let Some(message) = node_labels::deprecation_message(label) {
            warnings.push(format!("nodeTopology.matchLabels.{label}: {message}"));
        }
    }
    warnings
}

/// Upstream: `ValidateCSIStorageCapacity`.
fn validate(capacity: &Value, _: &Context) -> Errors {
    let capacity = CSIStorageCapacity::of(capacity);
    let mut errors = Errors::new();
    let topology = capacity.node_topology();
    if topology.is_object() {
        label_selector::validate(topology, &Path::new("nodeTopology"), &mut errors);
    }
    let class = capacity.storage_class_name();
    invalid_each(Path::new("storageClassName"), class, names::validate_dns1123_subdomain(class), &mut errors);
    if let Some(size) = quantity(&capacity[CSIStorageCapacity::CAPACITY]).filter(|size| size.sign() < 0) {
        let rendered = size.to_string().into();
        errors.push(FieldError::invalid("capacity", &rendered, "must be greater than or equal to 0"));
    }
    errors
}

/// Upstream: `ValidateCSIStorageCapacityUpdate`.
fn validate_update(new: &Value, old: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let topology = CSIStorageCapacity::of(new).node_topology();
    if !equal(topology, CSIStorageCapacity::of(old).node_topology()) {
        let rendered = internal::render("LabelSelector", topology);
        errors.push(FieldError::invalid_rendered("nodeTopology", &rendered, "field is immutable"));
    }
    validate_immutable(
        &new[CSIStorageCapacity::STORAGE_CLASS_NAME],
        &old[CSIStorageCapacity::STORAGE_CLASS_NAME],
        Path::new("storageClassName"),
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
            warnings(&capacity, None),
            [
                "nodeTopology.matchExpressions[0].key: beta.kubernetes.io/os is deprecated since v1.14; use \"kubernetes.io/os\" instead",
                "nodeTopology.matchLabels.beta.kubernetes.io/arch: deprecated since v1.14; use \"kubernetes.io/arch\" instead",
            ]
        );
    }
}
