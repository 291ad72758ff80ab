//! Defaulting, validation and table printer for ValidatingWebhookConfiguration and MutatingWebhookConfiguration.
//! Both are accessed as the latter, which only adds `reinvocationPolicy`.

use std::collections::HashSet;

use kuorum_cel::Libraries;
use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1::{MutatingWebhook, MutatingWebhookConfiguration as Configuration};
use kuorum_schema::api::meta_v1::LabelSelector;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::{Value, json};

use super::{reserved_names, rules, webhook_client};
use crate::builtin::{authentication_v1, authorization_v1};
use crate::descriptor::{Backend, ResourceDescriptor};
use crate::equality::identical_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::label_selector::{self, AllowedValues};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::optional_one_of;

pub const VALIDATING: Hooks<Configuration> = Hooks {
    default: Some(default_validating),
    desired_state_changed: Some(|new, old| !identical_field(new, old, Configuration::WEBHOOKS)),
    validate_create: Some(|new, context| {
        reserved_names::reject(new, context, validate(new, Items::of(&Value::Null), context.features))
    }),
    validate_update: Some(|new, old, context| validate(new, old.webhooks(), context.features)),
    warnings: Some(|new, _| reserved_names::warnings(new)),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    allow_any_finalizer: true,
    ..Hooks::NONE
};
pub const MUTATING: Hooks<Configuration> = Hooks { default: Some(default_mutating), ..VALIDATING };

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.enabled(Gate::ExcludeAdmissionWebhookVirtualResources) {
        descriptor.hooks.warnings =
            Some(|new, _| [reserved_names::warnings(new), review_warnings(Configuration::of(new))].concat());
    }
}

/// Warns about rules that name token or access reviews, which webhooks do not receive. Upstream:
/// `warningsForExcludedRules`.
fn review_warnings(configuration: &Configuration) -> Vec<String> {
    let reviews = authentication_v1::KINDS.iter().chain(authorization_v1::KINDS);
    let reviews = reviews.filter(|kind| kind.backend == Backend::Review);
    let mut warnings = Vec::new();

    for (i, webhook) in configuration.webhooks().iter().enumerate() {
        for (j, rule) in webhook.rules().iter().enumerate() {
            let groups = rule.api_groups();
            let resources = rule.resources();
            let named = reviews
                .clone()
                .filter(|kind| groups.contains(kind.group) && resources.contains(kind.plural));
            warnings.extend(named.map(|kind| {
                format!(
                    "webhooks[{i}].rules[{j}]: {}.{} is excluded from admission webhooks; this rule will have no effect",
                    kind.plural, kind.group
                )
            }));
        }
    }
    warnings
}

const TABLE: TablePrinter<Configuration> = TablePrinter::new(
    &[
        NAME,
        table::column(
            "Webhooks",
            "integer",
            "Webhooks indicates the number of webhooks registered in this configuration",
        ),
        AGE,
    ],
    |config, now| vec![table::name(config), config.webhooks().len().into(), table::age(config, now)],
);

fn default_validating(config: &mut Configuration) {
    for webhook in config.webhooks_mut().items() {
        default_webhook(webhook);
    }
}

/// Upstream: `SetDefaults_MutatingWebhook`.
fn default_mutating(config: &mut Configuration) {
    for webhook in config.webhooks_mut().items() {
        default_webhook(webhook);
        webhook.reinvocation_policy_mut().set_default("Never");
    }
}

/// Upstream: `SetDefaults_ValidatingWebhook`.
fn default_webhook(webhook: &mut MutatingWebhook) {
    webhook.failure_policy_mut().set_default("Fail");
    webhook.match_policy_mut().set_default("Equivalent");
    webhook.namespace_selector_mut().set_default(json!({}));
    webhook.object_selector_mut().set_default(json!({}));
    webhook.timeout_seconds_mut().set_default(10);

    if let Some(service) = webhook
        .client_config_mut()
        .existing()
        .and_then(|client| client.service_mut().existing())
    {
        service.port_mut().set_default(443);
    }
    webhook.rules_mut().items().for_each(|rule| rule.scope_mut().set_default("*"));
}

/// Side effect classes that are safe for dry runs.
const SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];
const V1BETA1_SIDE_EFFECTS: [&str; 4] = ["None", "NoneOnDryRun", "Some", "Unknown"];

