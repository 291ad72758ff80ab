//! The rows of admissionregistration.k8s.io/v1.

mod policy;
mod policy_rules;
mod rules;
pub mod variables;
mod webhook;
pub mod webhook_client;

use serde_json::Value;

use crate::row::{KindRow, Subresource};
use crate::value::text;

/// What is read from files at the start has names with this end.
const RESERVED_SUFFIX: &str = ".static.k8s.io";

/// A warning about a name that could hide one from a file.
fn reserved_name(object: &Value, _: Option<&Value>) -> Vec<String> {
    let warning = || {
        format!(
            "metadata.name: names ending with {RESERVED_SUFFIX:?} are reserved for static manifest-based configurations \
             and cannot be managed via the API"
        )
    };
    text(object, "metadata.name").ends_with(RESERVED_SUFFIX).then(warning).into_iter().collect()
}

const CLUSTER: KindRow =
    KindRow { configures_admission: true, group: "admissionregistration.k8s.io", version: "v1", ..KindRow::CLUSTER };

pub const KINDS: &[KindRow] = &[
    KindRow {
        kind: "MutatingAdmissionPolicy",
        plural: "mutatingadmissionpolicies",
        singular: "mutatingadmissionpolicy",
        categories: &["api-extensions"],
        hash_version: Some("v1beta1"),
        generation: true,
        unconditional_update: false,
        hooks: policy::MUTATING,
        ..CLUSTER
    },
    KindRow {
        kind: "MutatingAdmissionPolicyBinding",
        plural: "mutatingadmissionpolicybindings",
        singular: "mutatingadmissionpolicybinding",
        categories: &["api-extensions"],
        hash_version: Some("v1beta1"),
        generation: true,
        unconditional_update: false,
        hooks: policy::BINDING,
        ..CLUSTER
    },
    KindRow {
        kind: "MutatingWebhookConfiguration",
        plural: "mutatingwebhookconfigurations",
        singular: "mutatingwebhookconfiguration",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: webhook::MUTATING,
        ..CLUSTER
    },
    KindRow {
        kind: "ValidatingAdmissionPolicy",
        plural: "validatingadmissionpolicies",
        singular: "validatingadmissionpolicy",
        categories: &["api-extensions"],
        subresources: &[Subresource::STATUS],
        generation: true,
        unconditional_update: false,
        hooks: policy::VALIDATING,
        ..CLUSTER
    },
    KindRow {
        kind: "ValidatingAdmissionPolicyBinding",
        plural: "validatingadmissionpolicybindings",
        singular: "validatingadmissionpolicybinding",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: policy::BINDING,
        ..CLUSTER
    },
    KindRow {
        kind: "ValidatingWebhookConfiguration",
        plural: "validatingwebhookconfigurations",
        singular: "validatingwebhookconfiguration",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: webhook::VALIDATING,
        ..CLUSTER
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_of_files_are_told() {
        for (name, warnings) in [("a.example.com", 0), ("a.static.k8s.io", 1)] {
            assert_eq!(reserved_name(&json!({"metadata": {"name": name}}), None).len(), warnings, "{name}");
        }
    }
}
