//! Texts: the standard functions, the string extensions, and Kubernetes' regular expressions.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;

use super::{Call, format, shown};
use crate::eval::Outcome;
use crate::program::{self, Error};
use crate::value::Value;

pub(super) fn call<'a>(call: &Call<'_, 'a>) -> Option<Outcome<'a>> {
    if let (None, "string", [value]) = (call.target, call.function, call.arguments) {
        return Some(convert(value));
    }
    if let (None, "matches", [text, pattern]) = (call.target, call.function, call.arguments) {
        return Some(regex(call, pattern).and_then(|regex| Ok(Value::Bool(regex.is_match(text.as_text()?)))));
    }
    match (call.function, call.arguments) {
        ("base64.encode", [Value::Bytes(bytes)]) => return Some(Ok(Value::text(STANDARD.encode(bytes)))),
        ("base64.decode", [Value::Text(text)]) => {
            let decoded = STANDARD
                .decode(text.as_bytes())
                .or_else(|_| base64::engine::general_purpose::STANDARD_NO_PAD.decode(text.as_bytes()));
            return Some(decoded.map(|b| Value::Bytes(b.into())).map_err(|e| Error::new(e.to_string())));
        }
        ("strings.quote", [Value::Text(text)]) => return Some(Ok(Value::text(quote(text)))),
        _ => {}
    }
    let Some(Value::Text(text)) = call.target else { return None };
    method(call, text)
}

/// Functions on a text.
fn method<'a>(call: &Call<'_, 'a>, text: &str) -> Option<Outcome<'a>> {
    let boolean = |value: bool| Some(Ok(Value::Bool(value)));
    let made = |text: String| Some(Ok(Value::text(text)));
    Some(match (call.function, call.arguments) {
        ("startsWith", [Value::Text(part)]) => return boolean(text.starts_with(&**part)),
        ("endsWith", [Value::Text(part)]) => return boolean(text.ends_with(&**part)),
        ("contains", [Value::Text(part)]) => return boolean(text.contains(&**part)),
        ("matches", [pattern]) => regex(call, pattern).map(|regex| Value::Bool(regex.is_match(text))),
        ("find", [pattern]) => {
            regex(call, pattern).map(|regex| Value::text(regex.find(text).map_or("", |found| found.as_str())))
        }
        ("findAll", [pattern, limit @ ..]) => regex(call, pattern).and_then(|regex| {
            let limit = limit.first().map_or(Ok(-1), Value::as_int)?;
            let limit = usize::try_from(limit).unwrap_or(usize::MAX);
            Ok(Value::list(regex.find_iter(text).take(limit).map(|found| Value::text(found.as_str()))))
        }),
        ("lowerAscii", []) => return made(text.to_ascii_lowercase()),
        ("upperAscii", []) => return made(text.to_ascii_uppercase()),
        ("trim", []) => return made(text.trim().to_owned()),
        ("reverse", []) => return made(text.chars().rev().collect()),
        ("charAt", [Value::Int(at)]) => {
            let length = text.chars().count();
            match usize::try_from(*at).ok().filter(|at| *at <= length) {
                Some(at) => Ok(Value::text(text.chars().nth(at).map(String::from).unwrap_or_default())),
                None => Err(Error::new(format!("index out of range: {at}"))),
            }
        }
        ("indexOf" | "lastIndexOf", [Value::Text(part), from @ ..]) => position(call.function, text, part, from),
        ("substring", [Value::Int(start), end @ ..]) => substring(text, *start, end),
        ("replace", [Value::Text(old), Value::Text(new), limit @ ..]) => {
            let limit = limit.first().map_or(Ok(-1), Value::as_int);
            limit.map(|limit| match usize::try_from(limit) {
                Ok(limit) => Value::text(text.replacen(&**old, new, limit)),
                Err(_) => Value::text(text.replace(&**old, new)),
            })
        }
        ("split", [Value::Text(separator), limit @ ..]) => {
            limit.first().map_or(Ok(-1), Value::as_int).map(|limit| split(text, separator, limit))
        }
        ("format", [Value::List(arguments)]) => {
            format::text(text, &arguments.iter().collect::<Vec<Value<'a>>>()).map(Value::text)
        }
        _ => return None,
    })
}

/// Only what has an escape of one letter is escaped.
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

/// `string(value)`
fn convert<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Value::text(text)),
            Err(_) => Err(Error::new("invalid UTF-8 in bytes, cannot convert to string")),
        },
        Value::Text(_) => Ok(value.clone()),
        Value::Bool(_)
        | Value::Int(_)
        | Value::Uint(_)
        | Value::Double(_)
        | Value::Time(_)
        | Value::Duration(_)
        | Value::Url(_)
        | Value::Ip(_)
        | Value::Cidr(_) => Ok(Value::text(shown(value))),
        _ => Err(Error::no_overload()),
    }
}

fn regex<'c>(call: &Call<'c, '_>, source: &Value<'_>) -> Result<Cow<'c, Regex>, Error> {
    let source = source.as_text()?;
    match call.patterns.get(source) {
        Some(known) => known.as_ref().map(Cow::Borrowed).map_err(Error::new),
        None => program::compile(source).map(Cow::Owned).map_err(Error::new),
    }
}

fn position<'a>(function: &str, text: &str, part: &str, from: &[Value<'a>]) -> Outcome<'a> {
    let (text, part): (Vec<char>, Vec<char>) = (text.chars().collect(), part.chars().collect());
    let offset = from.first().map(Value::as_int).transpose()?;
    match offset {
        Some(at) if part.is_empty() => return Ok(Value::Int(at)),
        Some(at @ ..0) => return Err(Error::new(format!("index out of range: {at}"))),
        Some(at) if at >= text.len() as i64 => return Ok(Value::Int(-1)),
        _ => {}
    }
    let offset = offset.and_then(|at| usize::try_from(at).ok());
    let matches = |at: &usize| text[*at..].starts_with(&part);
    let found = if function == "indexOf" {
        (offset.unwrap_or(0)..=text.len()).find(matches)
    } else {
        (0..=offset.unwrap_or(text.len())).rev().find(matches)
    };
    Ok(Value::Int(found.and_then(|at| i64::try_from(at).ok()).unwrap_or(-1)))
}

fn substring<'a>(text: &str, start: i64, end: &[Value<'a>]) -> Outcome<'a> {
    let length = text.chars().count() as i64;
    let end = end.first().map_or(Ok(length), Value::as_int)?;
    for at in [start, end] {
        if !(0..=length).contains(&at) {
            return Err(Error::new(format!("index out of range: {at}")));
        }
    }
    if start > end {
        return Err(Error::new(format!("invalid substring range. start: {start}, end: {end}")));
    }
    Ok(Value::text(text.chars().skip(start as usize).take((end - start) as usize).collect::<String>()))
}

fn split<'a>(text: &str, separator: &str, limit: i64) -> Value<'a> {
    let parts: Vec<&str> = match (separator, usize::try_from(limit)) {
        (_, Ok(0)) => Vec::new(),
        // Go splits into characters, without empty ends.
        ("", limit) => {
            let mut parts: Vec<&str> = text.split("").filter(|part| !part.is_empty()).collect();
            if let Ok(limit) = limit
                && parts.len() > limit
            {
                let rest: usize = parts[..limit - 1].iter().map(|part| part.len()).sum();
                parts.truncate(limit - 1);
                parts.push(&text[rest..]);
            }
            parts
        }
        (separator, Ok(limit)) => text.splitn(limit, separator).collect(),
        (separator, Err(_)) => text.split(separator).collect(),
    };
    Value::list(parts.into_iter().map(Value::text))
}
