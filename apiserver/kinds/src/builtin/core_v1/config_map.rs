//! Validation and table printer for ConfigMap.

use kuorum_schema::api::core_v1::ConfigMap;

use super::data;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<ConfigMap> = Hooks {
    validate_create: Some(validate),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    ..Hooks::NONE
};

const TABLE: TablePrinter<ConfigMap> = TablePrinter::new(
    &[NAME, table::field("Data", "string", "io.k8s.api.core.v1.ConfigMap", "data"), AGE],
    |map, now| {
        let count = map.data().len() + map.binary_data().len();
        vec![table::name(map), count.into(), table::age(map, now)]
    },
);

/// Upstream: `ValidateConfigMap`.
fn validate(map: &ConfigMap, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let mut bytes = 0;
    for (key, value) in map.data().iter() {
        data::validate_key(key, "data", &mut errors);
        if map.binary_data().contains_key(key) {
            let detail = "duplicate of key present in binaryData";
            errors.push(FieldError::invalid(format!("data[{key}]"), &key.into(), detail));
        }
        bytes += value.len();
    }

    for (key, value) in map.binary_data().iter() {
        data::validate_key(key, "binaryData", &mut errors);
        bytes += data::decoded_len(value);
    }
    if bytes > data::BYTES_MAX {
        errors.push(FieldError::too_long("[]", data::BYTES_MAX));
    }
    errors
}

/// Upstream: `ValidateConfigMapUpdate`.
fn validate_update(new: &ConfigMap, old: &ConfigMap, _: &Context) -> Errors {
    let mut errors = Errors::new();
    if old.immutable() == Some(true) {
        if new.immutable() != Some(true) {
            errors.push(FieldError::forbidden(
                Path::root(ConfigMap::IMMUTABLE),
                "field is immutable when `immutable` is set",
            ));
        }

        // Upstream tells an empty map from the nil one that it has stored, but defaults `data` to an empty one.
        let is_binary_changed = new.as_sent(ConfigMap::BINARY_DATA) != old.binary_data().raw();
        for (key, is_changed) in [("data", new.data() != old.data()), ("binaryData", is_binary_changed)] {
            if is_changed {
                errors.push(FieldError::forbidden(key, "field is immutable when `immutable` is set"));
            }
        }
    }
    errors
}
