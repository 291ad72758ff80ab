//! String functions: the standard ones, the strings extension and Kubernetes' regex library.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_schema::pattern::Pattern;

use super::{FunctionCall, format, format_value};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::value::{EvalResult, Value};

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    if let (None, "string", [value]) = (call.target, call.function, call.arguments) {
        return Some(convert(value));
    }
    if let (None, "matches", [Value::String(text), pattern]) = (call.target, call.function, call.arguments) {
        return Some(search(call, text, pattern, |regex| Value::Bool(regex.is_match(text))));
    }

    match (call.function, call.arguments) {
        ("base64.encode", [Value::Bytes(bytes)]) => return Some(Ok(Value::text(STANDARD.encode(bytes)))),
        ("base64.decode", [Value::String(text)]) => {
            let decoded = STANDARD
                .decode(text.as_bytes())
                .or_else(|_| base64::engine::general_purpose::STANDARD_NO_PAD.decode(text.as_bytes()));
            return Some(decoded.map(|b| Value::Bytes(b.into())).map_err(|e| Error::new(e.to_string())));
        }
        ("strings.quote", [Value::String(text)]) => return Some(Ok(Value::text(quote(text)))),
        _ => {}
    }

    let Some(Value::String(text)) = call.target else { return None };
    method(call, text)
}

/// Dispatches the methods of strings.
fn method<'a>(call: &FunctionCall<'_, 'a>, text: &str) -> Option<EvalResult<'a>> {
    let boolean = |value: bool| Some(Ok(Value::Bool(value)));
    let string = |text: String| Some(Ok(Value::text(text)));
    Some(match (call.function, call.arguments) {
        ("startsWith", [Value::String(part)]) => return boolean(text.starts_with(&**part)),
        ("endsWith", [Value::String(part)]) => return boolean(text.ends_with(&**part)),
        ("contains", [Value::String(part)]) => return boolean(text.contains(&**part)),
        ("matches", [pattern]) => search(call, text, pattern, |regex| Value::Bool(regex.is_match(text))),
        ("find", [pattern]) => search(call, text, pattern, |regex| Value::text(regex.find(text).unwrap_or_default())),
        ("findAll", [pattern, rest @ ..]) => limit(rest).and_then(|limit| {
            let limit = limit.min(call.budget.item_limit());
            search(call, text, pattern, |regex| Value::list(regex.find_all(text, limit).into_iter().map(Value::text)))
        }),
        ("lowerAscii", []) => return string(text.to_ascii_lowercase()),
        ("upperAscii", []) => return string(text.to_ascii_uppercase()),
        ("trim", []) => return string(text.trim().to_owned()),
        ("reverse", []) => return string(text.chars().rev().collect()),
        ("charAt", [Value::Int(at)]) => {
            let length = text.chars().count();
            match usize::try_from(*at).ok().filter(|at| *at <= length) {
                Some(at) => Ok(Value::text(text.chars().nth(at).map(String::from).unwrap_or_default())),
                None => Err(Error::new(format!("index out of range: {at}"))),
            }
        }
        ("indexOf" | "lastIndexOf", [Value::String(part), from @ ..]) => index_of(call, text, part, from),
        ("substring", [Value::Int(start), end @ ..]) => substring(text, *start, end),
        ("replace", [Value::String(old), Value::String(new), rest @ ..]) => limit(rest).and_then(|limit| {
            let count = text.matches(&**old).take(limit).count();
            call.budget.spend_steps((count as u64).saturating_mul(new.len() as u64))?;
            Ok(Value::text(text.replacen(&**old, new, count)))
        }),
        ("split", [Value::String(separator), rest @ ..]) => {
            limit(rest).map(|limit| split(text, separator, limit.min(call.budget.item_limit())))
        }
        ("format", [Value::List(arguments)]) => format::format(text, arguments, call.budget).map(Value::text),
        _ => return None,
    })
}

