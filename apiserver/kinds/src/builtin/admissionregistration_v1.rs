//! Resource descriptors for admissionregistration.k8s.io/v1.

mod policy;
mod policy_validation;
mod rules;
pub mod variables;
mod webhook;
pub mod webhook_client;

use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;

use crate::descriptor::{ResourceDescriptor, Subresource};

/// Name suffix reserved for configurations that are loaded from static manifests at startup.
const RESERVED_SUFFIX: &str = ".static.k8s.io";

/// Warns about a name that could shadow a static manifest.
fn reserved_name_warnings(object: &Value, _: Option<&Value>) -> Vec<String> {
    let warning = || {
        format!(
            "metadata.name: names ending with {RESERVED_SUFFIX:?} are reserved for static manifest-based configurations \
             and cannot be managed via the API"
        )
    };
    PartialObjectMetadata::of(object).metadata().name().ends_with(RESERVED_SUFFIX).then(warning).into_iter().collect()
}

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    configures_admission: true,
    group: "admissionregistration.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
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
    ResourceDescriptor {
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
    ResourceDescriptor {
        kind: "MutatingWebhookConfiguration",
        plural: "mutatingwebhookconfigurations",
        singular: "mutatingwebhookconfiguration",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: webhook::MUTATING,
        ..CLUSTER
    },
    ResourceDescriptor {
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
    ResourceDescriptor {
        kind: "ValidatingAdmissionPolicyBinding",
        plural: "validatingadmissionpolicybindings",
        singular: "validatingadmissionpolicybinding",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: policy::BINDING,
        ..CLUSTER
    },
    ResourceDescriptor {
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
    use kuorum_schema::json;

    #[test]
    fn reserved_suffix_produces_a_warning() {
        for (name, warnings) in [("a.example.com", 0), ("a.static.k8s.io", 1)] {
            assert_eq!(reserved_name_warnings(&json!({"metadata": {"name": name}}), None).len(), warnings, "{name}");
        }
    }
}
