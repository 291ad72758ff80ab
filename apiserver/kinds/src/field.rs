//! Field errors: what is wrong with an object, where, and in Kubernetes' words.
//!
//! kubectl prints these texts and tests match them, so they follow `field.Error` of apimachinery to the letter.

mod errors;

use std::borrow::Cow;

use kuorum_schema::patch::gofmt::quote;
use serde_json::Value;

pub use errors::Errors;

/// The reason of one cause in a `Status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    NotFound,
    Required,
    Duplicate,
    Invalid,
    NotSupported,
    Forbidden,
    TooLong,
    TooMany,
    InternalError,
    TypeInvalid,
}

impl ErrorKind {
    /// The `reason` of the cause.
    pub fn reason(self) -> &'static str {
        match self {
            ErrorKind::NotFound => "FieldValueNotFound",
            ErrorKind::Required => "FieldValueRequired",
            ErrorKind::Duplicate => "FieldValueDuplicate",
            ErrorKind::Invalid => "FieldValueInvalid",
            ErrorKind::NotSupported => "FieldValueNotSupported",
            ErrorKind::Forbidden => "FieldValueForbidden",
            ErrorKind::TooLong => "FieldValueTooLong",
            ErrorKind::TooMany => "FieldValueTooMany",
            ErrorKind::InternalError => "InternalError",
            ErrorKind::TypeInvalid => "FieldValueTypeInvalid",
        }
    }
}

/// One complaint about one field.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldError {
    pub kind: ErrorKind,
    /// `spec.containers[0].name`
    pub field: String,
    /// The text of the cause, without the field: `Invalid value: "x": must be…`.
    pub message: String,
}

impl FieldError {
    /// `spec.replicas: Invalid value: -1: must be greater than or equal to 0`
    pub fn full(&self) -> String {
        format!("{}: {}", self.field, self.message)
    }

    pub fn required(field: impl Into<String>, detail: &str) -> Self {
        Self::plain(ErrorKind::Required, field, "Required value", detail)
    }

    pub fn forbidden(field: impl Into<String>, detail: &str) -> Self {
        Self::plain(ErrorKind::Forbidden, field, "Forbidden", detail)
    }

    pub fn invalid(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::plain(ErrorKind::Invalid, field, &format!("Invalid value: {}", show(value)), detail)
    }

    /// As [`FieldError::invalid`], for a value of a type that the schema does not allow.
    pub fn type_invalid(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::plain(ErrorKind::TypeInvalid, field, &format!("Invalid value: {}", show(value)), detail)
    }

    /// As [`FieldError::invalid`], for a value that is shown in a form of its own (a struct in Go's order).
    pub fn invalid_shown(field: impl Into<String>, shown: &str, detail: &str) -> Self {
        Self::plain(ErrorKind::Invalid, field, &format!("Invalid value: {shown}"), detail)
    }

    /// A complaint that is all there is to show.
    pub fn invalid_alone(field: impl Into<String>, detail: &str) -> Self {
        Self::plain(ErrorKind::Invalid, field, &format!("Invalid value: {detail}"), "")
    }

    /// As [`FieldError::duplicate`], for a value that is shown in a form of its own.
    pub fn duplicate_shown(field: impl Into<String>, shown: &str) -> Self {
        Self::plain(ErrorKind::Duplicate, field, &format!("Duplicate value: {shown}"), "")
    }

    /// As [`FieldError::duplicate_shown`], with a reason.
    pub fn duplicate_why(field: impl Into<String>, shown: &str, detail: &str) -> Self {
        Self::plain(ErrorKind::Duplicate, field, &format!("Duplicate value: {shown}"), detail)
    }

    /// A complaint without the value, which is large.
    pub fn duplicate_alone(field: impl Into<String>) -> Self {
        Self::plain(ErrorKind::Duplicate, field, "Duplicate value", "")
    }

    pub fn duplicate(field: impl Into<String>, value: &Value) -> Self {
        Self::plain(ErrorKind::Duplicate, field, &format!("Duplicate value: {}", show(value)), "")
    }

    pub fn not_found(field: impl Into<String>, value: &Value) -> Self {
        Self::plain(ErrorKind::NotFound, field, &format!("Not found: {}", show(value)), "")
    }

