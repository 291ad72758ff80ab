//! Validation of admission policies and their bindings. Upstream: `pkg/apis/admissionregistration/validation`.

use std::collections::HashSet;

use kuorum_cel::Libraries;
use kuorum_cel::check::{Scope, Type, Variables, check_type};
use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1::{
    AuditAnnotation, ExpressionWarning, JSONPatch, MatchResources, MutatingAdmissionPolicySpec as MutatingSpec,
    Mutation, NamedRuleWithOperations, ParamKind, ParamRef, RuleWithOperations, ValidatingAdmissionPolicy as Policy,
    ValidatingAdmissionPolicyBinding as Binding, ValidatingAdmissionPolicyBindingSpec,
    ValidatingAdmissionPolicySpec as PolicySpec, ValidatingAdmissionPolicyStatus, Validation, Variable,
};
use kuorum_schema::messages::abbreviate;
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::{rules, variables};
use crate::crd::json_path::JsonPath;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::internal;
use crate::path::Path;
use crate::validators::{invalid_each, invalid_joined, optional_one_of, required, required_one_of};

const FAILURE_POLICIES: [&str; 2] = ["Fail", "Ignore"];
const REINVOCATION_POLICIES: [&str; 2] = ["IfNeeded", "Never"];
const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
/// The fields of either kind of policy that hold expressions, apart from the match conditions.
const EXPRESSION_LISTS: [Name; 4] =
    [PolicySpec::VARIABLES, PolicySpec::VALIDATIONS, PolicySpec::AUDIT_ANNOTATIONS, MutatingSpec::MUTATIONS];
const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_BYTES_MAX: usize = 5 * 1024;

/// Upstream: `validateValidatingAdmissionPolicySpec`, `validateMutatingAdmissionPolicySpec`.
pub fn validate_policy(policy: &Policy, old: Option<&Policy>, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let mutating = policy.kind() == "MutatingAdmissionPolicy";
    let spec = policy.spec();
    let path = Path::SPEC;
    optional_one_of(spec, PolicySpec::FAILURE_POLICY, &FAILURE_POLICIES, &path, &mut errors);

    let has_params = spec.param_kind().is_object();
    if has_params {
        validate_param_kind(spec.param_kind(), &path.child(PolicySpec::PARAM_KIND), &mut errors);
    }

    if spec.match_constraints().is_object() {
        let constraints = spec.match_constraints();
        let path = path.child(PolicySpec::MATCH_CONSTRAINTS);
        validate_match_resources(constraints, &path, &mut errors);
        if constraints.resource_rules().is_empty() {
            errors.push(FieldError::required(path.child(MatchResources::RESOURCE_RULES), ""));
        }
        if mutating {
            rules::validate_mutating_operations(constraints, &path, &mut errors);
        }
    } else {
        errors.push(FieldError::required(path.child(PolicySpec::MATCH_CONSTRAINTS), ""));
    }

    let libraries = Libraries::for_new_expressions(context.features);
    // Stored expressions may have been written by a release with other CEL libraries.
    let is_stored = |key: Name| old.is_some_and(|old| equal_field(spec, old.spec(), key));
    if !is_stored(PolicySpec::MATCH_CONDITIONS) || !is_stored(PolicySpec::PARAM_KIND) {
        rules::validate_match_conditions(
            spec.match_conditions(),
            has_params,
            libraries,
            &path.child(PolicySpec::MATCH_CONDITIONS),
            &mut errors,
        );
    }

    let keeps_expressions = old.is_some_and(|old| EXPRESSION_LISTS.into_iter().all(|key| spec[key] == old.spec()[key]));
    let libraries = if keeps_expressions {
        Libraries::for_stored_expressions(context.features)
    } else {
        libraries
    };
    let names = variables::untyped(has_params);
    let declared =
        self::validate_variables(spec.variables(), names, libraries, &path.child(PolicySpec::VARIABLES), &mut errors);
    // In a validating policy without variables, `variables` itself is undeclared.
    let declared = (mutating || !spec.variables().is_empty()).then_some(&declared);
    let scope = Scope {
        names,
        typed: variables::typed(),
        variables: declared,
        libraries,
        ..Scope::default()
    };

    if mutating {
        validate_mutations(
            MutatingSpec::of(spec).mutations(),
            &scope,
            &path.child(MutatingSpec::MUTATIONS),
            &mut errors,
        );
        required_one_of(spec, MutatingSpec::REINVOCATION_POLICY, &REINVOCATION_POLICIES, &path, &mut errors);
    } else {
        validate_validations_and_annotations(policy, &scope, &path, &mut errors);
    }
    errors
}

