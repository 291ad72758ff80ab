//! Formatting, matching and validation of a `metav1.LabelSelector` in JSON form.

use std::fmt::Write;

use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::{LabelSelector, LabelSelectorRequirement};

use crate::field::{Errors, FieldError, struct_as_json};
use crate::path::Path;

/// The selector in query notation, requirements sorted by key: `app=web,tier in (a,b),!old`.
pub fn to_string(selector: &LabelSelector) -> String {
    let mut parts: Vec<(&str, String)> = selector
        .match_labels()
        .iter()
        .map(|(key, value)| (key, format!("{key}={value}")))
        .collect();

    for expression in selector.match_expressions() {
        let key = expression.key();
        let mut values: Vec<&str> = expression.values().iter().collect();
        values.sort_unstable();

        let rendered = match expression.operator() {
            "In" => format!("{key} in ({})", values.join(",")),
            "NotIn" => format!("{key} notin ({})", values.join(",")),
            "Exists" => key.to_owned(),
            _ => format!("!{key}"),
        };
        parts.push((key, rendered));
    }

    parts.sort_by(|a, b| a.0.cmp(b.0));
    let mut out = String::new();
    for (i, (_, part)) in parts.iter().enumerate() {
        let _ = write!(out, "{}{part}", if i > 0 { "," } else { "" });
    }
    out
}

/// Returns whether `labels` (an object or null) match the selector. An empty selector matches everything.
pub fn matches(selector: &LabelSelector, labels: &Value) -> bool {
    let label = |key: &str| labels.get(key).and_then(Value::as_str);
    selector.match_labels().iter().all(|(key, value)| label(key) == Some(value))
        && selector.match_expressions().iter().all(|expression| {
            let have = label(expression.key());
            let listed = || expression.values().iter().any(|v| Some(v) == have);
            match expression.operator() {
                "In" => have.is_some() && listed(),
                "NotIn" => have.is_none() || !listed(),
                "Exists" => have.is_some(),
                "DoesNotExist" => have.is_none(),
                _ => false,
            }
        })
}

/// Whether the selector has no requirement at all.
pub fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels().is_empty() && selector.match_expressions().is_empty()
}

/// Renders the selector as Go's JSON, in struct field order, or `null` if it is unset.
pub fn render(selector: &LabelSelector) -> String {
    selector.present().map_or_else(|| "null".to_owned(), struct_as_json)
}

/// Returns whether the selector's keys, values and operators are all valid.
pub fn is_valid(selector: &LabelSelector) -> bool {
    let mut errors = Errors::new();
    validate(selector, &Path::new(""), &mut errors);
    errors.is_empty()
}

/// Validates the selector at `field`. Upstream: `ValidateLabelSelector`.
pub fn validate(selector: &LabelSelector, field: &Path, errors: &mut Errors) {
    validate_with(selector, AllowedValues::Labels, field, errors);
}

/// Returns whether an expression has a value that no label can have. Early releases accepted those, so updates of such
/// an object tolerate them. Upstream: `LabelSelectorHasInvalidLabelValue`.
fn has_invalid_value(selector: &LabelSelector) -> bool {
    let mut values = selector.match_expressions().iter().flat_map(LabelSelectorRequirement::values);
    values.any(|value| !kuorum_schema::names::validate_label_value(value).is_empty())
}

/// Which values a selector's expressions may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AllowedValues {
    Labels,
    Any,
}

impl AllowedValues {
    /// Returns what is allowed in place of the stored selectors `old`.
    pub fn replacing<'a>(old: impl IntoIterator<Item = &'a LabelSelector>) -> Self {
        if old.into_iter().any(has_invalid_value) {
            Self::Any
        } else {
            Self::Labels
        }
    }
}

/// Like [`validate`], with a choice of the values that expressions may have.
pub fn validate_with(selector: &LabelSelector, allowed: AllowedValues, field: &Path, errors: &mut Errors) {
    crate::metadata::validate_labels(selector.match_labels().raw(), &field.child(LabelSelector::MATCH_LABELS), errors);
    let list = field.child(LabelSelector::MATCH_EXPRESSIONS);
    for (i, expression) in selector.match_expressions().iter().enumerate() {
        let field_path = list.index(i);
        if !validate_value_count(expression, &field_path, errors) {
            let rendered = &expression.operator().into();
            errors.push(FieldError::invalid_named(
                field_path.child(LabelSelectorRequirement::OPERATOR),
                rendered,
                "not a valid selector operator",
            ));
        }

        if allowed == AllowedValues::Any {
            crate::metadata::validate_label_name(
                expression.key(),
                &field_path.child(LabelSelectorRequirement::KEY),
                errors,
            );
        } else {
            validate_key_and_values(expression, &field_path, errors);
        }
    }
}

/// Checks the number of values against the operator. Returns `false` if the operator is unknown.
pub fn validate_value_count(requirement: &LabelSelectorRequirement, path: &Path, errors: &mut Errors) -> bool {
    let field_path = path.child(LabelSelectorRequirement::VALUES);
    let any = !requirement.values().is_empty();
    match requirement.operator() {
        "In" | "NotIn" if !any => {
            errors.push(FieldError::required(field_path, "must be specified when `operator` is 'In' or 'NotIn'"));
        }
        "Exists" | "DoesNotExist" if any => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(FieldError::forbidden(field_path, detail));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => return false,
    }
    true
}

/// Validates a requirement's label key and values.
pub fn validate_key_and_values(requirement: &LabelSelectorRequirement, path: &Path, errors: &mut Errors) {
    crate::metadata::validate_label_name(requirement.key(), &path.child(LabelSelectorRequirement::KEY), errors);
    let list = path.child(LabelSelectorRequirement::VALUES);
    for (i, value) in requirement.values().iter().enumerate() {
        for msg in kuorum_schema::names::validate_label_value(value) {
            errors.push(FieldError::invalid(list.index(i), &value.into(), &msg));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn formats_and_matches() {
        let selector = json!({"matchLabels": {"b": "2"}, "matchExpressions": [
            {"key": "a", "operator": "In", "values": ["y", "x"]}, {"key": "c", "operator": "DoesNotExist"}]});
        assert_eq!(to_string(LabelSelector::of(&selector)), "a in (x,y),b=2,!c");
        assert!(matches(LabelSelector::of(&selector), &json!({"a": "x", "b": "2"})));
        assert!(!matches(LabelSelector::of(&selector), &json!({"a": "x", "b": "2", "c": ""})));
        assert!(!matches(LabelSelector::of(&selector), &json!({"b": "2"})));
        assert!(matches(LabelSelector::of(&json!({})), &Value::Null));
    }
}