/// Quotes a string, escaping only the characters that have a one-letter escape.
fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match "\x07\x08\x0c\n\r\t\x0b\\\"".find(c) {
            Some(at) => quoted.extend(['\\', b"abfnrtv\\\""[at].into()]),
            None => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Implements `string(value)`.
fn convert<'a>(value: &Value<'a>) -> EvalResult<'a> {
    match value {
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Value::text(text)),
            Err(_) => Err(Error::new("invalid UTF-8 in bytes, cannot convert to string")),
        },
        Value::String(_) => Ok(value.clone()),
        Value::Bool(_)
        | Value::Int(_)
        | Value::Uint(_)
        | Value::Double(_)
        | Value::Time(..)
        | Value::Duration(_)
        | Value::Url(_)
        | Value::Ip(_)
        | Value::Cidr(_) => Ok(Value::text(format_value(value))),
        _ => Err(Error::no_overload()),
    }
}

/// An optional last argument that limits a count, unless it is negative.
fn limit(rest: &[Value<'_>]) -> Result<usize, Error> {
    Ok(usize::try_from(rest.first().map_or(Ok(-1), Value::as_int)?).unwrap_or(usize::MAX))
}

fn search<'a>(
    call: &FunctionCall<'_, 'a>,
    text: &str,
    pattern: &Value<'a>,
    find: impl FnOnce(&Pattern) -> Value<'a>,
) -> EvalResult<'a> {
    let source = pattern.as_text()?;
    // Slightly less than cel-go charges for the method. cel-go 0.26 does not charge the global form by size.
    call.budget
        .spend_steps((text.len() as u64).saturating_mul(source.len() as u64) / 2)?;
    call.patterns.with_regex(source, call.budget, find)
}

/// `indexOf` and `lastIndexOf`, in characters.
fn index_of<'a>(call: &FunctionCall<'_, 'a>, text: &str, part: &str, from: &[Value<'a>]) -> EvalResult<'a> {
    let start = match from.first().map(Value::as_int).transpose()? {
        None => None,
        Some(at) if part.is_empty() && call.dialect < Dialect::V0_29 => return Ok(Value::Int(at)),
        Some(at @ ..0) => return Err(Error::new(format!("index out of range: {at}"))),
        Some(at) if part.is_empty() => return Ok(Value::Int(at.min(text.chars().count() as i64))),
        Some(at) => match text.char_indices().nth(at as usize) {
            None => return Ok(Value::Int(-1)),
            Some((start, _)) => Some(start),
        },
    };

    let found = if call.function == "indexOf" {
        let start = start.unwrap_or(0);
        text[start..].find(part).map(|at| start + at)
    } else {
        let end = start.map_or(text.len(), |start| text.floor_char_boundary(start + part.len()));
        text[..end].rfind(part)
    };
    Ok(Value::Int(found.map_or(-1, |at| text[..at].chars().count() as i64)))
}

fn substring<'a>(text: &str, start: i64, end: &[Value<'a>]) -> EvalResult<'a> {
    let length = text.chars().count() as i64;
    let end = match end.first().map(Value::as_int).transpose()? {
        Some(end) if start > end => {
            return Err(Error::new(format!("invalid substring range. start: {start}, end: {end}")));
        }
        end => end.unwrap_or(length),
    };
    for at in [start, end] {
        if !(0..=length).contains(&at) {
            return Err(Error::new(format!("index out of range: {at}")));
        }
    }

    Ok(Value::text(
        text.chars()
            .skip(start as usize)
            .take((end - start) as usize)
            .collect::<String>(),
    ))
}

fn split<'a>(text: &str, separator: &str, limit: usize) -> Value<'a> {
    if !separator.is_empty() {
        return Value::list(text.splitn(limit, separator).map(Value::text));
    }
    // Go splits into characters, without empty strings at the ends. The last part holds the remainder.
    let starts: Vec<usize> = text.char_indices().map(|(at, _)| at).take(limit).chain([text.len()]).collect();
    Value::list(starts.array_windows().map(|&[start, end]| Value::text(&text[start..end])))
}
