//! Defaulting, strategy hooks and table printers for ValidatingAdmissionPolicy, MutatingAdmissionPolicy and their
//! bindings.

use std::fmt::Write;

use kuorum_schema::{Value, json};

use super::policy_validation;
use super::webhook::default_rules;
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::table::{self, AGE, NAME};
use crate::value::{child, entries, existing, get, items, set_default, text};

const POLICY: Hooks = Hooks {
    default: Some(default_policy),
    prepare_update: Some(|new, old, context| {
        if context.subresource == "status" {
            crate::metadata::reset_for_status(new, old);
        }
    }),
    validate_create: Some(policy_validation::validate_policy),
    validate_update: Some(|new, _, context| match context.subresource {
        "status" => policy_validation::validate_status(new),
        _ => policy_validation::validate_policy(new, context),
    }),
    warnings: Some(super::reserved_name_warnings),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};
pub const VALIDATING: Hooks = Hooks { table: Some(VALIDATING_TABLE), ..POLICY };
pub const MUTATING: Hooks = Hooks { table: Some(MUTATING_TABLE), ..POLICY };
pub const BINDING: Hooks = Hooks {
    default: Some(default_binding),
    validate_create: Some(policy_validation::validate_binding),
    validate_update: Some(|new, _, context| policy_validation::validate_binding(new, context)),
    warnings: Some(super::reserved_name_warnings),
    table: Some(BINDING_TABLE),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};

const PARAM_KIND: crate::hooks::Column =
    table::column("ParamKind", "string", "ParamKind specifies the kind of resources used to parameterize this policy");

const VALIDATING_TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column(
            "Validations",
            "integer",
            "Validations indicates the number of validation rules defined in this configuration",
        ),
        PARAM_KIND,
        AGE,
    ],
    |policy, now| {
        let count = items(policy, "spec.validations").len();
        vec![table::name(policy), count.into(), format_param_kind(policy).into(), table::age(policy, now)]
    },
);

const MUTATING_TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column(
            "Mutations",
            "integer",
            "Mutation indicates the number of mutations rules defined in this configuration",
        ),
        PARAM_KIND,
        AGE,
    ],
    |policy, now| {
        let count = items(policy, "spec.mutations").len();
        vec![table::name(policy), count.into(), format_param_kind(policy).into(), table::age(policy, now)]
    },
);

const BINDING_TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column(
            "PolicyName",
            "string",
            "PolicyName indicates the policy definition which the policy binding binded to",
        ),
        table::column("ParamRef", "string", "ParamRef indicates the param resource which sets the configuration param"),
        AGE,
    ],
    |binding, now| {
        vec![
            table::name(binding),
            text(binding, "spec.policyName").into(),
            format_param_ref(binding).into(),
            table::age(binding, now),
        ]
    },
);

fn format_param_kind(policy: &Value) -> String {
    let kind = get(policy, "spec.paramKind");
    if kind.is_object() { format!("{}/{}", text(kind, "apiVersion"), text(kind, "kind")) } else { "<unset>".to_owned() }
}

/// Formats a binding's `paramRef`. The scope of the parameter kind is unknown here, so a missing namespace prints as
/// `*`.
fn format_param_ref(binding: &Value) -> String {
    let reference = get(binding, "spec.paramRef");
    match (text(reference, "namespace"), text(reference, "name")) {
        (_, "") if get(reference, "selector").is_object() => format_go_selector(get(reference, "selector")),
        (_, "") => "<unset>".to_owned(),
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}

/// Formats a label selector like Go's generated `LabelSelector.String`.
fn format_go_selector(selector: &Value) -> String {
    let labels: String = entries(selector, "matchLabels")
        .map(|(key, value)| format!("{key}: {},", value.as_str().unwrap_or("")))
        .collect();
    let mut expressions = String::new();
    for expression in items(selector, "matchExpressions") {
        let values: Vec<&str> = items(expression, "values").iter().filter_map(Value::as_str).collect();
        let (key, operator) = (text(expression, "key"), text(expression, "operator"));
        let _ = write!(
            expressions,
            "LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{}],}},",
            values.join(" ")
        );
    }
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},\
         MatchExpressions:[]LabelSelectorRequirement{{{expressions}}},}}"
    )
}

/// Upstream: `SetDefaults_ValidatingAdmissionPolicySpec`.
fn default_policy(policy: &mut Value) {
    let Some(spec) = child(policy, "spec") else { return };
    set_default(spec, "failurePolicy", "Fail");
    if let Some(constraints) = existing(spec, "matchConstraints") {
        default_match_resources(constraints);
    }
}

fn default_binding(binding: &mut Value) {
    let Some(spec) = child(binding, "spec") else { return };
    if let Some(resources) = existing(spec, "matchResources") {
        default_match_resources(resources);
    }
}

/// Upstream: `SetDefaults_MatchResources`.
fn default_match_resources(resources: &mut Value) {
    set_default(resources, "matchPolicy", "Equivalent");
    set_default(resources, "namespaceSelector", json!({}));
    set_default(resources, "objectSelector", json!({}));
    default_rules(resources, "resourceRules");
    default_rules(resources, "excludeResourceRules");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn param_ref_column_is_formatted() {
        let selector = json!({"matchLabels": {"a": "b"},
            "matchExpressions": [{"key": "c", "operator": "In", "values": ["d", "e"]}]});
        for (reference, rendered) in [
            (json!(null), "<unset>"),
            (json!({"name": "n"}), "*/n"),
            (json!({"name": "n", "namespace": "ns"}), "ns/n"),
            (
                json!({"selector": selector}),
                "&LabelSelector{MatchLabels:map[string]string{a: b,},MatchExpressions:[]LabelSelectorRequirement\
                 {LabelSelectorRequirement{Key:c,Operator:In,Values:[d e],},},}",
            ),
        ] {
            assert_eq!(format_param_ref(&json!({"spec": {"paramRef": reference}})), rendered);
        }
    }
}
