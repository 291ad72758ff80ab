//! Validation and table printer for VolumeAttributesClass.

use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::table::{self, AGE, NAME};
use crate::value::{entries, text};
use kuorum_schema::Value;

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(|class, _| validate(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[NAME, table::field("DriverName", "string", "io.k8s.api.storage.v1.VolumeAttributesClass", "driverName"), AGE],
    |class, now| vec![table::name(class), text(class, "driverName").into(), table::age(class, now)],
);

/// Upstream: `ValidateVolumeAttributesClassUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    for key in ["driverName", "parameters"] {
        if new.get(key) != old.get(key) {
            errors.push(FieldError::forbidden(key, &format!("updates to {key} are forbidden.")));
        }
    }
    errors
}

/// Upstream: `ValidateVolumeAttributesClass`.
fn validate(class: &Value) -> Errors {
    let mut errors = Errors::new();
    let name = text(class, "driverName");
    if name.is_empty() {
        errors.push(FieldError::required("driverName", ""));
    } else {
        let messages = kuorum_schema::names::validate_qualified_name(&name.to_lowercase());
        crate::validators::invalid_each(crate::path::Path::new("driverName"), name, messages, &mut errors);
    }
    super::validate_parameters(class, &mut errors);
    if entries(class, "parameters").next().is_none() {
        errors.push(FieldError::required("parameters", "must contain at least one key/value pair"));
    }
    errors
}
