//! Validation of `metav1.Condition` lists.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::field::{Errors, FieldError};
use crate::metadata::validate_label_name;
use crate::path::Path;
use crate::validators::{one_of, required_one_of};

const STATUSES: [&str; 3] = ["False", "True", "Unknown"];
const REASON_MAX: usize = 1024;
const MESSAGE_MAX: usize = 32 * 1024;
const REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of \
                      alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. \
                      'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex \
                      used for validation is '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

/// Validates the conditions at `path`. Upstream: `ValidateConditions`.
pub fn validate(conditions: Items<&Condition>, path: &Path, features: Features, errors: &mut Errors) {
    let reports_required = features.has(Change::REQUIRED_META_FIELDS);
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, condition) in conditions.iter().enumerate() {
        let path = path.index(i);
        let kind = condition.r#type();
        if !seen.insert(kind) {
            let field = if reports_required {
                path.to_string()
            } else {
                path.child(Condition::TYPE).to_string()
            };
            errors.push(FieldError::duplicate(field, &kind.into()));
        }

        if reports_required && kind.is_empty() {
            errors.push(FieldError::required(path.child(Condition::TYPE), "is required"));
        } else {
            validate_label_name(kind, &path.child(Condition::TYPE), errors);
        }

        if reports_required {
            required_one_of(condition, Condition::STATUS, &STATUSES, &path, errors);
        } else {
            one_of(condition, Condition::STATUS, &STATUSES, &path, errors);
        }

        let generation = condition.observed_generation();
        if generation < 0 {
            let detail = "must be greater than or equal to zero";
            errors.push(FieldError::invalid(path.child(Condition::OBSERVED_GENERATION), &generation.into(), detail));
        }
        if condition.last_transition_time().is_empty() {
            errors.push(FieldError::required(path.child(Condition::LAST_TRANSITION_TIME), ""));
        }

        validate_reason(condition.reason(), &path.child(Condition::REASON), errors);
        if condition.message().len() > MESSAGE_MAX {
            errors.push(FieldError::too_long(path.child(Condition::MESSAGE), MESSAGE_MAX));
        }
    }
}

fn validate_reason(reason: &str, path: &Path, errors: &mut Errors) {
    if reason.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }

    validate_reason_format(reason, *path, errors);
    if reason.len() > REASON_MAX {
        errors.push(FieldError::too_long(path, REASON_MAX));
    }
}

/// Validates a reason unless it is empty. Upstream: `IsValidConditionReason`.
pub fn validate_reason_format(reason: &str, path: Path, errors: &mut Errors) {
    let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let well_formed = reason.starts_with(|c: char| c.is_ascii_alphabetic())
        && reason.bytes().all(|b| word(b) || b == b',' || b == b':')
        && reason.bytes().last().is_some_and(word);
    if !reason.is_empty() && !well_formed {
        errors.push(FieldError::invalid(path, &reason.into(), REASON));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn invalid_conditions_report_the_field() {
        let good = json!({"type": "a.b/Ready", "status": "True", "lastTransitionTime": "t", "reason": "R:a_"});
        for (change, fields) in [
            (json!({}), vec![]),
            (json!({"type": ""}), vec!["c[0].type"; 2]),
            (json!({"status": "No"}), vec!["c[0].status"]),
            (json!({"reason": "1"}), vec!["c[0].reason"]),
            (json!({"reason": "a,"}), vec!["c[0].reason"]),
            (json!({"reason": "a".repeat(1025)}), vec!["c[0].reason"]),
            (json!({"reason": "", "lastTransitionTime": null}), vec!["c[0].lastTransitionTime", "c[0].reason"]),
            (json!({"observedGeneration": -1}), vec!["c[0].observedGeneration"]),
            (json!({"message": "m".repeat(32769)}), vec!["c[0].message"]),
        ] {
            let mut condition = good.clone();
            for (key, value) in change.as_object().into_iter().flatten() {
                condition[key] = value.clone();
            }
            let mut errors = Errors::new();
            validate(Items::of(&json!([condition])), &Path::new("c"), Features::default(), &mut errors);
            assert_eq!(errors.iter().map(|e| e.field.as_str()).collect::<Vec<_>>(), fields, "{change}");
        }

        let mut errors = Errors::new();
        validate(Items::of(&json!([good, good])), &Path::new("c"), Features::default(), &mut errors);
        assert_eq!(
            errors.iter().map(FieldError::full_message).collect::<Vec<_>>(),
            ["c[1].type: Duplicate value: \"a.b/Ready\""]
        );
    }
}
