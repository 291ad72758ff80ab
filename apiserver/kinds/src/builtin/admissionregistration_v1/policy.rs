//! Defaulting, strategy hooks and table printers for ValidatingAdmissionPolicy, MutatingAdmissionPolicy and their
//! bindings. The fields that both kinds have are accessed through the validating one.

use std::fmt::Write;

use kuorum_schema::api::admissionregistration_v1::{
    MatchResources, MutatingAdmissionPolicy, ValidatingAdmissionPolicy as Policy,
    ValidatingAdmissionPolicyBinding as Binding,
};
use kuorum_schema::api::meta_v1::LabelSelector;
use kuorum_schema::features::Release;
use kuorum_schema::json;

use super::{policy_validation, reserved_names};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::table::{self, AGE, Column, Doc, NAME, TablePrinter};

const POLICY: Hooks<Policy> = Hooks {
    default: Some(default_policy),
    prepare_update: Some(|new, old, context| {
        if context.subresource == "status" {
            crate::metadata::reset_for_status(new, old);
        }
    }),
    validate_create: Some(|new, context| {
        reserved_names::reject(new, context, policy_validation::validate_policy(new, None, context))
    }),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => policy_validation::validate_status(new, context),
        _ => policy_validation::validate_policy(new, Some(old), context),
    }),
    warnings: Some(|new, _| reserved_names::warnings(new)),
    update_passes: &[Pass::MetadataCreate],
    status_passes: &[],
    allow_any_finalizer: true,
    ..Hooks::NONE
};
pub const VALIDATING: Hooks<Policy> = Hooks { table: Some(VALIDATING_TABLE), ..POLICY };
pub const MUTATING: Hooks<Policy> = Hooks { table: Some(MUTATING_TABLE), ..POLICY };
pub const BINDING: Hooks<Binding> = Hooks {
    default: Some(default_binding),
    validate_create: Some(|new, context| {
        reserved_names::reject(new, context, policy_validation::validate_binding(new, context))
    }),
    validate_update: Some(|new, _, context| policy_validation::validate_binding(new, context)),
    warnings: Some(|new, _| reserved_names::warnings(new)),
    table: Some(BINDING_TABLE),
    update_passes: &[Pass::MetadataCreate],
    allow_any_finalizer: true,
    ..Hooks::NONE
};

const PARAM_KIND: Column =
    table::column("ParamKind", "string", "ParamKind specifies the kind of resources used to parameterize this policy");

const VALIDATING_TABLE: TablePrinter<Policy> = TablePrinter::new(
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
        let count = policy.spec().validations().len();
        vec![table::name(policy), count.into(), format_param_kind(policy).into(), table::age(policy, now)]
    },
);

const MUTATING_TABLE: TablePrinter<Policy> = TablePrinter::new(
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
        let count = MutatingAdmissionPolicy::of(policy).spec().mutations().len();
        vec![table::name(policy), count.into(), format_param_kind(policy).into(), table::age(policy, now)]
    },
);

const PARAM_REF_DOC: Doc = Doc::Reworded {
    before: "ParamRef indicates the param resource which sets the configration param",
    since: Release::new(35),
    after: "ParamRef indicates the param resource which sets the configuration param",
};

const BINDING_TABLE: TablePrinter<Binding> = TablePrinter::new(
    &[
        NAME,
        table::column(
            "PolicyName",
            "string",
            "PolicyName indicates the policy definition which the policy binding binded to",
        ),
        Column {
            name: "ParamRef",
            kind: "string",
            format: "",
            doc: PARAM_REF_DOC,
            priority: 0,
        },
        AGE,
    ],
    |binding, now| {
        vec![
            table::name(binding),
            binding.spec().policy_name().into(),
            format_param_ref(binding).into(),
            table::age(binding, now),
        ]
    },
);

fn format_param_kind(policy: &Policy) -> String {
    let kind = policy.spec().param_kind();
    if kind.is_object() {
        format!("{}/{}", kind.api_version(), kind.kind())
    } else {
        "<unset>".to_owned()
    }
}

/// Formats a binding's `paramRef`. The scope of the parameter kind is unknown here, so a missing namespace prints as
/// `*`.
fn format_param_ref(binding: &Binding) -> String {
    let reference = binding.spec().param_ref();
    match (reference.namespace(), reference.name()) {
        (_, "") if reference.selector().is_object() => format_go_selector(reference.selector()),
        (_, "") => "<unset>".to_owned(),
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}

/// Formats a label selector like Go's generated `LabelSelector.String`.
fn format_go_selector(selector: &LabelSelector) -> String {
    let labels: String = selector
        .match_labels()
        .iter()
        .map(|(key, value)| format!("{key}: {value},"))
        .collect();

    let mut expressions = String::new();
    for expression in selector.match_expressions() {
        let values: Vec<&str> = expression.values().iter().collect();
        let key = expression.key();
        let operator = expression.operator();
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
fn default_policy(policy: &mut Policy) {
    let spec = policy.spec_mut().or_insert();
    spec.failure_policy_mut().set_default("Fail");
    if let Some(constraints) = spec.match_constraints_mut().existing() {
        default_match_resources(constraints);
    }
}

fn default_binding(binding: &mut Binding) {
    let spec = binding.spec_mut().or_insert();
    if let Some(resources) = spec.match_resources_mut().existing() {
        default_match_resources(resources);
    }
}

/// Upstream: `SetDefaults_MatchResources`.
fn default_match_resources(resources: &mut MatchResources) {
    resources.match_policy_mut().set_default("Equivalent");
    resources.namespace_selector_mut().set_default(json!({}));
    resources.object_selector_mut().set_default(json!({}));
    resources
        .resource_rules_mut()
        .items()
        .for_each(|rule| rule.scope_mut().set_default("*"));
    resources
        .exclude_resource_rules_mut()
        .items()
        .for_each(|rule| rule.scope_mut().set_default("*"));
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
            assert_eq!(format_param_ref(Binding::of(&json!({"spec": {"paramRef": reference}}))), rendered);
        }
    }
}
