//! Validation and table printer for CSINode. A driver's entry is immutable except for `allocatable`.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::storage_v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, names};

use super::csi_node_status;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::internal;
use crate::metadata::{Pass, reset_status_metadata};
use crate::path::Path;
use crate::pod_template::validate::volumes::validate_csi_driver_name;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, non_negative};

pub const HOOKS: Hooks<CSINode> = Hooks {
    prepare_update: Some(|new, old, context| reset_status_metadata(new, old, context.subresource)),
    validate_create: Some(validate),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => csi_node_status::validate(new, context.features),
        _ => validate_update(new, old, context),
    }),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    validates_twice_until: Some(Change::MORE_SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};

const TABLE: TablePrinter<CSINode> = TablePrinter::new(
    &[
        NAME,
        table::column("Drivers", "integer", "Drivers indicates the number of CSI drivers registered on the node"),
        AGE,
    ],
    |node, now| vec![table::name(node), node.spec().drivers().len().into(), table::age(node, now)],
);

/// Go encodes an empty status, without which a JSON patch could not add a field to it.
pub fn add_empty_status(node: &mut Value) {
    CSINode::of_mut(node).status_mut().or_insert();
}

/// Maximum length of a driver's node ID, in bytes.
const NODE_ID_BYTES_MAX: usize = 256;

/// Upstream: `ValidateCSINode`.
fn validate(node: &CSINode, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("spec.drivers");
    let drivers = node.spec().drivers();
    let mut seen = HashSet::new();

    for (i, driver) in drivers.iter().enumerate() {
        let path = list.index(i);
        let name = driver.name();
        validate_csi_driver_name(name, path.child(CSINodeDriver::NAME), &mut errors);
        validate_node_id(driver.node_id(), path.child(CSINodeDriver::NODE_ID), &mut errors);
        non_negative(
            driver.allocatable(),
            VolumeNodeResources::COUNT,
            &path.child(CSINodeDriver::ALLOCATABLE),
            &mut errors,
        );

        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child(CSINodeDriver::NAME), &name.into()));
        }

        let mut keys = HashSet::new();
        for key in driver.topology_keys() {
            if key.is_empty() {
                errors.push(FieldError::required(path, ""));
            }
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(path, &key.into()));
            }
            invalid_each(path, key, names::validate_qualified_name(key), &mut errors);
        }
    }
    errors
}

/// Upstream: `validateCSINodeDriverNodeID`.
fn validate_node_id(id: &str, path: Path, errors: &mut Errors) {
    if id.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if id.len() > NODE_ID_BYTES_MAX {
        let detail = format!("must be {NODE_ID_BYTES_MAX} characters or less");
        errors.push(FieldError::invalid(path, &id.into(), &detail));
    }
}

/// Upstream: `ValidateCSINodeUpdate`.
fn validate_update(new: &CSINode, old: &CSINode, context: &Context) -> Errors {
    let mut errors = validate(new, context);
    let immutable_part = |driver: &CSINodeDriver| {
        let mut driver = driver.to_value();
        if context.features.enabled(Gate::MutableCSINodeAllocatableCount) {
            CSINodeDriver::of_mut(&mut driver).allocatable_mut().remove();
        }
        driver
    };

    let mut drivers: HashMap<&str, Vec<_>> = HashMap::new();
    for driver in new.spec().drivers() {
        drivers.entry(driver.name()).or_default().push(immutable_part(driver));
    }

    for driver in old.spec().drivers() {
        let before = immutable_part(driver);
        for after in drivers.remove(driver.name()).unwrap_or_default() {
            if !equal(CSINodeDriver::of(&after), CSINodeDriver::of(&before)) {
                let rendered = internal::render("CSINodeDriver", &after);
                errors.push(FieldError::invalid_rendered("spec.drivers", &rendered, "field is immutable"));
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn only_the_allocatable_count_is_mutable() {
        let node = |id: &str, count: i64| json!({"spec": {"drivers": [{"name": "d.io", "nodeID": id, "allocatable": {"count": count}}]}});
        let error_messages = |new: &Value| {
            let errors = validate_update(CSINode::of(new), CSINode::of(&node("a", 1)), &Context::default());
            errors.iter().map(FieldError::full_message).collect::<Vec<_>>()
        };
        assert!(error_messages(&node("a", 2)).is_empty());
        assert_eq!(
            error_messages(&node("b", 2)),
            [
                "spec.drivers: Invalid value: {\"Name\":\"d.io\",\"NodeID\":\"b\",\"TopologyKeys\":null,\"Allocatable\":null}: \
              field is immutable"
            ]
        );
    }
}
