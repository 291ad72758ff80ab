//! Hooks and table printers for RoleBinding and ClusterRoleBinding.

use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::RoleBinding;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Release;

use super::validate;
use crate::field::Errors;
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::table::{self, AGE, Column, Doc, NAME, TablePrinter};

const GROUP: &str = "rbac.authorization.k8s.io";

pub const ROLE: Hooks<RoleBinding> = Hooks {
    validate_create: Some(|binding, _| validate_binding(binding, &["Role", "ClusterRole"])),
    table: Some(ROLE_TABLE),
    ..CLUSTER
};
pub const CLUSTER: Hooks<RoleBinding> = Hooks {
    default: Some(default),
    validate_create: Some(|binding, _| validate_binding(binding, &["ClusterRole"])),
    validate_update: Some(validate_update),
    table: Some(CLUSTER_TABLE),
    validate_name: super::role::validate_name,
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    validates_twice_until: Some(Change::SINGLE_UPDATE_VALIDATION),
    ..Hooks::NONE
};

const fn role_column(before: &'static str, after: &'static str) -> Column {
    Column {
        doc: Doc::Reworded { before, since: Release::new(37), after },
        ..table::column("Role", "string", "")
    }
}

const ROLE_TABLE: TablePrinter<RoleBinding> = TablePrinter::new(
    &[
        NAME,
        role_column(
            "RoleRef can reference a Role in the current namespace or a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
            "roleRef can reference a Role in the current namespace or a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
        ),
        AGE,
        table::column("Users", "string", "Users in the roleBinding").wide(),
        table::column("Groups", "string", "Groups in the roleBinding").wide(),
        table::column("ServiceAccounts", "string", "ServiceAccounts in the roleBinding").wide(),
    ],
    cells,
);

const CLUSTER_TABLE: TablePrinter<RoleBinding> = TablePrinter::new(
    &[
        NAME,
        role_column(
            "RoleRef can only reference a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
            "roleRef can only reference a ClusterRole in the global namespace. If the RoleRef cannot be resolved, the Authorizer must return an error.",
        ),
        AGE,
        table::column("Users", "string", "Users in the clusterRoleBinding").wide(),
        table::column("Groups", "string", "Groups in the clusterRoleBinding").wide(),
        table::column("ServiceAccounts", "string", "ServiceAccounts in the clusterRoleBinding").wide(),
    ],
    cells,
);

fn cells(binding: &RoleBinding, now: i64) -> Vec<Value> {
    let of_kind = |kind: &str| -> String {
        let subjects = binding.subjects().iter().filter(|s| s.kind() == kind);
        let names: Vec<String> = subjects
            .map(|s| match kind {
                "ServiceAccount" => format!("{}/{}", s.namespace(), s.name()),
                _ => s.name().to_owned(),
            })
            .collect();
        names.join(", ")
    };

    vec![
        table::name(binding),
        format!("{}/{}", binding.role_ref().kind(), binding.role_ref().name()).into(),
        table::age(binding, now),
        of_kind("User").into(),
        of_kind("Group").into(),
        of_kind("ServiceAccount").into(),
    ]
}

/// Upstream: `SetDefaults_RoleBinding`, `SetDefaults_Subject`.
fn default(binding: &mut RoleBinding) {
    binding.role_ref_mut().or_insert().api_group_mut().set_default(GROUP);
    for subject in binding.subjects_mut().items() {
        if matches!(subject.kind(), "User" | "Group") {
            subject.api_group_mut().set_default(GROUP);
        }
    }
}

fn validate_binding(binding: &RoleBinding, kinds: &[&str]) -> Errors {
    let mut errors = Errors::new();
    validate::validate_binding(binding, kinds, &mut errors);
    errors
}

fn validate_update(new: &RoleBinding, old: &RoleBinding, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate::validate_role_ref_unchanged(new, old, context.features, &mut errors);
    errors
}
