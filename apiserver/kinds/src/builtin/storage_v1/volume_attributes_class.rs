//! Validation and table printer for VolumeAttributesClass.

use kuorum_schema::api::storage_v1::VolumeAttributesClass as Class;
use kuorum_schema::changes::Change;

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<Class> = Hooks {
    validate_create: Some(|class, _| validate(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    validates_twice_until: Some(Change::SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};

const TABLE: TablePrinter<Class> = TablePrinter::new(
    &[NAME, table::field("DriverName", "string", "io.k8s.api.storage.v1.VolumeAttributesClass", "driverName"), AGE],
    |class, now| vec![table::name(class), class.driver_name().into(), table::age(class, now)],
);

/// Upstream: `ValidateVolumeAttributesClassUpdate`.
fn validate_update(new: &Class, old: &Class) -> Errors {
    let mut errors = Errors::new();
    for key in [Class::DRIVER_NAME, Class::PARAMETERS] {
        if new.get(key) != old.get(key) {
            errors.push(FieldError::forbidden(key.as_str(), &format!("updates to {key} are forbidden.")));
        }
    }
    errors
}

/// Upstream: `ValidateVolumeAttributesClass`.
fn validate(class: &Class) -> Errors {
    let mut errors = Errors::new();
    super::validate_provisioner(class.driver_name(), Path::root(Class::DRIVER_NAME), &mut errors);
    super::validate_parameters(class.parameters(), &mut errors);
    if class.parameters().is_empty() {
        errors.push(FieldError::required(Path::root(Class::PARAMETERS), "must contain at least one key/value pair"));
    }
    errors
}
