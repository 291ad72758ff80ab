//! The rows of apiextensions.k8s.io/v1.

pub mod approval;
mod crd;
mod expression_rules;
mod schema_rules;
mod structural;
mod validate;

use crate::row::{Deletion, KindRow, Subresource};

const CLUSTER: KindRow = KindRow { group: "apiextensions.k8s.io", version: "v1", ..KindRow::CLUSTER };

pub const KINDS: &[KindRow] = &[KindRow {
    kind: "CustomResourceDefinition",
    plural: "customresourcedefinitions",
    singular: "customresourcedefinition",
    deletion: Deletion::AfterInstances,
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    subresources: &[Subresource::STATUS],
    hash_version: Some("v1beta1"),
    generation: true,
    unconditional_update: false,
    hooks: crd::HOOKS,
    ..CLUSTER
}];
