//! Converts JSON to the type that its schema declares. Upstream: `UnstructuredToVal`.

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{DecodeError, Engine, alphabet};
use kuorum_schema::time::{TimeError, Timestamp};
use kuorum_schema::{Value as Json, formats, gofmt};

use super::{List, Map, Text, Value};
use crate::schema::{DYNAMIC, Kind, ListKind, Schema};

/// The alphabet that the `byte` format validates. Before 1.38, upstream fails on it here.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

impl<'a> Value<'a> {
    /// Wraps JSON as a value of type `schema`. A value of another type, even `1.0` for an integer, is invalid.
    pub fn from_json(json: &'a Json, schema: &'a Schema) -> Value<'a> {
        match (json, &schema.kind) {
            (Json::Null, _) => Value::Null,
            (Json::Bool(value), Kind::Bool | Kind::Dynamic) => Value::Bool(*value),
            (Json::Number(number), Kind::Int | Kind::IntOrString | Kind::Dynamic) if number.is_i64() => {
                Value::Int(number.as_i64().unwrap_or_default())
            }
            (Json::Number(number), Kind::Double | Kind::Dynamic) => Value::Double(number.as_f64().unwrap_or_default()),
            (Json::String(text), Kind::String | Kind::IntOrString | Kind::Dynamic) => {
                Value::String(Text::Borrowed(text))
            }
            (Json::String(text), Kind::Bytes) => formatted(text, "byte formatted string", bytes),
            (Json::String(text), Kind::Time) => formatted(text, "date-time formatted string", date_time),
            (Json::String(text), Kind::Date) => formatted(text, "date formatted string", date),
            (Json::String(text), Kind::Duration) => formatted(text, "duration", duration),
            (Json::Array(items), Kind::List(schema, kind)) => Value::List(List::Json { items, schema, kind }),
            (Json::Array(items), Kind::Dynamic) => {
                Value::List(List::Json { items, schema: &DYNAMIC, kind: &ListKind::Atomic })
            }
            (Json::Object(members), Kind::Object(_) | Kind::Map(_) | Kind::Dynamic) => {
                Value::Map(Map::Json { members, schema })
            }
            (_, kind) => mistyped(json, kind),
        }
    }
}

#[cold]
fn mistyped<'a>(json: &Json, kind: &Kind) -> Value<'a> {
    let scalar = |name: &str| format!("{name}, got {}", gofmt::type_name(json));
    let expected = match kind {
        Kind::IntOrString => "XIntOrString value to be either a string or integer".to_owned(),
        Kind::Object(_) | Kind::Map(_) => "a map for the provided schema with type=object".to_owned(),
        Kind::List(..) => "an array for the provided schema with type=array".to_owned(),
        Kind::Bool => scalar("bool"),
        Kind::Int => scalar("int"),
        Kind::Double => scalar("float"),
        _ => scalar("string"),
    };
    Value::Invalid(format!("invalid data, expected {expected}").into())
}

fn formatted<'a>(text: &str, format: &str, parse: fn(&str) -> Result<Value<'a>, String>) -> Value<'a> {
    parse(text).unwrap_or_else(|cause| Value::Invalid(format!("Invalid {format} {text}: {cause}").into()))
}

fn bytes<'a>(text: &str) -> Result<Value<'a>, String> {
    let at = match BASE64.decode(text) {
        Ok(bytes) => return Ok(Value::Bytes(bytes.into())),
        Err(DecodeError::InvalidByte(at, _)) => at,
        Err(_) => text.len() / 4 * 4,
    };
    Err(format!("illegal base64 data at input byte {at}"))
}

fn duration<'a>(text: &str) -> Result<Value<'a>, String> {
    formats::parse_duration(text)
        .map(Value::Duration)
        .ok_or_else(|| format!("unable to parse {text} as duration"))
}

fn date<'a>(text: &str) -> Result<Value<'a>, String> {
    partial_time(text, "2006-01-02", "T00:00:00Z")
}

