//! Formats values as Go's `fmt` does, for upstream's error messages that quote a value.

use std::fmt::Write;

pub use kuorum_go_syntax::quote;

use crate::{Map, Number, Value};

/// A JSON value as Go's `%v` prints the decoded `interface{}`: `map[a:1 b:[x y]]`.
pub fn format_value(json: &Value) -> String {
    let mut text = String::new();
    write_value(&mut text, json);
    text
}

/// A list of values as Go's `%v` prints it: `[a b]`.
pub fn format_list(items: &[Value]) -> String {
    let mut text = String::new();
    write_list(&mut text, items);
    text
}

/// An object as Go's `%v` prints the decoded map.
pub fn format_map(fields: &Map) -> String {
    let mut text = String::new();
    write_map(&mut text, fields);
    text
}

/// A value decoded from YAML as Go's `%#v` prints it: `[]interface {}{"a", 1}`.
pub fn format_go_syntax(json: &Value) -> String {
    let mut text = String::new();
    write_syntax(&mut text, json);
    text
}

/// A finite number as Go's `%v` prints it.
pub fn format_float(number: f64) -> String {
    let mut text = String::new();
    write_float(&mut text, number, format!("{number}"), format!("{number:e}"));
    text
}

/// A number as Go's `FormatFloat(f, 'g', -1, 32)` prints it.
pub fn format_float32(number: f32) -> String {
    let mut text = String::new();
    write_float(&mut text, f64::from(number), format!("{number}"), format!("{number:e}"));
    text
}

/// The Go type that a JSON value decodes to, as `%s` of its `reflect.Type`.
pub fn type_name(json: &Value) -> &'static str {
    match json {
        Value::Null => "%!s(<nil>)",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// Go's name of a JSON value in "cannot unmarshal … into".
pub fn json_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn write_value(text: &mut String, json: &Value) {
    match json {
        Value::Null => text.push_str("<nil>"),
        Value::Bool(true) => text.push_str("true"),
        Value::Bool(false) => text.push_str("false"),
        Value::Number(number) => write_number(text, number),
        Value::String(string) => text.push_str(string),
        Value::Array(items) => write_list(text, items),
        Value::Object(fields) => write_map(text, fields),
    }
}

fn write_map(text: &mut String, fields: &Map) {
    text.push_str("map[");
    for (index, (name, field)) in fields.iter().enumerate() {
        if index > 0 {
            text.push(' ');
        }
        text.push_str(name);
        text.push(':');
        write_value(text, field);
    }
    text.push(']');
}

fn write_list(text: &mut String, items: &[Value]) {
    text.push('[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            text.push(' ');
        }
        write_value(text, item);
    }
    text.push(']');
}

fn write_syntax(text: &mut String, json: &Value) {
    match json {
        Value::Null => text.push_str("interface {}(nil)"),
        Value::String(string) => text.push_str(&quote(string)),
        Value::Array(items) => {
            text.push_str("[]interface {}{");
            for (index, item) in items.iter().enumerate() {
                text.push_str(if index > 0 { ", " } else { "" });
                write_syntax(text, item);
            }
            text.push('}');
        }
        Value::Object(fields) => {
            text.push_str("map[interface {}]interface {}{");
            for (index, (name, field)) in fields.iter().enumerate() {
                text.push_str(if index > 0 { ", " } else { "" });
                text.push_str(&quote(name));
                text.push(':');
                write_syntax(text, field);
            }
            text.push('}');
        }
        _ => write_value(text, json),
    }
}

/// Writes integers verbatim and floats in their shortest form.
fn write_number(text: &mut String, number: &Number) {
    match number.as_f64() {
        Some(float) if number.is_f64() => text.push_str(&format_float(float)),
        _ => _ = write!(text, "{number}"),
    }
}

/// Uses scientific notation below 10^-4 and from 10^6 on.
fn write_float(text: &mut String, float: f64, plain: String, scientific: String) {
    if float == 0.0 || (1e-4..1e6).contains(&float.abs()) {
        text.push_str(&plain);
        return;
    }
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let (sign, digits) = exponent.strip_prefix('-').map_or(('+', exponent), |digits| ('-', digits));
    _ = write!(text, "{mantissa}e{sign}{digits:0>2}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    #[test]
    fn values_format_like_go() {
        for (json, text) in [
            (json!(null), "<nil>"),
            (json!({"b": [1, "x y", null], "a": {"c": true}}), "map[a:map[c:true] b:[1 x y <nil>]]"),
            (json!([]), "[]"),
            (json!({}), "map[]"),
            (json!(1.5), "1.5"),
            (json!(1.0), "1"),
            (json!(999_999.5), "999999.5"),
            (json!(1e6), "1e+06"),
            (json!(1e21), "1e+21"),
            (json!(1e-7), "1e-07"),
            (json!(-12.5e30), "-1.25e+31"),
            (json!(9_007_199_254_740_993_i64), "9007199254740993"),
        ] {
            assert_eq!(format_value(&json), text);
        }
    }
}
