//! Validation of a Job's `podFailurePolicy` and `successPolicy`.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
    SuccessPolicy, SuccessPolicyRule,
};
use kuorum_schema::api::core_v1::{Container, PodSpec};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::indexes;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::containers_by_name;
use crate::validators::{invalid_each, non_negative, one_of};

const RULES_MAX: usize = 20;
const CONDITIONS_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const SUCCEEDED_INDEXES_BYTES_MAX: usize = 64 * 1024;

/// Upstream: `validatePodFailurePolicy`.
pub fn validate_pod_failure_policy(spec: &JobSpec, path: &Path, errors: &mut Errors) {
    let path = path.child("podFailurePolicy.rules");
    let containers =
        LazyCell::new(|| containers_by_name(spec.template().spec(), &[PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS]));
    let rules = spec.pod_failure_policy().rules();
    validate_max_items(RULES_MAX, rules.len(), &path, errors);

    for (i, rule) in rules.iter().enumerate() {
        let path = path.index(i);
        let codes = rule.on_exit_codes();
        let conditions = rule.on_pod_conditions();
        validate_enum(rule, PodFailurePolicyRule::ACTION, &["Count", "FailIndex", "FailJob", "Ignore"], &path, errors);
        if rule.action() == "FailIndex" && spec.backoff_limit_per_index().is_none() {
            let detail = "requires the backoffLimitPerIndex to be set";
            errors.push(FieldError::invalid(path.child(PodFailurePolicyRule::ACTION), &"FailIndex".into(), detail));
        }

        if codes.is_object() {
            validate_exit_codes(codes, &containers, &path.child(PodFailurePolicyRule::ON_EXIT_CODES), errors);
        }

        let list = path.child(PodFailurePolicyRule::ON_POD_CONDITIONS);
        validate_max_items(CONDITIONS_MAX, conditions.len(), &list, errors);
        for (j, condition) in conditions.iter().enumerate() {
            let path = list.index(j);
            let kind = condition.r#type();
            invalid_each(
                path.child(PodFailurePolicyOnPodConditionsPattern::TYPE),
                kind,
                names::validate_qualified_name(kind),
                errors,
            );

            validate_enum(
                condition,
                PodFailurePolicyOnPodConditionsPattern::STATUS,
                &["False", "True", "Unknown"],
                &path,
                errors,
            );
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
fn validate_exit_codes(
    codes: &PodFailurePolicyOnExitCodesRequirement,
    containers: &HashMap<&str, &Container>,
    path: &Path,
    errors: &mut Errors,
) {
    validate_enum(codes, PodFailurePolicyOnExitCodesRequirement::OPERATOR, &["In", "NotIn"], path, errors);
    if let Some(name) = codes.container_name()
        && !containers.contains_key(name)
    {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.push(FieldError::invalid(
            path.child(PodFailurePolicyOnExitCodesRequirement::CONTAINER_NAME),
            &name.into(),
            detail,
        ));
    }

    let values = codes.values();
    let path = path.child(PodFailurePolicyOnExitCodesRequirement::VALUES);
    if values.is_empty() {
        let sent = codes.as_sent(PodFailurePolicyOnExitCodesRequirement::VALUES);
        errors.push(FieldError::invalid(path, sent, "at least one value is required"));
    }

    validate_max_items(EXIT_CODES_MAX, values.len(), &path, errors);
    let mut seen: HashSet<i64> = HashSet::new();
    for (i, value) in values.iter().enumerate() {
        if codes.operator() == "In" && value == 0 {
            errors.push(FieldError::invalid(path.index(i), &value.into(), "must not be 0 for the In operator"));
        }
        if !seen.insert(value) {
            errors.push(FieldError::duplicate(path.index(i), &value.into()));
        }
    }

    if !values.iter().is_sorted() {
        errors.push(FieldError::invalid(path, values.raw(), "must be ordered"));
    }
}

/// Upstream: `validateSuccessPolicy`.
pub fn validate_success_policy(spec: &JobSpec, path: &Path, errors: &mut Errors) {
    let policy = spec.success_policy();
    if !policy.is_object() {
        return;
    }

    let path = path.child(JobSpec::SUCCESS_POLICY);
    if spec.completion_mode() != Some("Indexed") {
        let rendered = crate::internal::render("SuccessPolicy", policy);
        errors.push(FieldError::invalid_rendered(path, &rendered, "requires indexed completion mode"));
        return;
    }

    let path = path.child(SuccessPolicy::RULES);
    let rules = policy.rules();
    if rules.is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        errors.push(FieldError::required(path, detail));
    }

    validate_max_items(RULES_MAX, rules.len(), &path, errors);
    for (i, rule) in rules.iter().enumerate() {
        validate_success_rule(rule, spec.completions().unwrap_or(0), &path.index(i), errors);
    }
}

/// Upstream: `validateSuccessPolicyRule`.
fn validate_success_rule(rule: &SuccessPolicyRule, completions: i64, path: &Path, errors: &mut Errors) {
    let succeeded = rule.succeeded_indexes();
    let count = rule.succeeded_count();
    if succeeded.is_none() && count.is_none() {
        let detail = "at least one of succeededCount or succeededIndexes must be specified";
        errors.push(FieldError::required(*path, detail));
    }

    let mut total = None;
    if let Some(text) = succeeded {
        let field_path = path.child(SuccessPolicyRule::SUCCEEDED_INDEXES);
        if text.len() > SUCCEEDED_INDEXES_BYTES_MAX {
            errors.push(FieldError::too_long(field_path, SUCCEEDED_INDEXES_BYTES_MAX));
        }

        total = Some(indexes::count(text, completions).unwrap_or_else(|cause| {
            let detail = format!("error parsing succeededIndexes: {cause}");
            errors.push(FieldError::invalid(field_path, &text.into(), &detail));
            0
        }));
    }

    let Some(requested) = count else { return };
    non_negative(rule, SuccessPolicyRule::SUCCEEDED_COUNT, path, errors);
    let mut check_max = |max: i64, subject: &str| {
        if requested > max {
            let detail = format!("must be less than or equal to {max} (the number of {subject})");
            errors.push(FieldError::invalid(
                path.child(SuccessPolicyRule::SUCCEEDED_COUNT),
                &requested.into(),
                &detail,
            ));
        }
    };
    check_max(completions, "specified completions");

    if let Some(total) = total {
        check_max(total, "indexes in the specified succeededIndexes field");
    }
}

fn validate_max_items(max: usize, count: usize, path: &Path, errors: &mut Errors) {
    if count > max {
        errors.push(FieldError::too_many(*path, count, max));
    }
}

/// Like `one_of`, but reports an unset field as "Required value" with the valid values.
fn validate_enum(object: &Value, key: Name, allowed: &[&str], path: &Path, errors: &mut Errors) {
    if !object[key].is_set() {
        let listed: Vec<String> = allowed.iter().map(|value| format!("{value:?}")).collect();
        errors.push(FieldError::required(path.child(key), &format!("valid values: [{}]", listed.join(" "))));
    } else {
        one_of(object, key, allowed, path, errors);
    }
}
