//! The rules for reports of volume health that declarative validation does not cover. Pods, claims and CSINodes have
//! such reports in their status.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Pod, PodStatus, PodVolumeHealth, Volume, VolumeHealthCondition};

use crate::conditions::validate_reason_format;
use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Requires each report to name one of the pod's volumes. Upstream: `validatePodVolumeStatuses`.
pub fn validate_pod(pod: &Pod, errors: &mut Errors) {
    let reports = pod.status().volume_health();
    let statuses = pod.status().volume_statuses();
    if reports.is_empty() && statuses.is_empty() {
        return;
    }

    let volumes: HashSet<&str> = pod.spec().volumes().iter().map(Volume::name).collect();
    let unknown = |name: &str, path: Path| {
        let is_unknown = !name.is_empty() && !volumes.contains(name);
        is_unknown.then(|| FieldError::not_found(path.child(PodVolumeHealth::NAME), &name.into()))
    };

    let list = Path::STATUS.child(PodStatus::VOLUME_HEALTH);
    for (i, report) in reports.iter().enumerate() {
        errors.extend(unknown(report.name(), list.index(i)));
        validate_conditions(report.health_conditions(), &list.index(i), errors);
    }

    // This field replaces the other in 1.38.
    let list = Path::STATUS.child(PodStatus::VOLUME_STATUSES);
    for (i, status) in statuses.iter().enumerate() {
        let path = list.index(i);
        errors.extend(unknown(status.name(), path));
        validate_conditions(status.health_status().health_conditions(), &path.child("healthStatus"), errors);
    }
}

/// Validates the conditions of the report at `path`. Upstream: `validateVolumeHealthConditions`.
pub fn validate_conditions(conditions: Items<&VolumeHealthCondition>, path: &Path, errors: &mut Errors) {
    let list = path.child(PodVolumeHealth::HEALTH_CONDITIONS);
    for (i, condition) in conditions.iter().enumerate() {
        validate_reason_format(condition.reason(), list.index(i).child(VolumeHealthCondition::REASON), errors);
    }
}
