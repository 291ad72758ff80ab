//! Key validation and the size limit that ConfigMaps and Secrets share.

use crate::field::{Errors, FieldError};

/// Maximum total size of the values, which is below the store's entry limit. Upstream: `MaxSecretSize`.
pub const BYTES_MAX: usize = 1024 * 1024;

/// Validates a key of a data map. Upstream: `IsConfigMapKey`.
pub fn validate_key(key: &str, field: &str, errors: &mut Errors) {
    for msg in kuorum_schema::names::validate_config_map_key(key) {
        errors.push(FieldError::invalid(format!("{field}[{key}]"), &key.into(), &msg));
    }
}

/// Returns the decoded length of a base64 value.
pub fn decoded_len(value: &str) -> usize {
    value.trim_end_matches('=').len() * 3 / 4
}
