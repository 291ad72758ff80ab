//! Resource descriptors for admissionregistration.k8s.io/v1alpha1, where only the mutating policies are left. They have
//! the fields of v1, and one more default.

use kuorum_schema::Value;
use kuorum_schema::api::admissionregistration_v1::MutatingAdmissionPolicyBinding;

use super::admissionregistration_v1::{MUTATING_BINDING, MUTATING_POLICY};
use crate::descriptor::{ResourceDescriptor, deprecated_version};
use crate::hooks::Hooks;

const BINDING: ResourceDescriptor = ResourceDescriptor {
    hooks: Hooks { default: Some(default_binding), ..MUTATING_BINDING.hooks },
    ..MUTATING_BINDING.in_version("v1alpha1")
};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(
        kept MUTATING_POLICY.in_version("v1alpha1"),
        "admissionregistration.k8s.io/v1alpha1 MutatingAdmissionPolicy",
        35,
        38
    ),
    deprecated_version!(kept BINDING, "admissionregistration.k8s.io/v1alpha1 MutatingAdmissionPolicyBinding", 35, 38),
];

fn default_binding(binding: &mut Value) {
    if let Some(default) = MUTATING_BINDING.hooks.default {
        default(binding);
    }
    let spec = MutatingAdmissionPolicyBinding::of_mut(binding).spec_mut().existing();
    if let Some(reference) = spec.and_then(|spec| spec.param_ref_mut().existing()) {
        reference.parameter_not_found_action_mut().set_default("Deny");
    }
}
