//! Small validators that many kinds share. Each appends errors with kube-apiserver's messages.

use std::num::IntErrorKind;

use kuorum_schema::Value;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::messages::abbreviate;
use kuorum_schema::names;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::AsKey;

use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Reports each message as an "Invalid value" error at `path`.
pub fn invalid_each(path: Path, value: &str, messages: Vec<String>, errors: &mut Errors) {
    for msg in messages {
        errors.push(FieldError::invalid(path, &value.into(), &msg));
    }
}

/// Like [`invalid_each`], for a string of a named type or behind a pointer.
pub fn invalid_each_named(path: Path, value: &str, messages: Vec<String>, errors: &mut Errors) {
    errors.extend(
        messages
            .iter()
            .map(|message| FieldError::invalid_named(path, &value.into(), message)),
    );
}

/// Like [`invalid_each`], but joins the messages into one error.
pub fn invalid_joined(path: Path, value: &str, messages: Vec<String>, errors: &mut Errors) {
    if !messages.is_empty() {
        errors.push(FieldError::invalid(path, &value.into(), &messages.join(",")));
    }
}

/// Returns the messages for an IP address in a field that predates strict validation. Upstream:
/// `IsValidIPForLegacyField`.
pub fn legacy_ip_messages(value: &str, features: Features) -> Vec<String> {
    if features.enabled(Gate::StrictIPCIDRValidation) {
        names::validate_ip_strict(value)
    } else {
        names::validate_ip(value)
    }
}

pub fn validate_legacy_ip(path: Path, value: &str, features: Features, errors: &mut Errors) {
    invalid_each(path, value, legacy_ip_messages(value, features), errors);
}

/// Validates a CIDR value in a field that predates strict validation. Upstream: `IsValidCIDRForLegacyField`.
pub fn validate_legacy_cidr(path: Path, value: &str, features: Features, errors: &mut Errors) {
    let strict = features.enabled(Gate::StrictIPCIDRValidation);
    let messages = if strict {
        names::validate_cidr_strict(value)
    } else {
        names::validate_cidr(value)
    };
    invalid_each(path, value, messages, errors);
}

/// Validates a path such as `acme.io/foo`. Each error reports the offending part. Upstream: `IsDomainPrefixedPath`.
pub fn validate_domain_prefixed_path(path: Path, value: &str, errors: &mut Errors) {
    if value.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    for (part, msg) in names::validate_domain_prefixed_path(value) {
        errors.push(FieldError::invalid(path, &part.into(), &msg));
    }
}

/// Requires an integer field, if set, to be non-negative. Upstream: `ValidateNonnegativeField`.
pub fn non_negative(object: &Value, key: impl AsKey, path: &Path, errors: &mut Errors) {
    if object[&key].as_i64().is_some_and(|n| n < 0) {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(path.child(key.text()), &object[&key], detail));
    }
}

/// Requires a string field to be one of `allowed`.
pub fn one_of(object: &Value, key: impl AsKey, allowed: &[&str], path: &Path, errors: &mut Errors) {
    let value = object[&key].as_str().unwrap_or_default();
    if !allowed.contains(&value) {
        errors.push(FieldError::not_supported(path.child(key.text()), &value.into(), allowed));
    }
}

/// Like [`one_of`], for a field that is a plain `string` in Go, and so is quoted differently.
pub fn plain_one_of(object: &Value, key: impl AsKey, allowed: &[&str], path: &Path, errors: &mut Errors) {
    let value = object[&key].as_str().unwrap_or_default();
    if !allowed.contains(&value) {
        errors.push(FieldError::not_supported_plain(path.child(key.text()), &value.into(), allowed));
    }
}

/// Like [`one_of`], but reports an unset field as "Required value".
pub fn required_one_of(object: &Value, key: impl AsKey, allowed: &[&str], path: &Path, errors: &mut Errors) {
    if object[&key].as_str().is_none_or(str::is_empty) {
        errors.push(FieldError::required(path.child(key.text()), ""));
    } else {
        one_of(object, key, allowed, path, errors);
    }
}

/// Like [`one_of`], but allows an unset field.
pub fn optional_one_of(object: &Value, key: impl AsKey, allowed: &[&str], path: &Path, errors: &mut Errors) {
    if !object[&key].is_null() {
        one_of(object, key, allowed, path, errors);
    }
}

/// Requires a string field to be non-empty.
pub fn required(object: &Value, key: impl AsKey, path: &Path, errors: &mut Errors) {
    if !object[&key].is_set() {
        errors.push(FieldError::required(path.child(key.text()), ""));
    }
}

/// Rejects a changed scalar. Upstream: `ValidateImmutableField`.
pub fn validate_immutable(new: &Value, old: &Value, path: Path, errors: &mut Errors) {
    if new != old {
        errors.push(FieldError::invalid(path, new, "field is immutable"));
    }
}

/// Requires a port number from 1 to 65535.
pub fn validate_port(value: &Value, path: Path, errors: &mut Errors) {
    for msg in names::validate_port_number(value.as_i64().unwrap_or(0)) {
        let rendered = if value.is_null() { Value::from(0) } else { value.clone() };
        errors.push(FieldError::invalid(path, &rendered, &msg));
    }
}

/// Upstream: `ValidatePortNumOrName`.
pub fn validate_port_or_name(value: &Value, path: Path, errors: &mut Errors) {
    match value {
        Value::String(name) => invalid_each(path, name, names::validate_port_name(name), errors),
        number => validate_port(number, path, errors),
    }
}

/// Requires a non-negative integer or percentage. Upstream: `ValidatePositiveIntOrPercent`.
pub fn validate_int_or_percent(value: &Value, path: Path, errors: &mut Errors) {
    match value {
        Value::String(percent) => invalid_each_named(path, percent, names::validate_percent(percent), errors),
        Value::Number(number) if number.as_i64().is_some_and(|n| n < 0) => {
            errors.push(FieldError::invalid(path, value, "must be greater than or equal to 0"));
        }
        _ => {}
    }
}

/// Upstream: `IsNotMoreThan100Percent`.
pub fn validate_max_100_percent(value: &Value, path: Path, errors: &mut Errors) {
    if value.as_str().is_some_and(|text| names::validate_percent(text).is_empty()) && int_or_percent_value(value) > 100
    {
        errors.push(FieldError::invalid(path, value, "must not be greater than 100%"));
    }
}

/// Returns the number in an integer or percentage, or 0. Upstream: `getIntOrPercentValue`.
pub fn int_or_percent_value(value: &Value) -> i64 {
    let Some(text) = value.as_str() else {
        return value.as_i64().unwrap_or(0);
    };

    let number = if names::validate_percent(text).is_empty() {
        text.trim_end_matches('%')
    } else {
        text
    };
    number.parse::<i64>().unwrap_or_else(|error| match error.kind() {
        IntErrorKind::PosOverflow => i64::MAX,
        IntErrorKind::NegOverflow => i64::MIN,
        _ => 0,
    })
}

/// Parses a decimal integer, with the error of Go's `strconv.ParseInt`.
pub fn parse_int(text: &str) -> Result<i64, String> {
    parse_int_as("ParseInt", text)
}

/// Like [`parse_int`], with the error of another function of `strconv`.
pub fn parse_int_as(function: &str, text: &str) -> Result<i64, String> {
    text.parse::<i64>().map_err(|error| {
        let overflows = matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
        let cause = if overflows { "value out of range" } else { "invalid syntax" };
        format!("strconv.{function}: parsing {}: {cause}", quote(&abbreviate(text)))
    })
}