    /// As [`FieldError::not_found`], with a reason.
    pub fn not_found_why(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::plain(ErrorKind::NotFound, field, &format!("Not found: {}", show(value)), detail)
    }

    pub fn not_supported(field: impl Into<String>, value: &Value, supported: &[&str]) -> Self {
        let list: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
        let detail = if list.is_empty() { String::new() } else { format!("supported values: {}", list.join(", ")) };
        Self::plain(ErrorKind::NotSupported, field, &format!("Unsupported value: {}", show(value)), &detail)
    }

    /// As [`FieldError::not_supported`], for a value that is shown in a form of its own.
    pub fn not_supported_shown(field: impl Into<String>, shown: &str, supported: &[&str]) -> Self {
        let list: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
        let detail = format!("supported values: {}", list.join(", "));
        Self::plain(ErrorKind::NotSupported, field, &format!("Unsupported value: {shown}"), &detail)
    }

    pub fn too_long(field: impl Into<String>, max_bytes: usize) -> Self {
        Self::plain(ErrorKind::TooLong, field, "Too long", &format!("may not be more than {max_bytes} bytes"))
    }

    pub fn too_many(field: impl Into<String>, actual: usize, max: usize) -> Self {
        let noun = if max == 1 { "item" } else { "items" };
        Self::plain(
            ErrorKind::TooMany,
            field,
            &format!("Too many: {actual}"),
            &format!("must have at most {max} {noun}"),
        )
    }

    /// Something that validation itself could not do.
    pub fn internal(field: impl Into<String>, detail: &str) -> Self {
        Self::plain(ErrorKind::InternalError, field, "Internal error", detail)
    }

    fn plain(kind: ErrorKind, field: impl Into<String>, head: &str, detail: &str) -> Self {
        let message = if detail.is_empty() { head.to_owned() } else { format!("{head}: {detail}") };
        FieldError { kind, field: field.into(), message }
    }
}

/// A value as `%v`/`%q` prints it in a message: strings quoted, scalars plain, the rest as JSON.
fn show(value: &Value) -> String {
    match value {
        Value::String(s) => quote(s),
        Value::Null => "null".to_owned(),
        other => other.to_string(),
    }
}

/// The default rule for names: an RFC 1123 subdomain of at most 253 characters.
pub fn name_is_dns_subdomain(name: &str, prefix: bool) -> Vec<String> {
    kuorum_schema::names::dns1123_subdomain(&if prefix { before_suffix(name) } else { name.into() })
}

/// The rule for names that hosts and namespaces have: one RFC 1123 label.
pub fn name_is_dns_label(name: &str, prefix: bool) -> Vec<String> {
    kuorum_schema::names::dns1123_label(&if prefix { before_suffix(name) } else { name.into() })
}

/// The beginning of a generated name, judged as a name: the dash at its end, before what is generated, is none there.
fn before_suffix(prefix: &str) -> Cow<'_, str> {
    match prefix.strip_suffix('-') {
        // Go puts one letter in the place of the last two.
        Some(rest) if rest.ends_with(|last: char| last.is_ascii()) => {
            let mut name = rest.to_owned();
            name.pop();
            name.push('a');
            name.into()
        }
        _ => prefix.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn beginnings_of_generated_names() {
        for (prefix, good) in
            [("a-", true), ("a--", true), ("a", true), ("a.", false), ("-", false), ("é-", false), ("A-b-", false)]
        {
            assert_eq!(name_is_dns_subdomain(prefix, true).is_empty(), good, "{prefix}");
            assert_eq!(name_is_dns_label(prefix, true).is_empty(), good, "{prefix}");
        }
    }

    #[test]
    fn values_are_shown_as_go_shows_them() {
        for (value, shown) in [
            (json!("a\0\u{7f}é"), r#""a\x00\x7fé""#),
            (json!(null), "null"),
            (json!(5), "5"),
            (json!(["a\0"]), r#"["a\u0000"]"#),
        ] {
            assert_eq!(FieldError::invalid("f", &value, "").message, format!("Invalid value: {shown}"));
        }
    }
}
