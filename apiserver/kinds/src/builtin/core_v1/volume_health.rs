//! The rules for reports of volume health that declarative validation does not cover. Pods, claims and CSINodes have
//! such reports in their status.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Pod, PodStatus, PodVolumeHealth, Volume, VolumeHealthCondition};

use crate::field::{Errors, FieldError};
use crate::path::Path;

const REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of \
                      alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. \
                      'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex \
                      used for validation is '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

/// Requires each report to name one of the pod's volumes. Upstream: `validatePodVolumeHealth`.
pub fn validate_pod(pod: &Pod, errors: &mut Errors) {
    let reports = pod.status().volume_health();
    if reports.is_empty() {
        return;
    }
    let volumes: HashSet<&str> = pod.spec().volumes().iter().map(Volume::name).collect();
    let list = Path::STATUS.child(PodStatus::VOLUME_HEALTH);
    for (i, report) in reports.iter().enumerate() {
        let (name, path) = (report.name(), list.index(i));
        if !name.is_empty() && !volumes.contains(name) {
            errors.push(FieldError::not_found(path.child(PodVolumeHealth::NAME), &name.into()));
        }
        validate_conditions(report.health_conditions(), &path, errors);
    }
}

/// Validates the conditions of the report at `path`. Upstream: `validateVolumeHealthConditions`.
pub fn validate_conditions(conditions: Items<&VolumeHealthCondition>, path: &Path, errors: &mut Errors) {
    let list = path.child(PodVolumeHealth::HEALTH_CONDITIONS);
    for (i, condition) in conditions.iter().enumerate() {
        validate_reason_format(condition.reason(), list.index(i).child(VolumeHealthCondition::REASON), errors);
    }
}

/// Validates a reason unless it is empty. Upstream: `IsValidConditionReason`.
pub fn validate_reason_format(reason: &str, path: Path, errors: &mut Errors) {
    let is_well_formed = reason.starts_with(|c: char| c.is_ascii_alphabetic())
        && !reason.ends_with([',', ':'])
        && reason.chars().all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c));
    if !reason.is_empty() && !is_well_formed {
        errors.push(FieldError::invalid(path, &reason.into(), REASON));
    }
}
