//! Hooks for Role and ClusterRole.

use kuorum_schema::api::rbac_v1::ClusterRole;
use kuorum_schema::changes::Change;

use super::validate;
use crate::descriptor::Scope;
use crate::field::Errors;
use crate::hooks::Hooks;
use crate::metadata::Pass;

pub const ROLE: Hooks<ClusterRole> = Hooks {
    validate_create: Some(|role, _| validate_role(role)),
    validate_name,
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    validates_twice_until: Some(Change::SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};
pub const CLUSTER: Hooks<ClusterRole> = Hooks {
    validate_create: Some(|role, _| validate_cluster_role(role)),
    validate_name,
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    validates_twice_until: Some(Change::SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};

/// RBAC names and name prefixes may be any path segment, such as `system:node`. Upstream: `ValidateRBACName`.
pub fn validate_name(name: &str, _: bool) -> Vec<String> {
    kuorum_schema::names::validate_path_segment_name(name)
}

/// Upstream: `ValidateRole`.
fn validate_role(role: &ClusterRole) -> Errors {
    let mut errors = Errors::new();
    validate::validate_rules(role, Scope::Namespaced, &mut errors);
    errors
}

/// Upstream: `ValidateClusterRole`.
fn validate_cluster_role(role: &ClusterRole) -> Errors {
    let mut errors = Errors::new();
    validate::validate_rules(role, Scope::Cluster, &mut errors);
    validate::validate_aggregation_rule(role, &mut errors);
    errors
}