/// Upstream: `strfmt.ParseDateTime`.
fn date_time<'a>(text: &str) -> Result<Value<'a>, String> {
    match Timestamp::parse(text) {
        Ok(time) => Ok(Value::Time(time, utc_offset(text).unwrap_or(0))),
        Err(_) if text.is_empty() => Ok(Value::Time(Timestamp { seconds: 0, nanos: 0 }, 0)),
        Err(_) => partial_time(text, "2006-01-02T15:04:05", "Z"),
    }
}

/// Parses a time whose `layout` is the start of RFC 3339, and which `suffix` completes.
fn partial_time<'a>(text: &str, layout: &'static str, suffix: &str) -> Result<Value<'a>, String> {
    let parse = |text: &str| Timestamp::parse(&format!("{text}{suffix}"));
    let value = text.to_owned();
    let error = match (parse(text), text.split_at_checked(layout.len())) {
        (Ok(time), _) => return Ok(Value::Time(time, 0)),
        (_, Some((start, rest))) if parse(start).is_ok() => TimeError::Extra { value, rest: rest.to_owned() },
        (Err(TimeError::Layout { rest, element, .. }), _) => TimeError::Layout {
            value,
            layout,
            rest: rest.strip_suffix(suffix).unwrap_or_default().to_owned(),
            element,
        },
        (Err(TimeError::Range { element, .. }), _) => TimeError::Range { value, element },
        (Err(error), _) => error,
    };
    Err(error.to_string())
}

/// Returns the offset at the end of a valid RFC 3339 time in seconds, or `None` for `Z`.
pub(crate) fn utc_offset(time: &str) -> Option<i32> {
    let (rest, minutes) = time.rsplit_once(':')?;
    let hours = rest.get(rest.len().checked_sub(3)?..)?;
    let seconds = hours.parse::<i32>().ok()?.abs() * 3600 + minutes.parse::<i32>().ok()? * 60;
    Some(if hours.starts_with('-') { -seconds } else { seconds })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;
    use crate::functions::format_value;
    use crate::schema::SchemaLevel;
    use crate::{Budget, Dialect, Program};

    #[test]
    fn values_take_the_type_of_their_schema() {
        let text = |format: &str| json!({"type": "string", "format": format});
        let list = |items: Json| json!({"type": "array", "items": items});
        let either = || json!({"x-kubernetes-int-or-string": true});

        for (schema, value, source, expected) in [
            (text("byte"), json!("a+b/"), "self.size()", "3"),
            (text("duration"), json!("2 days"), "self.getHours()", "48"),
            (
                text("date-time"),
                json!("2024-05-01T01:00:00-03:30"),
                "self + duration('1s')",
                "2024-05-01T01:00:01-03:30",
            ),
            (list(text("duration")), json!([]), "self.sum()", "0s"),
            (list(json!({"type": "number"})), json!([]), "self.map(x, x).sum() + 0.5", "0.5"),
            (json!({"type": "integer"}), json!(1.0), "self > 0", "invalid data, expected int, got float64"),
            (list(text("")), json!([1]), "self.size()", "1"),
            (list(text("")), json!([1]), "self == ['a']", "invalid data, expected string, got int64"),
            (either(), json!(1), "self.size()", "no such overload: size"),
            (either(), json!(1), "self.split('/')", "no such overload: split(int, string)"),
            (either(), json!("a"), "self > 1", "no such overload"),
            (either(), json!(1), "self.all(x, x)", "got 'types.Int', expected iterable type"),
        ] {
            let schema = Schema::from_openapi(&schema, SchemaLevel::Value).unwrap();
            let program = Program::parse_rule(source, &schema, false).unwrap();
            let result =
                program.evaluate(&[("self", Value::from_json(&value, &schema))], &Budget::new(1000), Dialect::LATEST);
            assert_eq!(result.map_or_else(|error| error.to_string(), |value| format_value(&value)), expected);
        }
    }
}
