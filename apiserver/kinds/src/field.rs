//! Field validation errors.
//!
//! kubectl prints these messages and tests match on them, so they follow apimachinery's `field.Error` exactly.

mod errors;

use std::borrow::Cow;

use kuorum_schema::api::Struct;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::messages::abbreviate_value;
use kuorum_schema::patch::gofmt::{self, quote};
use kuorum_schema::{Value, codec};

pub use errors::Errors;

/// The reason of a cause in a `Status`. Upstream: `field.ErrorType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    NotFound,
    Required,
    Duplicate,
    Invalid,
    NotSupported,
    Forbidden,
    TooLong,
    TooMany,
    TooShort,
    TooFew,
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
            ErrorKind::TooShort => "FieldValueTooShort",
            ErrorKind::TooFew => "FieldValueTooFew",
            ErrorKind::InternalError => "InternalError",
            ErrorKind::TypeInvalid => "FieldValueTypeInvalid",
        }
    }
}

/// What an error objects to. A declarative rule's error replaces only hand-written ones of its own origin, so an error
/// must state it if a tag can report its field as invalid for another reason. Upstream: `Error.Origin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// The value by itself, such as its format or range.
    Value,
    /// That an update changes the value.
    Change,
    /// That the value does not fit another field.
    Relation,
}

/// A validation error for one field.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldError {
    pub kind: ErrorKind,
    /// The field path, such as `spec.containers[0].name`.
    pub field: String,
    /// The cause's message without the field path, such as `Invalid value: "x": must be…`.
    pub message: String,
    pub origin: Origin,
}

impl FieldError {
    /// Returns the path and message, such as `spec.replicas: Invalid value: -1: must be greater than or equal to 0`.
    pub fn full_message(&self) -> String {
        format!("{}: {}", self.field, self.message)
    }

    pub fn with_origin(self, origin: Origin) -> Self {
        FieldError { origin, ..self }
    }

    pub fn required(field: impl Into<String>, detail: &str) -> Self {
        Self::with_summary(ErrorKind::Required, field, "Required value", detail)
    }

    pub fn forbidden(field: impl Into<String>, detail: &str) -> Self {
        Self::with_summary(ErrorKind::Forbidden, field, "Forbidden", detail)
    }

    pub fn invalid(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::with_summary(ErrorKind::Invalid, field, &format!("Invalid value: {}", format_value(value)), detail)
    }

    /// Like [`FieldError::invalid`], for a string of a named type or behind a pointer. See [`as_json`].
    pub fn invalid_named(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::invalid_rendered(field, &as_json(value), detail)
    }

    /// Like [`FieldError::invalid`], for a value whose type the schema does not allow.
    pub fn type_invalid(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::with_summary(ErrorKind::TypeInvalid, field, &format!("Invalid value: {}", format_value(value)), detail)
    }

    /// Like [`FieldError::invalid`], for a value that is already rendered, such as a Go struct.
    pub fn invalid_rendered(field: impl Into<String>, rendered: &str, detail: &str) -> Self {
        Self::with_summary(ErrorKind::Invalid, field, &format!("Invalid value: {rendered}"), detail)
    }

    /// Like [`FieldError::invalid`], but omits the value.
    pub fn invalid_without_value(field: impl Into<String>, detail: &str) -> Self {
        Self::with_summary(ErrorKind::Invalid, field, &format!("Invalid value: {detail}"), "")
    }

    /// Like [`FieldError::duplicate`], for a value that is already rendered.
    pub fn duplicate_rendered(field: impl Into<String>, rendered: &str) -> Self {
        Self::with_summary(ErrorKind::Duplicate, field, &format!("Duplicate value: {rendered}"), "")
    }

    /// Like [`FieldError::duplicate_rendered`], with a detail.
    pub fn duplicate_with_detail(field: impl Into<String>, rendered: &str, detail: &str) -> Self {
        Self::with_summary(ErrorKind::Duplicate, field, &format!("Duplicate value: {rendered}"), detail)
    }

    /// Like [`FieldError::duplicate`], but omits the value because it is large.
    pub fn duplicate_without_value(field: impl Into<String>) -> Self {
        Self::with_summary(ErrorKind::Duplicate, field, "Duplicate value", "")
    }

