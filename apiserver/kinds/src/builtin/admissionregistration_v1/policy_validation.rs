//! Validation of admission policies and their bindings. Upstream: `pkg/apis/admissionregistration/validation`.

use std::collections::HashSet;

use kuorum_cel::check::{Scope, Type, Variables};
use kuorum_schema::Value;
use kuorum_schema::messages::abbreviate;
use kuorum_schema::names;

use super::{rules, variables};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::internal;
use crate::path::Path;
use crate::validators::{invalid_each, invalid_joined, optional_one_of, required, required_one_of};
use crate::value::{get, items, text};

const FAILURE_POLICIES: [&str; 2] = ["Fail", "Ignore"];
const REINVOCATION_POLICIES: [&str; 2] = ["IfNeeded", "Never"];
const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_BYTES_MAX: usize = 5 * 1024;

/// Upstream: `validateValidatingAdmissionPolicySpec`, `validateMutatingAdmissionPolicySpec`.
pub fn validate_policy(policy: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let mutating = text(policy, "kind") == "MutatingAdmissionPolicy";
    let (spec, path) = (get(policy, "spec"), Path::new("spec"));
    required_one_of(spec, "failurePolicy", &FAILURE_POLICIES, &path, &mut errors);
    let has_params = get(spec, "paramKind").is_object();
    if has_params {
        validate_param_kind(get(spec, "paramKind"), &path.child("paramKind"), &mut errors);
    }
    if get(spec, "matchConstraints").is_object() {
        let (constraints, path) = (get(spec, "matchConstraints"), path.child("matchConstraints"));
        validate_match_resources(constraints, &path, &mut errors);
        if items(constraints, "resourceRules").is_empty() {
            errors.push(FieldError::required(path.child("resourceRules"), ""));
        }
        if mutating {
            rules::validate_mutating_operations(constraints, &path, &mut errors);
        }
    } else {
        errors.push(FieldError::required(path.child("matchConstraints"), ""));
    }
    rules::validate_match_conditions(
        items(spec, "matchConditions"),
        has_params,
        &path.child("matchConditions"),
        &mut errors,
    );

    let names = variables::untyped(has_params);
    let declared = self::validate_variables(items(spec, "variables"), names, &path.child("variables"), &mut errors);
    let scope = Scope { names, typed: variables::typed(true), variables: Some(&declared), ..Scope::default() };
    if mutating {
        validate_mutations(items(spec, "mutations"), &scope, &path.child("mutations"), &mut errors);
        required_one_of(spec, "reinvocationPolicy", &REINVOCATION_POLICIES, &path, &mut errors);
    } else {
        validate_validations_and_annotations(policy, &scope, &path, &mut errors);
    }
    errors
}

/// Upstream: `validateValidatingAdmissionPolicyStatus`.
pub fn validate_status(policy: &Value) -> Errors {
    let mut errors = Errors::new();
    let (status, path) = (get(policy, "status"), Path::new("status"));
    let list = path.child("typeChecking.expressionWarnings");
    for (i, warning) in items(status, "typeChecking.expressionWarnings").iter().enumerate() {
        let path = list.index(i);
        required(warning, "warning", &path, &mut errors);
        required(warning, "fieldRef", &path, &mut errors);
    }
    crate::conditions::validate(items(status, "conditions"), &path.child("conditions"), &mut errors);
    errors
}

/// Upstream: `validateParamKind`.
fn validate_param_kind(kind: &Value, path: &Path, errors: &mut Errors) {
    let (api_version, field_path) = (text(kind, "apiVersion"), path.child("apiVersion"));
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
    let (name, field_path) = (text(kind, "kind"), path.child("kind"));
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
fn validate_match_resources(resources: &Value, path: &Path, errors: &mut Errors) {
    optional_one_of(resources, "matchPolicy", &["Equivalent", "Exact"], path, errors);
    for key in ["namespaceSelector", "objectSelector"] {
        if get(resources, key).is_object() {
            rules::validate_selector(resources, key, path, errors);
        } else {
            errors.push(FieldError::required(path.child(key), ""));
        }
    }
    for key in ["resourceRules", "excludeResourceRules"] {
        let list = path.child(key);
        for (i, rule) in items(resources, key).iter().enumerate() {
            let path = list.index(i);
            validate_resource_names(items(rule, "resourceNames"), &path.child("resourceNames"), errors);
            rules::validate_rule_with_operations(rule, &path, errors);
        }
    }
}

fn validate_resource_names(list: &[Value], path: &Path, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (i, name) in list.iter().enumerate() {
        let segment = name.as_str().unwrap_or("");
        for msg in names::validate_path_segment_name(segment) {
            errors.push(FieldError::invalid(path.index(i), name, &msg));
        }
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.index(i), name));
        }
    }
}