/// Upstream: `validateValidatingAdmissionPolicyStatus`.
pub fn validate_status(policy: &Policy, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let status = policy.status();
    let path = Path::STATUS;
    let list = path.child("typeChecking.expressionWarnings");
    for (i, warning) in status.type_checking().expression_warnings().iter().enumerate() {
        let path = list.index(i);
        required(warning, ExpressionWarning::WARNING, &path, &mut errors);
        validate_field_ref(warning.field_ref().trim(), path.child(ExpressionWarning::FIELD_REF), &mut errors);
    }

    crate::conditions::validate(
        status.conditions(),
        &path.child(ValidatingAdmissionPolicyStatus::CONDITIONS),
        context.features,
        &mut errors,
    );
    errors
}

/// Upstream: `validateFieldRef`.
fn validate_field_ref(reference: &str, path: Path, errors: &mut Errors) {
    if reference.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if let Err(cause) = JsonPath::parse(reference) {
        errors.push(FieldError::invalid(path, &reference.into(), &format!("invalid JSONPath: {cause}")));
    }
}

/// Upstream: `validateParamKind`.
fn validate_param_kind(kind: &ParamKind, path: &Path, errors: &mut Errors) {
    let api_version = kind.api_version();
    let field_path = path.child(ParamKind::API_VERSION);
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));

    if api_version.is_empty() {
        errors.push(FieldError::required(field_path, ""));
    } else if version.contains('/') {
        let detail = format!("unexpected GroupVersion string: {api_version}");
        errors.push(FieldError::invalid(field_path, &api_version.into(), &detail));
    } else {
        if !group.is_empty() {
            invalid_joined(field_path, group, names::validate_dns1123_subdomain(group), errors);
        }

        if version.is_empty() {
            errors.push(FieldError::invalid(field_path, &api_version.into(), "version must be specified"));
        } else {
            invalid_joined(field_path, version, names::validate_dns1035_label(version), errors);
        }
    }

    let name = kind.kind();
    let field_path = path.child(ParamKind::KIND);
    if name.is_empty() {
        errors.push(FieldError::required(field_path, ""));
        return;
    }

    let messages = names::validate_dns1035_label(&name.to_lowercase());
    if !messages.is_empty() {
        let detail = format!("may have mixed case, but should otherwise match: {}", messages.join(","));
        errors.push(FieldError::invalid(field_path, &name.into(), &detail));
    }
}

/// Upstream: `validateMatchResources`.
fn validate_match_resources(resources: &MatchResources, path: &Path, errors: &mut Errors) {
    optional_one_of(resources, MatchResources::MATCH_POLICY, &["Equivalent", "Exact"], path, errors);
    for (key, selector) in
        [("namespaceSelector", resources.namespace_selector()), ("objectSelector", resources.object_selector())]
    {
        if selector.is_object() {
            crate::label_selector::validate(selector, &path.child(key), errors);
        } else {
            errors.push(FieldError::required(path.child(key), ""));
        }
    }

    for (key, rules) in
        [("resourceRules", resources.resource_rules()), ("excludeResourceRules", resources.exclude_resource_rules())]
    {
        let list = path.child(key);
        for (i, rule) in rules.iter().enumerate() {
            let path = list.index(i);
            validate_resource_names(
                rule.resource_names(),
                &path.child(NamedRuleWithOperations::RESOURCE_NAMES),
                errors,
            );
            rules::validate_rule_with_operations(RuleWithOperations::of(rule), &path, errors);
        }
    }
}

