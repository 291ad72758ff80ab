//! The resource descriptor for scheduling.k8s.io/v1alpha1, which only 1.35 has, with its rules and its conversion to
//! and from v1beta1.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::features::Release;
use kuorum_schema::value::name::{
    API_GROUP, BASIC, CONTROLLER_REF, GANG, KIND, MIN_COUNT, NAME, POD_GROUP_TEMPLATES, POD_GROUPS, POLICY,
    SCHEDULING_POLICY, SPEC,
};
use kuorum_schema::{Value, names};

use super::scheduling_v1beta1::WORKLOAD;
use crate::descriptor::ResourceDescriptor;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::path::Path;
use crate::stash::{items, rename};
use crate::validators::{invalid_each, required, validate_immutable};

const GROUPS_MAX: usize = 8;

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    since: Release::new(35),
    until: Some(Release::new(35)),
    hash_version: Some("v1alpha1"),
    declarative: false,
    unconditional_update: true,
    hooks: Hooks {
        from_storage: Some(from_beta),
        to_storage: Some(to_beta),
        validate_create: Some(|workload, _| validate(&workload[SPEC])),
        validate_update: Some(|new, old, _| validate_update(&new[SPEC], &old[SPEC])),
        ..WORKLOAD.hooks
    },
    ..WORKLOAD.in_version("v1alpha1")
}];

fn to_beta(workload: &mut Value) {
    items(workload, &[SPEC, POD_GROUPS]).for_each(|group| rename(group, &[POLICY], &[SCHEDULING_POLICY]));
    rename(workload, &[SPEC, POD_GROUPS], &[SPEC, POD_GROUP_TEMPLATES]);
}

fn from_beta(workload: &mut Value) {
    rename(workload, &[SPEC, POD_GROUP_TEMPLATES], &[SPEC, POD_GROUPS]);
    items(workload, &[SPEC, POD_GROUPS]).for_each(|group| rename(group, &[SCHEDULING_POLICY], &[POLICY]));
}

/// Upstream: `validateWorkloadSpec`.
fn validate(spec: &Value) -> Errors {
    let mut errors = Errors::new();
    if !spec[CONTROLLER_REF].is_null() {
        validate_controller(&spec[CONTROLLER_REF], &Path::SPEC.child(CONTROLLER_REF), &mut errors);
    }

    let groups = Items::<&Value>::of(&spec[POD_GROUPS]);
    let path = Path::SPEC.child(POD_GROUPS);
    match groups.len() {
        0 => errors.push(FieldError::required(path, "must have at least one item")),
        1..=GROUPS_MAX => validate_groups(groups, &path, &mut errors),
        count => errors.push(FieldError::too_many(path, count, GROUPS_MAX)),
    }
    errors
}

fn validate_controller(reference: &Value, path: &Path, errors: &mut Errors) {
    if let Some(group) = reference[API_GROUP].as_str().filter(|group| !group.is_empty()) {
        invalid_each(path.child(API_GROUP), group, names::validate_dns1123_subdomain(group), errors);
    }

    for field in [KIND, NAME] {
        let text = reference[field].as_str().unwrap_or_default();
        required(reference, field, path, errors);
        invalid_each(path.child(field), text, names::validate_path_segment_name(text), errors);
    }
}

fn validate_groups(groups: Items<&Value>, list: &Path, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (index, group) in groups.iter().enumerate() {
        let name = group[NAME].as_str().unwrap_or_default();
        let path = list.index(index);
        invalid_each(path.child(NAME), name, names::validate_dns1123_label(name), errors);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child(NAME), &name.into()));
        }
        validate_policy(&group[POLICY], &path.child(POLICY), errors);
    }
}

fn validate_policy(policy: &Value, path: &Path, errors: &mut Errors) {
    const ONE_OF: &str = "exactly one of `basic`, `gang` is required";
    let min_count = policy[GANG][MIN_COUNT].as_i64().unwrap_or(0);
    errors.push(match (policy[BASIC].is_object(), policy[GANG].is_object()) {
        (false, false) => FieldError::required(path, ONE_OF),
        (true, true) => {
            FieldError::invalid(path, &"{`basic`, `gang`}".into(), &format!("{ONE_OF}, but multiple fields are set"))
        }
        (false, true) if min_count <= 0 => {
            FieldError::invalid(path.child(GANG).child(MIN_COUNT), &min_count.into(), "must be greater than zero")
        }
        _ => return,
    });
}

fn validate_update(spec: &Value, old: &Value) -> Errors {
    let mut errors = validate(spec);
    for field in [CONTROLLER_REF, POD_GROUPS].into_iter().filter(|field| !old[*field].is_null()) {
        validate_immutable(&spec[field], &old[field], Path::root(field), &mut errors);
    }
    errors
}
