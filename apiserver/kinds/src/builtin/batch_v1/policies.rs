//! Validation of a Job's `podFailurePolicy` and `successPolicy`.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::indexes;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{invalid_each, non_negative, one_of};
use crate::value::{get, int, items, text, text_set};

const RULES_MAX: usize = 20;
const CONDITIONS_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const SUCCEEDED_INDEXES_BYTES_MAX: usize = 64 * 1024;

/// Upstream: `validatePodFailurePolicy`.
pub fn validate_pod_failure_policy(spec: &Value, path: &Path, errors: &mut Errors) {
    let path = path.child("podFailurePolicy.rules");
    let template = get(spec, "template.spec");
    let containers = text_set(items(template, "containers").iter().chain(items(template, "initContainers")), "name");
    let rules = items(spec, "podFailurePolicy.rules");
    validate_max_items(RULES_MAX, rules, &path, errors);
    for (i, rule) in rules.iter().enumerate() {
        let path = path.index(i);
        let (codes, conditions) = (get(rule, "onExitCodes"), items(rule, "onPodConditions"));
        validate_enum(rule, "action", &["Count", "FailIndex", "FailJob", "Ignore"], &path, errors);
        if text(rule, "action") == "FailIndex" && get(spec, "backoffLimitPerIndex").is_null() {
            let detail = "requires the backoffLimitPerIndex to be set";
            errors.push(FieldError::invalid(path.child("action"), &"FailIndex".into(), detail));
        }
        if codes.is_object() {
            validate_exit_codes(codes, &containers, &path.child("onExitCodes"), errors);
        }
        let list = path.child("onPodConditions");
        validate_max_items(CONDITIONS_MAX, conditions, &list, errors);
        for (j, condition) in conditions.iter().enumerate() {
            let path = list.index(j);
            let kind = text(condition, "type");
            invalid_each(path.child("type"), kind, names::validate_qualified_name(kind), errors);
            validate_enum(condition, "status", &["False", "True", "Unknown"], &path, errors);
        }
        if codes.is_object() && !conditions.is_empty() {
            let detail = "specifying both OnExitCodes and OnPodConditions is not supported";
            errors.push(FieldError::invalid_without_value(path, detail));
        } else if !codes.is_object() && conditions.is_empty() {
            let detail = "specifying one of OnExitCodes and OnPodConditions is required";
            errors.push(FieldError::invalid_without_value(path, detail));
        }
    }
}

/// Upstream: `validatePodFailurePolicyRuleOnExitCodes`.
fn validate_exit_codes(codes: &Value, containers: &HashSet<&str>, path: &Path, errors: &mut Errors) {
    validate_enum(codes, "operator", &["In", "NotIn"], path, errors);
    if let Some(name) = get(codes, "containerName").as_str()
        && !containers.contains(name)
    {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.push(FieldError::invalid(path.child("containerName"), &name.into(), detail));
    }
    let values = items(codes, "values");
    let path = path.child("values");
    if values.is_empty() {
        // The value is reported as the client sent it, `[]` or `null`.
        errors.push(FieldError::invalid(path, get(codes, "values"), "at least one value is required"));
    }
    validate_max_items(EXIT_CODES_MAX, values, &path, errors);
    let mut seen: HashSet<&Value> = HashSet::new();
    for (i, value) in values.iter().enumerate() {
        if text(codes, "operator") == "In" && value.as_i64() == Some(0) {
            errors.push(FieldError::invalid(path.index(i), value, "must not be 0 for the In operator"));
        }
        if !seen.insert(value) {
            errors.push(FieldError::duplicate(path.index(i), value));
        }
    }
    if !values.is_sorted_by_key(|v| v.as_i64()) {
        errors.push(FieldError::invalid(path, get(codes, "values"), "must be ordered"));
    }
}

/// Upstream: `validateSuccessPolicy`.
pub fn validate_success_policy(spec: &Value, path: &Path, errors: &mut Errors) {
    let policy = get(spec, "successPolicy");
    if !policy.is_object() {
        return;
    }
    let path = path.child("successPolicy");
    if text(spec, "completionMode") != "Indexed" {
        let rendered = crate::internal::render("SuccessPolicy", policy);
        errors.push(FieldError::invalid_rendered(path, &rendered, "requires indexed completion mode"));
        return;
    }
    let path = path.child("rules");
    let rules = items(policy, "rules");
    if rules.is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        errors.push(FieldError::required(path, detail));
    }
    validate_max_items(RULES_MAX, rules, &path, errors);
    for (i, rule) in rules.iter().enumerate() {
        validate_success_rule(rule, int(spec, "completions").unwrap_or(0), &path.index(i), errors);
    }
}

/// Upstream: `validateSuccessPolicyRule`.
fn validate_success_rule(rule: &Value, completions: i64, path: &Path, errors: &mut Errors) {
    let (succeeded, count) = (get(rule, "succeededIndexes"), get(rule, "succeededCount"));
    if succeeded.is_null() && count.is_null() {
        let detail = "at least one of succeededCount or succeededIndexes must be specified";
        errors.push(FieldError::required(*path, detail));
    }
    let mut total = None;
    if let Some(text) = succeeded.as_str() {
        let field_path = path.child("succeededIndexes");
        if text.len() > SUCCEEDED_INDEXES_BYTES_MAX {
            errors.push(FieldError::too_long(field_path, SUCCEEDED_INDEXES_BYTES_MAX));
        }
        total = Some(indexes::count(text, completions).unwrap_or_else(|cause| {
            let detail = format!("error parsing succeededIndexes: {cause}");
            errors.push(FieldError::invalid(field_path, succeeded, &detail));
            0
        }));
    }
    let Some(requested) = count.as_i64() else { return };
    non_negative(rule, "succeededCount", path, errors);
    let mut check_max = |max: i64, subject: &str| {
        if requested > max {
            let detail = format!("must be less than or equal to {max} (the number of {subject})");
            errors.push(FieldError::invalid(path.child("succeededCount"), count, &detail));
        }
    };
    check_max(completions, "specified completions");
    if let Some(total) = total {
        check_max(total, "indexes in the specified succeededIndexes field");
    }
}

fn validate_max_items(max: usize, list: &[Value], path: &Path, errors: &mut Errors) {
    if list.len() > max {
        errors.push(FieldError::too_many(*path, list.len(), max));
    }
}

/// Like `one_of`, but reports an unset field as "Required value" with the valid values.
fn validate_enum(object: &Value, key: &str, allowed: &[&str], path: &Path, errors: &mut Errors) {
    if text(object, key).is_empty() {
        let listed: Vec<String> = allowed.iter().map(|value| format!("{value:?}")).collect();
        errors.push(FieldError::required(path.child(key), &format!("valid values: [{}]", listed.join(" "))));
    } else {
        one_of(object, key, allowed, path, errors);
    }
}