fn validate_resource_names(list: Items<&str>, path: &Path, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (i, name) in list.iter().enumerate() {
        invalid_each(path.index(i), name, names::validate_path_segment_name(name), errors);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.index(i), &name.into()));
        }
    }
}

/// Validates a policy's variables and returns their types. Each variable may reference the earlier ones. Upstream:
/// `validateVariable`.
fn validate_variables(
    list: Items<&Variable>,
    names: &[&str],
    libraries: Libraries,
    path: &Path,
    errors: &mut Errors,
) -> Variables {
    let mut declared = Variables::default();
    for (i, variable) in list.iter().enumerate() {
        let path = path.index(i);
        let name = variable.name();
        if name.trim().is_empty() {
            errors.push(FieldError::required(path.child(Variable::NAME), "name is not specified"));
        } else if !is_cel_identifier(name) {
            let detail = "must be a valid CEL identifier";
            errors.push(FieldError::invalid(path.child(Variable::NAME), &name.into(), detail));
        }

        let scope = Scope {
            names,
            typed: variables::typed(),
            variables: Some(&declared),
            libraries,
            ..Scope::default()
        };
        let cel_type = validate_expression_field(variable.expression(), &scope, &[], &path, errors);
        if !variable.expression().trim().is_empty() {
            declared.declare(name, cel_type);
        }
    }
    declared
}

/// Upstream: `isCELIdentifier`.
fn is_cel_identifier(name: &str) -> bool {
    const RESERVED: [&str; 20] = [
        "as",
        "break",
        "const",
        "continue",
        "else",
        "false",
        "for",
        "function",
        "if",
        "import",
        "in",
        "let",
        "loop",
        "namespace",
        "null",
        "package",
        "return",
        "true",
        "var",
        "void",
    ];

    let mut chars = name.chars();
    chars.next().is_some_and(|c| c.is_ascii_alphabetic() || c == '_')
        && chars.all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !RESERVED.contains(&name)
        && name != "while"
}

/// Type-checks the required `expression` field below `path` and returns its type. An empty `expected` allows any type.
fn validate_expression_field(source: &str, scope: &Scope, expected: &[Type], path: &Path, errors: &mut Errors) -> Type {
    let field_path = path.child("expression");
    if source.trim().is_empty() {
        errors.push(FieldError::required(field_path, "expression is not specified"));
        return Type::Unchecked;
    }
    rules::validate_expression(source, scope, expected, field_path, errors)
}

fn validate_validations_and_annotations(policy: &Policy, scope: &Scope, path: &Path, errors: &mut Errors) {
    let spec = policy.spec();
    let validations = spec.validations();
    let annotations = spec.audit_annotations();
    if validations.is_empty() && annotations.is_empty() {
        let detail = "validations or auditAnnotations must contain at least one item";
        errors.push(FieldError::required(path.child(PolicySpec::VALIDATIONS), detail));
        errors.push(FieldError::required(path.child(PolicySpec::AUDIT_ANNOTATIONS), detail));
        return;
    }

    let list = path.child(PolicySpec::VALIDATIONS);
    for (i, validation) in validations.iter().enumerate() {
        self::validate_validation(validation, scope, &list.index(i), errors);
    }

    let list = path.child(PolicySpec::AUDIT_ANNOTATIONS);
    if annotations.len() > ANNOTATIONS_MAX {
        let rendered = internal::render_list("AuditAnnotation", spec.audit_annotations().raw());
        let detail = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        errors.push(FieldError::invalid_rendered(list, &rendered, &detail));
    }

    let mut seen = HashSet::new();
    for (i, annotation) in annotations.iter().enumerate() {
        let path = list.index(i);
        let key = annotation.key();
        validate_annotation_key(policy.metadata().name(), key, path.child(AuditAnnotation::KEY), errors);
        validate_value_expression(
            annotation.value_expression(),
            scope,
            path.child(AuditAnnotation::VALUE_EXPRESSION),
            errors,
        );

        if !seen.insert(key) {
            errors.push(FieldError::duplicate(path.child(AuditAnnotation::KEY), &key.into()));
        }
    }
}