    pub fn duplicate(field: impl Into<String>, value: &Value) -> Self {
        Self::with_summary(ErrorKind::Duplicate, field, &format!("Duplicate value: {}", format_value(value)), "")
    }

    pub fn not_found(field: impl Into<String>, value: &Value) -> Self {
        Self::with_summary(ErrorKind::NotFound, field, &format!("Not found: {}", format_value(value)), "")
    }

    /// Like [`FieldError::not_found`], with a detail.
    pub fn not_found_with_detail(field: impl Into<String>, value: &Value, detail: &str) -> Self {
        Self::with_summary(ErrorKind::NotFound, field, &format!("Not found: {}", format_value(value)), detail)
    }

    /// Rejects a value of an enumeration, which is a named type in Go. See [`as_json`].
    pub fn not_supported(field: impl Into<String>, value: &Value, supported: &[&str]) -> Self {
        Self::not_supported_rendered(field, &as_json(value), supported)
    }

    /// Like [`FieldError::not_supported`], for a plain `string`.
    pub fn not_supported_plain(field: impl Into<String>, value: &Value, supported: &[&str]) -> Self {
        Self::not_supported_rendered(field, &format_value(value), supported)
    }

    /// Like [`FieldError::not_supported`], for a value that is already rendered.
    pub fn not_supported_rendered(field: impl Into<String>, rendered: &str, supported: &[&str]) -> Self {
        let list: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
        let detail = if list.is_empty() {
            String::new()
        } else {
            format!("supported values: {}", list.join(", "))
        };
        Self::with_summary(ErrorKind::NotSupported, field, &format!("Unsupported value: {rendered}"), &detail)
    }

    pub fn too_long(field: impl Into<String>, max_bytes: usize) -> Self {
        let noun = if max_bytes == 1 { "byte" } else { "bytes" };
        Self::with_summary(ErrorKind::TooLong, field, "Too long", &format!("may not be more than {max_bytes} {noun}"))
    }

    pub fn too_many_characters(field: impl Into<String>, max: usize) -> Self {
        Self::with_summary(ErrorKind::TooLong, field, "Too long", &format!("may not be more than {max} characters"))
    }

    pub fn too_many(field: impl Into<String>, actual: usize, max: usize) -> Self {
        let noun = if max == 1 { "item" } else { "items" };
        Self::with_summary(
            ErrorKind::TooMany,
            field,
            &format!("Too many: {actual}"),
            &format!("must have at most {max} {noun}"),
        )
    }

    pub fn too_short(field: impl Into<String>, min: u64) -> Self {
        let noun = if min == 1 { "character" } else { "characters" };
        Self::with_summary(ErrorKind::TooShort, field, "Too short", &format!("must be at least {min} {noun}"))
    }

    pub fn too_few(field: impl Into<String>, actual: u64, min: u64) -> Self {
        let noun = if min == 1 { "item" } else { "items" };
        Self::with_summary(
            ErrorKind::TooFew,
            field,
            &format!("Too few: {actual}"),
            &format!("must have at least {min} {noun}"),
        )
    }

    /// Reports that validation itself failed.
    pub fn internal(field: impl Into<String>, detail: &str) -> Self {
        Self::with_summary(ErrorKind::InternalError, field, "Internal error", detail)
    }

    fn with_summary(kind: ErrorKind, field: impl Into<String>, summary: &str, detail: &str) -> Self {
        let summary = abbreviate_value(summary);
        let detail = abbreviate_value(detail);
        let message = if detail.is_empty() {
            summary.into_owned()
        } else {
            format!("{summary}: {detail}")
        };
        let origin = if detail == "field is immutable" {
            Origin::Change
        } else {
            Origin::Value
        };
        FieldError { kind, field: field.into(), message, origin }
    }
}

/// Formats a value for a message as Go does: strings quoted, other scalars plain, everything else as JSON.
fn format_value(value: &Value) -> String {
    match value {
        Value::String(s) => quote(s),
        Value::Number(_) => gofmt::format_value(value),
        _ => as_json(value),
    }
}

