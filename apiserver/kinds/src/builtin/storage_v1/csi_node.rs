//! Validation and table printer for CSINode. A driver's entry is immutable except for `allocatable`.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::internal;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::validate::volumes::validate_csi_driver_name;
use crate::table::{self, AGE, NAME};
use crate::validators::{invalid_each, non_negative};
use crate::value::{equal, get, index_by, items, remove, text};

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(validate),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Drivers", "integer", "Drivers indicates the number of CSI drivers registered on the node"),
        AGE,
    ],
    |node, now| vec![table::name(node), items(node, "spec.drivers").len().into(), table::age(node, now)],
);

/// Maximum length of a driver's node ID, in bytes.
const NODE_ID_BYTES_MAX: usize = 256;

/// Upstream: `ValidateCSINode`.
fn validate(node: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("spec.drivers");
    let drivers = items(node, "spec.drivers");
    let mut seen = HashSet::new();
    for (i, driver) in drivers.iter().enumerate() {
        let path = list.index(i);
        let name = text(driver, "name");
        validate_csi_driver_name(name, path.child("name"), &mut errors);
        validate_node_id(text(driver, "nodeID"), path.child("nodeID"), &mut errors);
        non_negative(get(driver, "allocatable"), "count", &path.child("allocatable"), &mut errors);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child("name"), &name.into()));
        }
        let mut keys = HashSet::new();
        for key in items(driver, "topologyKeys") {
            let key_name = key.as_str().unwrap_or("");
            if key_name.is_empty() {
                errors.push(FieldError::required(path, ""));
            }
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(path, key));
            }
            invalid_each(path, key_name, names::validate_qualified_name(key_name), &mut errors);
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
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = validate(new, context);
    let immutable_part = |driver: &Value| {
        let mut driver = driver.clone();
        remove(&mut driver, "allocatable");
        driver
    };
    let drivers = index_by(items(new, "spec.drivers"), "name");
    for before in items(old, "spec.drivers") {
        if let Some(after) = drivers.get(text(before, "name")).copied().map(immutable_part)
            && !equal(&after, &immutable_part(before))
        {
            let rendered = internal::render("CSINodeDriver", &after);
            errors.push(FieldError::invalid_rendered("spec.drivers", &rendered, "field is immutable"));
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
            let errors = validate_update(new, &node("a", 1), &Context::default());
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
