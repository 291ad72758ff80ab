//! Validation of a CSINode's status, in which the kubelet reports the health of each driver's storage.

use std::collections::HashSet;

use kuorum_schema::api::storage_v1::{CSINode, CSINodeStatus, StorageHealth, StorageHealthCondition};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::conditions::validate_reason_format;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::claim_spec::ACCESS_MODES;
use crate::pod_template::validate::volumes::validate_csi_driver_name;
use crate::validators::required_one_of;
use crate::validators::{one_of, optional_one_of, required};

const CONDITIONS_MAX: usize = 16;
const REASON_BYTES_MAX: usize = 256;
const MESSAGE_BYTES_MAX: usize = 1024;

/// Upstream: `ValidateCSINodeStatusUpdate`.
pub fn validate(node: &CSINode, features: Features) -> Errors {
    let mut errors = Errors::new();
    let list = Path::STATUS.child(CSINodeStatus::STORAGE_HEALTH);
    let mut seen = HashSet::new();
    for (i, health) in node.status().storage_health().iter().enumerate() {
        if !seen.insert(health.name()) {
            errors.push(FieldError::duplicate(list.index(i), &health.name().into()));
        }
        validate_health(health, features, &list.index(i), &mut errors);
    }
    errors
}

fn validate_health(health: &StorageHealth, features: Features, path: &Path, errors: &mut Errors) {
    validate_csi_driver_name(health.name(), path.child(StorageHealth::NAME), errors);
    let conditions = health.health_conditions();
    let list = path.child(StorageHealth::HEALTH_CONDITIONS);
    if conditions.len() > CONDITIONS_MAX {
        return errors.push(FieldError::too_many(list, conditions.len(), CONDITIONS_MAX));
    }

    for (i, condition) in conditions.iter().enumerate() {
        validate_condition(condition, features, &list.index(i), errors);
    }
}

fn validate_condition(condition: &StorageHealthCondition, features: Features, path: &Path, errors: &mut Errors) {
    if features.has(Change::MORE_STORAGE_HEALTH_STATUSES) {
        let statuses = ["StorageDegraded", "StorageHealthUnknown", "StorageHealthy", "StorageUnreachable"];
        required_one_of(condition, StorageHealthCondition::STATUS, &statuses, path, errors);
    } else {
        one_of(condition, StorageHealthCondition::STATUS, &["StorageDegraded", "StorageUnreachable"], path, errors);
    }
    required(condition, StorageHealthCondition::REASON, path, errors);
    validate_reason_format(condition.reason(), path.child(StorageHealthCondition::REASON), errors);
    for (key, text, max) in [
        (StorageHealthCondition::REASON, condition.reason(), REASON_BYTES_MAX),
        (StorageHealthCondition::MESSAGE, condition.message(), MESSAGE_BYTES_MAX),
    ] {
        if text.len() > max {
            errors.push(FieldError::too_long(path.child(key), max));
        }
    }

    optional_one_of(condition, StorageHealthCondition::ACCESS_MODE, &ACCESS_MODES, path, errors);
    optional_one_of(condition, StorageHealthCondition::VOLUME_MODE, &["Filesystem", "Block"], path, errors);
}

#[cfg(test)]
mod tests {
    use kuorum_schema::{Value, json};

    use super::*;

    #[test]
    fn storage_health_is_validated() {
        let driver = |condition: Value| json!({"name": "d.io", "healthConditions": [condition]});
        let degraded = driver(json!({"status": "StorageDegraded", "reason": "Slow"}));
        for (health, expected) in [
            (json!([degraded]), ""),
            (json!([degraded, degraded]), "status.storageHealth[1]: Duplicate value: \"d.io\""),
            (json!([driver(json!({"status": "Fine", "reason": "Slow"}))]), "status: Unsupported value"),
            (json!([driver(json!({"status": "StorageDegraded"}))]), "reason: Required value"),
            (json!([driver(json!({"status": "StorageDegraded", "reason": "a b"}))]), "reason: Invalid value"),
        ] {
            let errors = validate(CSINode::of(&json!({"status": {"storageHealth": health}})), Features::default());
            let messages: String = errors.iter().map(FieldError::full_message).collect();
            assert!(messages.contains(expected) && errors.len() == usize::from(!expected.is_empty()), "{messages}");
        }
    }
}
