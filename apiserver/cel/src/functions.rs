//! Dispatches calls to the CEL standard functions and the Kubernetes libraries.

mod authorizer;
pub(crate) mod format;
mod lists;
pub(crate) mod names;
mod net;
mod numbers;
mod semver;
mod strings;
mod time;

use kuorum_schema::gofmt;

use crate::budget::{Budget, ITEM_STEPS};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::patterns::Patterns;
use crate::types::TYPES;
use crate::value::{EvalResult, Value};

/// A type as a value.
pub(crate) fn type_value<'a>(name: &str) -> Option<Value<'a>> {
    TYPES.into_iter().find(|known| *known == name).map(Value::Type)
}

/// One call, with its evaluated arguments.
pub(crate) struct FunctionCall<'c, 'a> {
    pub function: &'c str,
    pub target: Option<&'c Value<'a>>,
    pub arguments: &'c [Value<'a>],
    pub patterns: &'c Patterns<'a>,
    pub budget: &'c Budget,
    pub dialect: Dialect,
}

/// Functions that neither parse nor copy their arguments.
const CONSTANT_TIME: [&str; 7] = ["size", "dyn", "type", "value", "hasValue", "optional.of", "optional.ofNonZeroValue"];
const PARSED_BYTES_PER_STEP: u64 = 4;
/// Lists and maps in error messages are truncated after this many bytes.
const FORMATTED_BYTES_MAX: usize = 1024;

/// Calls a function; `no such overload` where there is none for these values.
///
/// Reading the arguments and allocating the result are charged here. A function charges only what exceeds that.
pub(crate) fn call<'a>(call: &FunctionCall<'_, 'a>) -> EvalResult<'a> {
    if CONSTANT_TIME.contains(&call.function) {
        return dispatch(call);
    }

    let bytes: u64 = call.target.into_iter().chain(call.arguments).map(Value::bytes).sum();
    call.budget.spend_steps(bytes / PARSED_BYTES_PER_STEP)?;
    let result = dispatch(call)?;
    let items = if matches!(result, Value::List(_) | Value::Map(_)) {
        result.size()
    } else {
        0
    };
    call.budget.spend_steps(result.bytes() + items * ITEM_STEPS)?;
    Ok(result)
}

fn dispatch<'a>(call: &FunctionCall<'_, 'a>) -> EvalResult<'a> {
    for library in [
        strings::call,
        numbers::call,
        lists::call,
        time::call,
        net::call,
        names::call,
        semver::call,
        authorizer::call,
        escape_key,
    ] {
        if let Some(result) = library(call) {
            return result;
        }
    }
    Err(Error::no_overload())
}

/// Formats a value as Go's `%v` does.
pub(crate) fn format_value(value: &Value<'_>) -> String {
    format_truncated(value, FORMATTED_BYTES_MAX)
}

/// Formats the elements of a list or map, up to `bytes_left` bytes.
fn format_elements<T>(
    parts: impl Iterator<Item = T>,
    bytes_left: usize,
    format_element: impl Fn(T, usize) -> String,
) -> String {
    let mut out = String::new();
    for (at, part) in parts.enumerate() {
        if at > 0 {
            out.push_str(", ");
        }
        // The brackets count towards the limit.
        match bytes_left.checked_sub(out.len() + 2) {
            Some(bytes_left) => out.push_str(&format_element(part, bytes_left)),
            None => return out + "...",
        }
    }
    out
}

fn format_truncated(value: &Value<'_>, bytes_left: usize) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Uint(value) => value.to_string(),
        Value::Double(value) => format_double(*value),
        Value::String(text) => text.to_string(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::List(list) => format!(
            "[{}]",
            format_elements(list.iter(), bytes_left, |item, bytes_left| format_truncated(&item, bytes_left))
        ),
        Value::Map(map) => {
            let entry = |(key, value): (Value<'_>, Value<'_>), bytes_left: usize| {
                let key = format_truncated(&key, bytes_left);
                format!("{key}: {}", format_truncated(&value, bytes_left.saturating_sub(key.len())))
            };
            format!("{{{}}}", format_elements(map.entries(), bytes_left, entry))
        }
        Value::Time(time, offset) => time::format_timestamp(*time, *offset),
        Value::Invalid(reason) => reason.to_string(),
        Value::Duration(nanos) => time::format_duration(*nanos),
        Value::Type(name) => (*name).to_owned(),
        Value::Optional(None) => "optional.none()".to_owned(),
        Value::Optional(Some(value)) => format!("optional.of({})", format_truncated(value, bytes_left)),
        Value::Quantity(quantity, _) => quantity.canonical(),
        Value::Url(url) => url.to_string(),
        Value::Ip(address) => address.to_string(),
        Value::Cidr(cidr) => cidr.to_string(),
        Value::Semver(version) => version.to_string(),
        Value::Format(name) => (*name).to_owned(),
        Value::Struct(..) | Value::Variables | Value::Authorizer(_) | Value::Decision(_) => {
            value.type_name().to_owned()
        }
    }
}

/// The shortest text of a number, with an exponent where Go uses one.
pub(crate) fn format_double(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        value if value.is_nan() => value.to_string(),
        value => gofmt::format_float(value),
    }
}

/// Escapes a key as a JSON pointer segment.
fn escape_key<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    let ("jsonpatch.escapeKey", [Value::String(key)]) = (call.function, call.arguments) else {
        return None;
    };
    Some(Ok(Value::text(key.replace('~', "~0").replace('/', "~1"))))
}