/// Upstream: `validateValidatingWebhookConfiguration`, `validateMutatingWebhookConfiguration`.
///
/// v1beta1 allowed side effects, repeated names and any value in a selector. An imported configuration whose `old`
/// webhooks have them may keep them.
fn validate(config: &Configuration, old: Items<&MutatingWebhook>, features: Features) -> Errors {
    let had_side_effects = old
        .iter()
        .any(|webhook| !SIDE_EFFECTS.contains(&webhook.side_effects().unwrap_or_default()));
    let side_effects: &[&str] = if had_side_effects { &V1BETA1_SIDE_EFFECTS } else { &SIDE_EFFECTS };
    let selectors = old
        .iter()
        .flat_map(|webhook| [webhook.namespace_selector(), webhook.object_selector()]);
    let allowed_values = AllowedValues::replacing(selectors);
    let had_unique_names = old.iter().map(MutatingWebhook::name).collect::<HashSet<_>>().len() == old.len();
    let mut errors = Errors::new();
    let list = Path::root(Configuration::WEBHOOKS);
    let webhooks = config.webhooks();

    // Stored conditions may have been written by a release with other CEL libraries.
    let keeps_conditions = webhooks
        .iter()
        .map(MutatingWebhook::match_conditions)
        .eq(old.iter().map(MutatingWebhook::match_conditions));

    let mut seen = HashSet::new();
    for (i, webhook) in webhooks.iter().enumerate() {
        let path = list.index(i);
        validate_webhook(webhook, side_effects, allowed_values, &path, &mut errors);
        if !keeps_conditions {
            let list = path.child(MutatingWebhook::MATCH_CONDITIONS);
            let libraries = Libraries::for_new_expressions(features);
            let has_params = false;
            rules::validate_match_conditions(webhook.match_conditions(), has_params, libraries, &list, &mut errors);
        }

        let versions = webhook.admission_review_versions();
        webhook_client::validate_review_versions(
            versions,
            &path.child(MutatingWebhook::ADMISSION_REVIEW_VERSIONS),
            &mut errors,
        );

        let name = webhook.name();
        if had_unique_names && !name.is_empty() && !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child(MutatingWebhook::NAME), &name.into()));
        }
    }
    errors
}

/// Upstream: `validateValidatingWebhook`, `validateMutatingWebhook`.
fn validate_webhook(
    webhook: &MutatingWebhook,
    side_effects: &[&str],
    allowed_values: AllowedValues,
    path: &Path,
    errors: &mut Errors,
) {
    let name = webhook.name();
    if name.is_empty() {
        errors.push(FieldError::required(path.child(MutatingWebhook::NAME), ""));
    } else {
        let messages = kuorum_schema::names::validate_fully_qualified_name(name);
        crate::validators::invalid_each(path.child(MutatingWebhook::NAME), name, messages, errors);
    }

    let rules_path = path.child(MutatingWebhook::RULES);
    for (i, rule) in webhook.rules().iter().enumerate() {
        rules::validate_rule_with_operations(rule, &rules_path.index(i), errors);
    }

    optional_one_of(webhook, MutatingWebhook::FAILURE_POLICY, &["Fail", "Ignore"], path, errors);
    optional_one_of(webhook, MutatingWebhook::MATCH_POLICY, &["Equivalent", "Exact"], path, errors);
    if webhook.side_effects().is_none() {
        let detail = format!("must specify one of {}", side_effects.join(", "));
        errors.push(FieldError::required(path.child(MutatingWebhook::SIDE_EFFECTS), &detail));
    } else {
        optional_one_of(webhook, MutatingWebhook::SIDE_EFFECTS, side_effects, path, errors);
    }

    if let Some(seconds) = webhook.timeout_seconds().filter(|seconds| !(1..=30).contains(seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.push(FieldError::invalid(path.child(MutatingWebhook::TIMEOUT_SECONDS), &seconds.into(), detail));
    }
    for key in [MutatingWebhook::NAMESPACE_SELECTOR, MutatingWebhook::OBJECT_SELECTOR] {
        label_selector::validate_with(LabelSelector::of(&webhook[key]), allowed_values, &path.child(key), errors);
    }

    optional_one_of(webhook, MutatingWebhook::REINVOCATION_POLICY, &["IfNeeded", "Never"], path, errors);
    webhook_client::validate(webhook.client_config(), &path.child(MutatingWebhook::CLIENT_CONFIG), errors);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configuration_from_v1beta1_may_have_side_effects_and_repeated_names() {
        let webhook = json!({"name": "a.example.com", "sideEffects": "Unknown", "admissionReviewVersions": ["v1beta1"],
            "clientConfig": {"url": "https://example.com"}});
        let config = json!({"webhooks": [webhook, webhook]});
        let fields = |old: &Value| {
            validate(Configuration::of(&config), Items::of(old), Features::default())
                .iter()
                .map(|error| error.field.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(fields(&config["webhooks"]), [""; 0]);
        assert_eq!(fields(&Value::Null), ["webhooks[0].sideEffects", "webhooks[1].sideEffects", "webhooks[1].name"]);
    }
}
