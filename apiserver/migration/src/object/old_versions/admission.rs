//! Old versions of webhook configurations and admission policies, whose defaults differ.

use crate::untyped::{get_mut, items_mut, set_default, set_default_if_empty};
use kuorum_schema::{Value, json};

pub fn webhook_configuration(configuration: &mut Value) {
    for webhook in items_mut(configuration, "webhooks") {
        set_default(webhook, "failurePolicy", "Ignore");
        set_default(webhook, "matchPolicy", "Exact");
        set_default(webhook, "sideEffects", "Unknown");
        set_default(webhook, "timeoutSeconds", 30);
        set_default_if_empty(webhook, "admissionReviewVersions", || json!(["v1beta1"]));
    }
}

pub fn policy_binding_v1alpha1(binding: &mut Value) {
    if let Some(reference) = get_mut(binding, "spec.paramRef") {
        set_default(reference, "parameterNotFoundAction", "Deny");
    }
}
