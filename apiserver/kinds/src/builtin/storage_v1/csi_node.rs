//! CSINode: the drivers that a node has. A driver's entry never changes, but for how many volumes it can take.

use std::collections::HashSet;

use kuorum_schema::names;
use serde_json::Value;

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::internal;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::validate::volumes::csi_driver_name;
use crate::rules::{invalid_each, non_negative};
use crate::table::{self, AGE, NAME};
use crate::value::{equal, get, index_by, items, remove, text};

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(validate),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    update_passes: &[Pass::Create],
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::own("Drivers", "integer", "Drivers indicates the number of CSI drivers registered on the node"),
        AGE,
    ],
    |node, now| vec![table::name(node), items(node, "spec.drivers").len().into(), table::age(node, now)],
);

/// Longest name that a driver has for a node, in bytes.
const NODE_ID_BYTES_MAX: usize = 256;

fn validate(node: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("spec.drivers");
    let drivers = items(node, "spec.drivers");
    let mut seen = HashSet::new();
    for (i, driver) in drivers.iter().enumerate() {
        let path = list.index(i);
        let name = text(driver, "name");
        csi_driver_name(name, path.child("name"), &mut errors);
        node_id(text(driver, "nodeID"), path.child("nodeID"), &mut errors);
        non_negative(get(driver, "allocatable"), "count", &path.child("allocatable"), &mut errors);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child("name"), &name.into()));
        }
        let mut keys = HashSet::new();
        for key in items(driver, "topologyKeys") {
            let shown = key.as_str().unwrap_or("");
            if shown.is_empty() {
                errors.push(FieldError::required(path, ""));
            }
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(path, key));
            }
            invalid_each(path, shown, names::qualified_name(shown), &mut errors);
        }
    }
    errors
}

fn node_id(id: &str, path: Path, errors: &mut Errors) {
    if id.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if id.len() > NODE_ID_BYTES_MAX {
        let detail = format!("must be {NODE_ID_BYTES_MAX} characters or less");
        errors.push(FieldError::invalid(path, &id.into(), &detail));
    }
}

fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = validate(new, context);
    let fixed = |driver: &Value| {
        let mut driver = driver.clone();
        remove(&mut driver, "allocatable");
        driver
    };
    let drivers = index_by(items(new, "spec.drivers"), "name");
    for before in items(old, "spec.drivers") {
        if let Some(after) = drivers.get(text(before, "name")).copied().map(fixed)
            && !equal(&after, &fixed(before))
        {
            let shown = internal::show("CSINodeDriver", &after);
            errors.push(FieldError::invalid_shown("spec.drivers", &shown, "field is immutable"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_driver_changes_its_count_alone() {
        let node = |id: &str, count: i64| json!({"spec": {"drivers": [{"name": "d.io", "nodeID": id, "allocatable": {"count": count}}]}});
        let complaints = |new: &Value| {
            let errors = validate_update(new, &node("a", 1), &Context::default());
            errors.iter().map(FieldError::full).collect::<Vec<_>>()
        };
        assert!(complaints(&node("a", 2)).is_empty());
        assert_eq!(
            complaints(&node("b", 2)),
            [
                "spec.drivers: Invalid value: {\"Name\":\"d.io\",\"NodeID\":\"b\",\"TopologyKeys\":null,\"Allocatable\":null}: \
              field is immutable"
            ]
        );
    }
}
