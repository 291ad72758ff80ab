//! Validation shared by webhooks and policies: resource rules and match conditions.

use std::collections::HashSet;

use kuorum_cel::Libraries;
use kuorum_cel::check::{self, Scope, Type};
use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1::{MatchCondition, MatchResources, RuleWithOperations};

use super::variables;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{invalid_each, optional_one_of};

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: [&str; 3] = ["*", "Cluster", "Namespaced"];
const CONDITIONS_MAX: usize = 64;
/// Operations that a mutating policy may match. DELETE is excluded because it stores no object.
const MUTATING_OPERATIONS: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];

/// Upstream: `validateRuleWithOperations`.
pub fn validate_rule_with_operations(rule: &RuleWithOperations, path: &Path, errors: &mut Errors) {
    let operations = rule.operations();
    let field_path = path.child(RuleWithOperations::OPERATIONS);
    if operations.is_empty() {
        errors.push(FieldError::required(field_path, ""));
    }

    validate_wildcard_is_alone(operations, "operations", &field_path, errors);
    for (i, operation) in operations.iter().enumerate() {
        if !OPERATIONS.contains(&operation) {
            errors.push(FieldError::not_supported(field_path.index(i), &operation.into(), &OPERATIONS));
        }
    }

    for (key, list, noun) in
        [("apiGroups", rule.api_groups(), "API groups"), ("apiVersions", rule.api_versions(), "API versions")]
    {
        let field_path = path.child(key);
        if list.is_empty() {
            errors.push(FieldError::required(field_path, ""));
        }
        validate_wildcard_is_alone(list, noun, &field_path, errors);
    }

    let versions = path.child(RuleWithOperations::API_VERSIONS);
    for (i, _) in rule.api_versions().iter().enumerate().filter(|(_, version)| version.is_empty()) {
        errors.push(FieldError::required(versions.index(i), ""));
    }
    validate_resources(rule.resources(), &path.child(RuleWithOperations::RESOURCES), errors);
    optional_one_of(rule, RuleWithOperations::SCOPE, &SCOPES, path, errors);
}

/// Validates the operations in the `resourceRules` of a mutating policy or binding.
pub fn validate_mutating_operations(resources: &MatchResources, path: &Path, errors: &mut Errors) {
    for operation in resources.resource_rules().iter().flat_map(|rule| rule.operations()) {
        if !MUTATING_OPERATIONS.contains(&operation) {
            let field_path = path.child("resourceRules.operations");
            errors.push(FieldError::not_supported(field_path, &operation.into(), &MUTATING_OPERATIONS));
        }
    }
}

/// Rejects a list that contains `*` along with other entries.
fn validate_wildcard_is_alone(list: Items<&str>, noun: &str, path: &Path, errors: &mut Errors) {
    if list.len() > 1 && list.contains("*") {
        let detail = format!("if '*' is present, must not specify other {noun}");
        errors.push(FieldError::invalid(path, list.raw(), &detail));
    }
}

/// Validates resources and subresources. No entry may also be covered by a wildcard. Upstream: `validateResources`.
fn validate_resources(list: Items<&str>, path: &Path, errors: &mut Errors) {
    if list.is_empty() {
        errors.push(FieldError::required(path, ""));
    }

    let mut wildcard_subresources: HashSet<&str> = HashSet::new();
    let mut wildcard_resources: HashSet<&str> = HashSet::new();
    let mut has_plain_resource = false;
    for (i, name) in list.iter().enumerate() {
        if name.is_empty() {
            errors.push(FieldError::required(path.index(i), ""));
            continue;
        }
        let Some((resource, subresource)) = name.split_once('/') else {
            has_plain_resource = name != "*";
            continue;
        };

        for (covered, wildcard) in [
            (wildcard_subresources.contains(resource), format!("{resource}/*")),
            (wildcard_resources.contains(subresource), format!("*/{subresource}")),
        ] {
            if covered {
                let detail = format!("if '{wildcard}' is present, must not specify {name}");
                errors.push(FieldError::invalid(path.index(i), &name.into(), &detail));
            }
        }

        if subresource == "*" {
            wildcard_subresources.insert(resource);
        }
        if resource == "*" {
            wildcard_resources.insert(subresource);
        }
    }

    if list.len() > 1 && list.contains("*/*") {
        let detail = "if '*/*' is present, must not specify other resources";
        errors.push(FieldError::invalid(path, list.raw(), detail));
    }
    if list.contains("*") && has_plain_resource {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.push(FieldError::invalid(path, list.raw(), detail));
    }
}

/// Type-checks a CEL expression against the `expected` types and returns its type. Upstream: `validateCELCondition`.
pub fn validate_expression(source: &str, scope: &Scope, expected: &[Type], path: Path, errors: &mut Errors) -> Type {
    check::check_type(source, scope, expected).unwrap_or_else(|detail| {
        errors.push(FieldError::invalid(path, &source.into(), &detail));
        Type::Unchecked
    })
}

/// Upstream: `validateMatchConditions`.
pub fn validate_match_conditions(
    list: Items<&MatchCondition>,
    has_params: bool,
    libraries: Libraries,
    path: &Path,
    errors: &mut Errors,
) {
    if list.len() > CONDITIONS_MAX {
        errors.push(FieldError::too_many(path, list.len(), CONDITIONS_MAX));
    }

    let scope = Scope {
        names: variables::untyped(has_params),
        typed: variables::typed(),
        libraries,
        ..Scope::default()
    };

    let mut seen = HashSet::new();
    for (i, condition) in list.iter().enumerate() {
        let path = path.index(i);
        match condition.expression().trim() {
            "" => errors.push(FieldError::required(path.child(MatchCondition::EXPRESSION), "")),
            source => {
                validate_expression(source, &scope, &[Type::Bool], path.child(MatchCondition::EXPRESSION), errors);
            }
        }

        let name = condition.name();
        if name.is_empty() {
            errors.push(FieldError::required(path.child(MatchCondition::NAME), ""));
        } else {
            invalid_each(
                path.child(MatchCondition::NAME),
                name,
                kuorum_schema::names::validate_qualified_name(name),
                errors,
            );
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(path.child(MatchCondition::NAME), &name.into()));
            }
        }
    }
}