/// Formats a value as Go's `json.Marshal` does, which escapes `<`. That is also how a message shows a string of a named
/// type, or a pointer to one.
pub fn as_json(value: &Value) -> String {
    let mut json = Vec::new();
    codec::print(value, &mut json);
    String::from_utf8(json).or_report_bug()
}

/// Like [`as_json`], for a struct that upstream validates in its versioned type, which decides the fields' order.
pub fn struct_as_json<T: Struct>(value: &T) -> String {
    let mut json = Vec::new();
    codec::encode(value, T::catalog_type(), &mut json);
    String::from_utf8(json).or_report_bug()
}

/// Formats a `RawExtension`, which keeps the text that it was sent with.
pub fn as_raw_json(value: &Value) -> String {
    let mut json = Vec::new();
    codec::print_verbatim(value, &mut json);
    String::from_utf8(json).or_report_bug()
}

/// The default name rule: an RFC 1123 subdomain of at most 253 characters. Upstream: `NameIsDNSSubdomain`.
pub fn name_is_dns_subdomain(name: &str, prefix: bool) -> Vec<String> {
    if prefix {
        return prefix_is_dns_subdomain(name);
    }
    kuorum_schema::names::validate_dns1123_subdomain(name)
}

/// Like [`name_is_dns_subdomain`], for the start of a name, which may end in a dash.
pub fn prefix_is_dns_subdomain(prefix: &str) -> Vec<String> {
    kuorum_schema::names::validate_dns1123_subdomain(&mask_trailing_dash(prefix))
}

/// Like [`name_is_dns_subdomain`], for kinds with declarative validation. It counts bytes, and accepts every prefix.
/// Upstream: `LongName`.
pub fn name_is_long_name(name: &str, prefix: bool) -> Vec<String> {
    let messages = if prefix {
        Vec::new()
    } else {
        kuorum_schema::names::validate_dns1123_subdomain(name)
    };
    messages
        .iter()
        .map(|message| message.replace("253 characters", "253 bytes"))
        .collect()
}

/// The name rule for hosts and namespaces: one RFC 1123 label. Upstream: `NameIsDNSLabel`.
pub fn name_is_dns_label(name: &str, prefix: bool) -> Vec<String> {
    kuorum_schema::names::validate_dns1123_label(&if prefix { mask_trailing_dash(name) } else { name.into() })
}

/// The strict name rule for Services: one label that starts with a letter. Upstream: `NameIsDNS1035Label`.
pub fn name_is_dns1035_label(name: &str, prefix: bool) -> Vec<String> {
    kuorum_schema::names::validate_dns1035_label(&if prefix { mask_trailing_dash(name) } else { name.into() })
}

/// Lets a `generateName` prefix end with a dash, since a suffix will follow. Upstream: `maskTrailingDash`.
fn mask_trailing_dash(prefix: &str) -> Cow<'_, str> {
    match prefix.strip_suffix('-') {
        // Go replaces the last two bytes with one letter.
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
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn generate_name_prefixes_may_end_with_a_dash() {
        for (prefix, valid) in
            [("a-", true), ("a--", true), ("a", true), ("a.", false), ("-", false), ("é-", false), ("A-b-", false)]
        {
            assert_eq!(name_is_dns_subdomain(prefix, true).is_empty(), valid, "{prefix}");
            assert_eq!(name_is_dns_label(prefix, true).is_empty(), valid, "{prefix}");
        }
    }

    #[test]
    fn a_long_value_is_truncated_before_its_explanation() {
        let message = FieldError::invalid("f", &"x".repeat(3 << 20).into(), "must be empty").message;
        assert!(message.ends_with("x...: must be empty") && message.len() < 257 << 10);
    }

    #[test]
    fn values_are_formatted_like_go() {
        for (value, rendered) in [
            (json!("a\0\u{7f}é"), r#""a\x00\x7fé""#),
            (json!(null), "null"),
            (json!(5), "5"),
            (json!(["a\0"]), r#"["a\u0000"]"#),
        ] {
            assert_eq!(FieldError::invalid("f", &value, "").message, format!("Invalid value: {rendered}"));
        }
    }
}