/// Validates a policy's variables and returns their types. Each variable may reference the earlier ones. Upstream:
/// `validateVariable`.
fn validate_variables(list: &[Value], names: &[&str], path: &Path, errors: &mut Errors) -> Variables {
    let mut declared = Variables::default();
    for (i, variable) in list.iter().enumerate() {
        let path = path.index(i);
        let name = text(variable, "name");
        if name.trim().is_empty() {
            errors.push(FieldError::required(path.child("name"), "name is not specified"));
        } else if !is_cel_identifier(name) {
            let detail = "must be a valid CEL identifier";
            errors.push(FieldError::invalid(path.child("name"), &name.into(), detail));
        }
        let scope = Scope { names, typed: variables::typed(true), variables: Some(&declared), ..Scope::default() };
        let cel_type = validate_expression_field(variable, &scope, &[], &path, errors);
        declared.declare(name, cel_type);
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

/// Type-checks the required `expression` field of `object` and returns its type. An empty `expected` allows any type.
fn validate_expression_field(
    object: &Value,
    scope: &Scope,
    expected: &[Type],
    path: &Path,
    errors: &mut Errors,
) -> Type {
    let (source, field_path) = (text(object, "expression"), path.child("expression"));
    if source.trim().is_empty() {
        errors.push(FieldError::required(field_path, "expression is not specified"));
        return Type::Unchecked;
    }
    rules::validate_expression(source, scope, expected, field_path, errors)
}

fn validate_validations_and_annotations(policy: &Value, scope: &Scope, path: &Path, errors: &mut Errors) {
    let spec = get(policy, "spec");
    let (validations, annotations) = (items(spec, "validations"), items(spec, "auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        let detail = "validations or auditAnnotations must contain at least one item";
        errors.push(FieldError::required(path.child("validations"), detail));
        errors.push(FieldError::required(path.child("auditAnnotations"), detail));
        return;
    }
    let list = path.child("validations");
    for (i, validation) in validations.iter().enumerate() {
        self::validate_validation(validation, scope, &list.index(i), errors);
    }
    let list = path.child("auditAnnotations");
    if annotations.len() > ANNOTATIONS_MAX {
        let rendered = internal::render_list("AuditAnnotation", get(spec, "auditAnnotations"));
        let detail = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        errors.push(FieldError::invalid_rendered(list, &rendered, &detail));
    }
    let mut seen = HashSet::new();
    for (i, annotation) in annotations.iter().enumerate() {
        let path = list.index(i);
        let key = text(annotation, "key");
        let qualified_key = format!("{}/{key}", abbreviate(text(policy, "metadata.name")));
        invalid_each(path.child("key"), &qualified_key, names::validate_qualified_name(&qualified_key), errors);
        validate_value_expression(
            text(annotation, "valueExpression").trim(),
            scope,
            path.child("valueExpression"),
            errors,
        );
        if !seen.insert(key) {
            errors.push(FieldError::duplicate(path.child("key"), &key.into()));
        }
    }
}

/// Validates the `valueExpression` of an audit annotation. Upstream: `validateAuditAnnotation`.
fn validate_value_expression(source: &str, scope: &Scope, path: Path, errors: &mut Errors) {
    if source.is_empty() {
        errors.push(FieldError::required(path, "valueExpression is not specified"));
    } else if source.len() > ANNOTATION_BYTES_MAX {
        errors.push(FieldError::required(path, &format!("must not exceed {ANNOTATION_BYTES_MAX} bytes in length")));
    } else {
        rules::validate_expression(source, scope, &[Type::String, Type::Null], path, errors);
    }
}

/// Upstream: `validateValidation`.
fn validate_validation(validation: &Value, scope: &Scope, path: &Path, errors: &mut Errors) {
    validate_expression_field(validation, scope, &[Type::Bool], path, errors);
    let message = text(validation, "messageExpression");
    if !message.is_empty() && message.trim().is_empty() {
        let detail = "must be non-empty if specified";
        errors.push(FieldError::invalid(path.child("messageExpression"), &message.into(), detail));
    } else if !message.is_empty() {
        let scope = Scope { typed: variables::typed(false), ..*scope };
        rules::validate_expression(message, &scope, &[Type::String], path.child("messageExpression"), errors);
    }
    let message = text(validation, "message");
    let msg = match message.trim() {
        "" if !message.is_empty() => Some("must be non-empty if specified"),
        trimmed if trimmed.contains(['\n', '\r']) => Some("must not contain line breaks"),
        _ => None,
    };
    if let Some(detail) = msg {
        errors.push(FieldError::invalid(path.child("message"), &message.into(), detail));
    }
    optional_one_of(validation, "reason", &REASONS, path, errors);
}

/// Each `patchType` and the field that holds its patch.
const PATCH_TYPES: [(&str, &str); 2] = [("ApplyConfiguration", "applyConfiguration"), ("JSONPatch", "jsonPatch")];

/// Upstream: `validateMutation`.
fn validate_mutations(list: &[Value], scope: &Scope, path: &Path, errors: &mut Errors) {
    if list.is_empty() {
        errors.push(FieldError::required(path, "mutations must contain at least one item"));
    }
    for (i, mutation) in list.iter().enumerate() {
        let path = path.index(i);
        let patch_type = text(mutation, "patchType");
        let Some((_, field)) = PATCH_TYPES.iter().find(|(name, _)| *name == patch_type) else {
            required_one_of(mutation, "patchType", &PATCH_TYPES.map(|(name, _)| name), &path, errors);
            continue;
        };
        let (patch, field_path) = (get(mutation, field), path.child(field));
        if patch.is_object() {
            let expected = if *field == "jsonPatch" { Type::List(Box::new(Type::Patch)) } else { Type::Object };
            match text(patch, "expression").trim() {
                "" => errors.push(FieldError::required(field_path.child("expression"), "")),
                source => {
                    rules::validate_expression(source, scope, &[expected], field_path.child("expression"), errors);
                }
            }
        } else {
            errors.push(FieldError::required(field_path, &format!("must be specified when patchType is {patch_type}")));
        }
        for (_, other) in PATCH_TYPES.iter().filter(|(name, _)| *name != patch_type) {
            if get(mutation, other).is_object() {
                let rendered = format!("{{{other}}}");
                let detail = format!("must not be specified when patchType is {patch_type}");
                errors.push(FieldError::invalid(path.child(other), &rendered.into(), &detail));
            }
        }
    }
}

/// Upstream: `validateValidatingAdmissionPolicyBindingSpec`, `validateMutatingAdmissionPolicyBindingSpec`.
pub fn validate_binding(binding: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let (spec, path) = (get(binding, "spec"), Path::new("spec"));
    let name = text(spec, "policyName");
    if name.is_empty() {
        errors.push(FieldError::required(path.child("policyName"), ""));
    } else {
        invalid_each(path.child("policyName"), name, names::validate_dns1123_subdomain(name), &mut errors);
    }
    if get(spec, "paramRef").is_object() {
        validate_param_ref(get(spec, "paramRef"), &path.child("paramRef"), &mut errors);
    }
    let (resources, field_path) = (get(spec, "matchResources"), path.child("matchResources"));
    let validating = text(binding, "kind") == "ValidatingAdmissionPolicyBinding";
    if resources.is_object() {
        validate_match_resources(resources, &field_path, &mut errors);
        if !validating {
            rules::validate_mutating_operations(resources, &field_path, &mut errors);
        }
    }
    if validating {
        validate_validation_actions(items(spec, "validationActions"), &path.child("validationActions"), &mut errors);
    }
    errors
}

/// Upstream: `validateParamRef`.
fn validate_param_ref(reference: &Value, path: &Path, errors: &mut Errors) {
    let (name, selector) = (text(reference, "name"), get(reference, "selector").is_object());
    let exclusive = |key: &str| FieldError::forbidden(path.child(key), "name and selector are mutually exclusive");
    if !name.is_empty() {
        invalid_each(path.child("name"), name, names::validate_path_segment_name(name), errors);
        if selector {
            errors.push(exclusive("name"));
        }
    }
    rules::validate_selector(reference, "selector", path, errors);
    match (name.is_empty(), selector) {
        (false, true) => errors.push(exclusive("selector")),
        (true, false) => errors.push(FieldError::required(path, "one of name or selector must be specified")),
        _ => {}
    }
    required_one_of(reference, "parameterNotFoundAction", &["Deny", "Allow"], path, errors);
}

/// Upstream: `validateValidationActions`.
fn validate_validation_actions(actions: &[Value], path: &Path, errors: &mut Errors) {
    const ACTIONS: [&str; 3] = ["Audit", "Deny", "Warn"];
    if actions.is_empty() {
        errors.push(FieldError::required(path, "at least one validation action is required"));
    }
    let mut seen = HashSet::new();
    for (i, action) in actions.iter().enumerate() {
        if !ACTIONS.contains(&action.as_str().unwrap_or("")) {
            errors.push(FieldError::not_supported(path.index(i), action, &ACTIONS));
        }
        if !seen.insert(action) {
            errors.push(FieldError::duplicate(path.index(i), action));
        }
    }
    let has = |expected: &str| actions.iter().any(|action| action == expected);
    if has("Deny") && has("Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the \
                      API response and headers serves no purpose)";
        let rendered = actions.to_vec().into();
        errors.push(FieldError::invalid(path, &rendered, detail));
    }
}
