//! Validation of a pod's reference to the group that it is scheduled with: `workloadRef` in 1.35, and
//! `schedulingGroup` since.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PodSchedulingGroup, PodSpec, WorkloadReference};
use kuorum_schema::names;

use super::validate_optional_name;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::invalid_each;

pub fn validate(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    if let Some(reference) = spec.workload_ref().present() {
        validate_workload_ref(reference, &path.child(PodSpec::WORKLOAD_REF), errors);
    }

    if let Some(group) = spec.scheduling_group().present() {
        let path = path.child(PodSpec::SCHEDULING_GROUP);
        validate_scheduling_group(group, &path, errors);
        if !spec.eviction_responders().is_empty() {
            errors.push(FieldError::forbidden(path, "may not be set when evictionResponders is set"));
        }
    }
}

/// Upstream: `validateWorkloadReference`.
fn validate_workload_ref(reference: &WorkloadReference, path: &Path, errors: &mut Errors) {
    let name = reference.name();
    let group = reference.pod_group();
    invalid_each(path.child(WorkloadReference::NAME), name, names::validate_dns1123_subdomain(name), errors);
    invalid_each(path.child(WorkloadReference::POD_GROUP), group, names::validate_dns1123_label(group), errors);
    let key_path = path.child(WorkloadReference::POD_GROUP_REPLICA_KEY);
    validate_optional_name(key_path, reference.pod_group_replica_key(), names::validate_dns1123_label, errors);
}

/// Upstream: `validateSchedulingGroup`.
fn validate_scheduling_group(group: &PodSchedulingGroup, path: &Path, errors: &mut Errors) {
    let path = path.child(PodSchedulingGroup::POD_GROUP_NAME);
    match group.pod_group_name() {
        Some(name) => invalid_each(path, name, names::validate_dns1123_subdomain(name), errors),
        None => errors.push(FieldError::invalid(path, &Value::Null, "must specify one of: `podGroupName`")),
    }
}
