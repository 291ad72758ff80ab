//! Validation and warnings for CSIStorageCapacity. Only its quantities are mutable.

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::builtin::core_v1::node_labels;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources::quantity;
use crate::validators::{invalid_each, validate_immutable};
use crate::value::{entries, equal, get, text};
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
    let topology = get(capacity, "nodeTopology");
    node_labels::term_warnings(topology, false, &Path::new("nodeTopology"), &mut warnings);
    for (label, _) in entries(topology, "matchLabels") {
        if let Some(message) = node_labels::deprecation_message(label) {
            warnings.push(format!("nodeTopology.matchLabels.{label}: {message}"));
        }
    }
    warnings
}

/// Upstream: `ValidateCSIStorageCapacity`.
fn validate(capacity: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let topology = get(capacity, "nodeTopology");
    if topology.is_object() {
        label_selector::validate(topology, &Path::new("nodeTopology"), &mut errors);
    }
    let class = text(capacity, "storageClassName");
    invalid_each(Path::new("storageClassName"), class, names::validate_dns1123_subdomain(class), &mut errors);
    if let Some(size) = quantity(get(capacity, "capacity")).filter(|size| size.sign() < 0) {
        let rendered = size.to_string().into();
        errors.push(FieldError::invalid("capacity", &rendered, "must be greater than or equal to 0"));
    }
    errors
}

/// Upstream: `ValidateCSIStorageCapacityUpdate`.
fn validate_update(new: &Value, old: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let topology = get(new, "nodeTopology");
    if !equal(topology, get(old, "nodeTopology")) {
        let rendered = internal::render("LabelSelector", topology);
        errors.push(FieldError::invalid_rendered("nodeTopology", &rendered, "field is immutable"));
    }
    validate_immutable(
        get(new, "storageClassName"),
        get(old, "storageClassName"),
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