/// An audit annotation's key has the policy's name as its prefix.
fn validate_annotation_key(policy: &str, key: &str, path: Path, errors: &mut Errors) {
    if policy.is_empty() {
        return errors.push(FieldError::invalid(path, &key.into(), "requires metadata.name be non-empty"));
    }
    let qualified_key = format!("{}/{key}", abbreviate(policy));
    invalid_each(path, &qualified_key, names::validate_qualified_name(&qualified_key), errors);
}

/// Validates the `valueExpression` of an audit annotation. Upstream: `validateAuditAnnotation`.
fn validate_value_expression(written: &str, scope: &Scope, path: Path, errors: &mut Errors) {
    let source = written.trim();
    if source.is_empty() {
        errors.push(FieldError::required(path, "valueExpression is not specified"));
    } else if source.len() > ANNOTATION_BYTES_MAX {
        errors.push(FieldError::required(path, &format!("must not exceed {ANNOTATION_BYTES_MAX} bytes in length")));
    } else if let Err(detail) = check_type(source, scope, &[Type::String, Type::Null]) {
        errors.push(FieldError::invalid(path, &written.into(), &detail));
    }
}

/// Upstream: `validateValidation`.
fn validate_validation(validation: &Validation, scope: &Scope, path: &Path, errors: &mut Errors) {
    validate_expression_field(validation.expression(), scope, &[Type::Bool], path, errors);
    let message = validation.message_expression();
    if !message.is_empty() && message.trim().is_empty() {
        let detail = "must be non-empty if specified";
        errors.push(FieldError::invalid(path.child(Validation::MESSAGE_EXPRESSION), &message.into(), detail));
    } else if !message.is_empty() {
        let scope = Scope { typed: variables::typed_for_messages(), ..*scope };
        rules::validate_expression(
            message,
            &scope,
            &[Type::String],
            path.child(Validation::MESSAGE_EXPRESSION),
            errors,
        );
    }

    let message = validation.message();
    let msg = match message.trim() {
        "" if !message.is_empty() => Some("must be non-empty if specified"),
        trimmed if trimmed.contains(['\n', '\r']) => Some("must not contain line breaks"),
        _ => None,
    };
    if let Some(detail) = msg {
        errors.push(FieldError::invalid(path.child(Validation::MESSAGE), &message.into(), detail));
    }
    optional_one_of(validation, Validation::REASON, &REASONS, path, errors);
}

/// Each `patchType` and the field that holds its patch.
const PATCH_TYPES: [(&str, Name); 2] =
    [("ApplyConfiguration", Mutation::APPLY_CONFIGURATION), ("JSONPatch", Mutation::JSON_PATCH)];

/// Upstream: `validateMutation`.
fn validate_mutations(list: Items<&Mutation>, scope: &Scope, path: &Path, errors: &mut Errors) {
    if list.is_empty() {
        errors.push(FieldError::required(path, "mutations must contain at least one item"));
    }

    for (i, mutation) in list.iter().enumerate() {
        let path = path.index(i);
        let patch_type = mutation.patch_type();
        let Some((_, field)) = PATCH_TYPES.iter().find(|(name, _)| *name == patch_type) else {
            required_one_of(mutation, Mutation::PATCH_TYPE, &PATCH_TYPES.map(|(name, _)| name), &path, errors);
            continue;
        };

        let patch = JSONPatch::of(&mutation[field]);
        let field_path = path.child(field);
        if patch.is_object() {
            let expected = if *field == Mutation::JSON_PATCH {
                Type::List(Box::new(Type::Patch))
            } else {
                Type::Object
            };

            match patch.expression().trim() {
                "" => errors.push(FieldError::required(field_path.child(JSONPatch::EXPRESSION), "")),
                source => {
                    rules::validate_expression(
                        source,
                        scope,
                        &[expected],
                        field_path.child(JSONPatch::EXPRESSION),
                        errors,
                    );
                }
            }
        } else {
            errors.push(FieldError::required(field_path, &format!("must be specified when patchType is {patch_type}")));
        }

        for (_, other) in PATCH_TYPES.iter().filter(|(name, _)| *name != patch_type) {
            if mutation[other].is_object() {
                let rendered = format!("{{{other}}}");
                let detail = format!("must not be specified when patchType is {patch_type}");
                errors.push(FieldError::invalid(path.child(other), &rendered.into(), &detail));
            }
        }
    }
}

