//! Defaulting, validation and table printer for ValidatingWebhookConfiguration and MutatingWebhookConfiguration.

use std::collections::HashSet;

use kuorum_schema::{Value, json};

use super::{rules, webhook_client};
use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::validators::optional_one_of;
use crate::value::{equal, existing, get, int, items, items_mut, set_default, text, text_set};

pub const VALIDATING: Hooks = Hooks {
    default: Some(default_validating),
    desired_state_changed: Some(|new, old| !equal(get(new, "webhooks"), get(old, "webhooks"))),
    validate_create: Some(|config, _| validate(config, &[])),
    validate_update: Some(|new, old, _| validate(new, items(old, "webhooks"))),
    warnings: Some(super::reserved_name_warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};
pub const MUTATING: Hooks = Hooks { default: Some(default_mutating), ..VALIDATING };

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column(
            "Webhooks",
            "integer",
            "Webhooks indicates the number of webhooks registered in this configuration",
        ),
        AGE,
    ],
    |config, now| vec![table::name(config), items(config, "webhooks").len().into(), table::age(config, now)],
);

fn default_validating(config: &mut Value) {
    for webhook in items_mut(config, "webhooks") {
        default_webhook(webhook);
    }
}

/// Upstream: `SetDefaults_MutatingWebhook`.
fn default_mutating(config: &mut Value) {
    for webhook in items_mut(config, "webhooks") {
        default_webhook(webhook);
        set_default(webhook, "reinvocationPolicy", "Never");
    }
}

/// Upstream: `SetDefaults_ValidatingWebhook`.
fn default_webhook(webhook: &mut Value) {
    set_default(webhook, "failurePolicy", "Fail");
    set_default(webhook, "matchPolicy", "Equivalent");
    set_default(webhook, "namespaceSelector", json!({}));
    set_default(webhook, "objectSelector", json!({}));
    set_default(webhook, "timeoutSeconds", 10);
    if let Some(service) = existing(webhook, "clientConfig").and_then(|client| existing(client, "service")) {
        set_default(service, "port", 443);
    }
    default_rules(webhook, "rules");
}

/// Defaults the scope of each rule to `*`. Upstream: `SetDefaults_Rule`.
pub fn default_rules(object: &mut Value, key: &str) {
    for rule in items_mut(object, key) {
        set_default(rule, "scope", "*");
    }
}

/// Side effect classes that are safe for dry runs.
const SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];
const V1BETA1_SIDE_EFFECTS: [&str; 4] = ["None", "NoneOnDryRun", "Some", "Unknown"];

/// Upstream: `validateValidatingWebhookConfiguration`, `validateMutatingWebhookConfiguration`.
///
/// v1beta1 allowed side effects and repeated names. An imported configuration whose `old` webhooks have them may keep
/// them.
fn validate(config: &Value, old: &[Value]) -> Errors {
    let had_side_effects = old.iter().any(|webhook| !SIDE_EFFECTS.contains(&text(webhook, "sideEffects")));
    let side_effects: &[&str] = if had_side_effects { &V1BETA1_SIDE_EFFECTS } else { &SIDE_EFFECTS };
    let had_unique_names = text_set(old, "name").len() == old.len();
    let mut errors = Errors::new();
    let list = Path::new("webhooks");
    let webhooks = items(config, "webhooks");
    let mut seen = HashSet::new();
    for (i, webhook) in webhooks.iter().enumerate() {
        let path = list.index(i);
        validate_webhook(webhook, side_effects, &path, &mut errors);
        let versions = get(webhook, "admissionReviewVersions");
        webhook_client::validate_review_versions(versions, &path.child("admissionReviewVersions"), &mut errors);
        let name = text(webhook, "name");
        if had_unique_names && !name.is_empty() && !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child("name"), &name.into()));
        }
    }
    errors
}

/// Upstream: `validateValidatingWebhook`, `validateMutatingWebhook`.
fn validate_webhook(webhook: &Value, side_effects: &[&str], path: &Path, errors: &mut Errors) {
    let name = text(webhook, "name");
    if name.is_empty() {
        errors.push(FieldError::required(path.child("name"), ""));
    } else {
        let messages = kuorum_schema::names::validate_fully_qualified_name(name);
        crate::validators::invalid_each(path.child("name"), name, messages, errors);
    }
    let rules_path = path.child("rules");
    for (i, rule) in items(webhook, "rules").iter().enumerate() {
        rules::validate_rule_with_operations(rule, &rules_path.index(i), errors);
    }
    optional_one_of(webhook, "failurePolicy", &["Fail", "Ignore"], path, errors);
    optional_one_of(webhook, "matchPolicy", &["Equivalent", "Exact"], path, errors);
    if get(webhook, "sideEffects").is_null() {
        let detail = format!("must specify one of {}", side_effects.join(", "));
        errors.push(FieldError::required(path.child("sideEffects"), &detail));
    } else {
        optional_one_of(webhook, "sideEffects", side_effects, path, errors);
    }
    if let Some(seconds) = int(webhook, "timeoutSeconds").filter(|seconds| !(1..=30).contains(seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.push(FieldError::invalid(path.child("timeoutSeconds"), &seconds.into(), detail));
    }
    rules::validate_selector(webhook, "namespaceSelector", path, errors);
    rules::validate_selector(webhook, "objectSelector", path, errors);
    optional_one_of(webhook, "reinvocationPolicy", &["IfNeeded", "Never"], path, errors);
    webhook_client::validate(get(webhook, "clientConfig"), &path.child("clientConfig"), errors);
    rules::validate_match_conditions(items(webhook, "matchConditions"), false, &path.child("matchConditions"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configuration_from_v1beta1_may_have_side_effects_and_repeated_names() {
        let webhook = json!({"name": "a.example.com", "sideEffects": "Unknown", "admissionReviewVersions": ["v1beta1"],
            "clientConfig": {"url": "https://example.com"}});
        let config = json!({"webhooks": [webhook, webhook]});
        let fields =
            |old: &[Value]| validate(&config, old).iter().map(|error| error.field.to_string()).collect::<Vec<_>>();
        assert_eq!(fields(items(&config, "webhooks")), [""; 0]);
        assert_eq!(fields(&[]), ["webhooks[0].sideEffects", "webhooks[1].sideEffects", "webhooks[1].name"]);
    }
}