/// Upstream: `validateValidatingAdmissionPolicyBindingSpec`, `validateMutatingAdmissionPolicyBindingSpec`.
pub fn validate_binding(binding: &Binding, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let spec = binding.spec();
    let path = Path::SPEC;
    let name = spec.policy_name();

    if name.is_empty() {
        errors.push(FieldError::required(path.child(ValidatingAdmissionPolicyBindingSpec::POLICY_NAME), ""));
    } else {
        invalid_each(
            path.child(ValidatingAdmissionPolicyBindingSpec::POLICY_NAME),
            name,
            names::validate_dns1123_subdomain(name),
            &mut errors,
        );
    }

    if spec.param_ref().is_object() {
        validate_param_ref(spec.param_ref(), &path.child(ValidatingAdmissionPolicyBindingSpec::PARAM_REF), &mut errors);
    }

    let resources = spec.match_resources();
    let field_path = path.child(ValidatingAdmissionPolicyBindingSpec::MATCH_RESOURCES);
    let validating = binding.kind() == "ValidatingAdmissionPolicyBinding";
    if resources.is_object() {
        validate_match_resources(resources, &field_path, &mut errors);
        if !validating {
            rules::validate_mutating_operations(resources, &field_path, &mut errors);
        }
    }

    if validating {
        validate_validation_actions(
            spec.validation_actions(),
            &path.child(ValidatingAdmissionPolicyBindingSpec::VALIDATION_ACTIONS),
            &mut errors,
        );
    }
    errors
}

/// Upstream: `validateParamRef`.
fn validate_param_ref(reference: &ParamRef, path: &Path, errors: &mut Errors) {
    let name = reference.name();
    let selector = reference.selector().is_object();
    let exclusive = |key: &str| FieldError::forbidden(path.child(key), "name and selector are mutually exclusive");
    if !name.is_empty() {
        invalid_each(path.child(ParamRef::NAME), name, names::validate_path_segment_name(name), errors);
        if selector {
            errors.push(exclusive("name"));
        }
    }

    crate::label_selector::validate(reference.selector(), &path.child(ParamRef::SELECTOR), errors);
    match (name.is_empty(), selector) {
        (false, true) => errors.push(exclusive("selector")),
        (true, false) => errors.push(FieldError::required(path, "one of name or selector must be specified")),
        _ => {}
    }
    required_one_of(reference, ParamRef::PARAMETER_NOT_FOUND_ACTION, &["Deny", "Allow"], path, errors);
}

/// Upstream: `validateValidationActions`.
fn validate_validation_actions(actions: Items<&str>, path: &Path, errors: &mut Errors) {
    const ACTIONS: [&str; 3] = ["Audit", "Deny", "Warn"];
    if actions.is_empty() {
        errors.push(FieldError::required(path, "at least one validation action is required"));
    }

    let mut seen = HashSet::new();
    for (i, action) in actions.iter().enumerate() {
        if !ACTIONS.contains(&action) {
            errors.push(FieldError::not_supported(path.index(i), &action.into(), &ACTIONS));
        }
        if !seen.insert(action) {
            errors.push(FieldError::duplicate(path.index(i), &action.into()));
        }
    }

    if actions.contains("Deny") && actions.contains("Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the \
                      API response and headers serves no purpose)";
        errors.push(FieldError::invalid(path, actions.raw(), detail));
    }
}
