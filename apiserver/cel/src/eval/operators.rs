//! What operators do.

use std::cmp::Ordering;
use std::rc::Rc;

use kuorum_schema::time::Timestamp;

use super::{Outcome, field};
use crate::ast::operators;
use crate::functions;
use crate::program::Error;
use crate::value::{List, TIMES, Value};

pub(super) fn binary<'a>(operator: &str, a: &Value<'a>, b: &Value<'a>) -> Outcome<'a> {
    let ordered = |test: fn(Ordering) -> bool| match a.order(b) {
        Some(order) => Ok(Value::Bool(test(order))),
        None if [a, b].iter().any(|value| matches!(value, Value::Double(number) if number.is_nan())) => {
            Err(Error::new("NaN values cannot be ordered"))
        }
        None => Err(Error::no_overload()),
    };
    match operator {
        operators::EQUALS => Ok(Value::Bool(a.equals(b))),
        operators::NOT_EQUALS => Ok(Value::Bool(!a.equals(b))),
        operators::LESS => ordered(Ordering::is_lt),
        operators::LESS_EQUALS => ordered(Ordering::is_le),
        operators::GREATER => ordered(Ordering::is_gt),
        operators::GREATER_EQUALS => ordered(Ordering::is_ge),
        operators::IN => match b {
            Value::List(list) => Ok(Value::Bool(list.contains(a))),
            Value::Map(map) => Ok(Value::Bool(map.get(a).is_some())),
            _ => Err(Error::no_overload()),
        },
        _ => arithmetic(operator, a, b),
    }
}

pub(super) fn negate<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Int(value) => value.checked_neg().map(Value::Int).ok_or_else(|| Error::new("integer overflow")),
        Value::Double(value) => Ok(Value::Double(-value)),
        _ => Err(Error::no_overload()),
    }
}

/// A field that may be missing, or of something that may be.
pub(super) fn optional_field<'a>(value: &Value<'a>, name: &str) -> Outcome<'a> {
    field(value, name).map(Value::optional)
}

pub(super) fn optional_index<'a>(value: &Value<'a>, key: &Value<'a>) -> Outcome<'a> {
    Ok(match value {
        Value::Optional(None) => Value::Optional(None),
        Value::Optional(Some(inner)) => Value::optional(index(inner, key).ok()),
        value => Value::optional(index(value, key).ok()),
    })
}

pub(super) fn index<'a>(value: &Value<'a>, key: &Value<'a>) -> Outcome<'a> {
    match (value, key) {
        (Value::List(list), Value::Int(_) | Value::Uint(_) | Value::Double(_)) => {
            let at = match key {
                Value::Int(at) => usize::try_from(*at).ok(),
                Value::Uint(at) => usize::try_from(*at).ok(),
                Value::Double(at) if at.fract() == 0.0 && *at >= 0.0 => Some(*at as usize),
                _ => None,
            };
            let found = at.and_then(|at| list.get(at));
            found.ok_or_else(|| Error::new(format!("index out of bounds: {}", functions::shown(key))))
        }
        (Value::List(_), key) => Err(unsupported_index(key.type_name())),
        (Value::Map(map), key) => {
            map.get(key).ok_or_else(|| Error::new(format!("no such key: {}", functions::shown(key))))
        }
        _ => Err(Error::no_overload()),
    }
}

pub(super) fn unsupported_index(type_name: &str) -> Error {
    Error::new(format!("unsupported index type '{type_name}' in list"))
}

fn arithmetic<'a>(operator: &str, a: &Value<'a>, b: &Value<'a>) -> Outcome<'a> {
    let overflow = |kind: &str| Error::new(format!("{kind} overflow"));
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => {
            let result = match operator {
                operators::ADD => a.checked_add(*b),
                operators::SUBTRACT => a.checked_sub(*b),
                operators::MULTIPLY => a.checked_mul(*b),
                operators::DIVIDE if *b == 0 => return Err(Error::new("division by zero")),
                operators::MODULO if *b == 0 => return Err(Error::new("modulus by zero")),
                operators::DIVIDE => a.checked_div(*b),
                operators::MODULO => a.checked_rem(*b),
                _ => return Err(Error::no_overload()),
            };
            result.map(Value::Int).ok_or_else(|| overflow("integer"))
        }
        (Value::Uint(a), Value::Uint(b)) => {
            let result = match operator {
                operators::ADD => a.checked_add(*b),
                operators::SUBTRACT => a.checked_sub(*b),
                operators::MULTIPLY => a.checked_mul(*b),
                operators::DIVIDE if *b == 0 => return Err(Error::new("division by zero")),
                operators::MODULO if *b == 0 => return Err(Error::new("modulus by zero")),
                operators::DIVIDE => a.checked_div(*b),
                operators::MODULO => a.checked_rem(*b),
                _ => return Err(Error::no_overload()),
            };
            result.map(Value::Uint).ok_or_else(|| overflow("unsigned integer"))
        }
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(match operator {
            operators::ADD => a + b,
            operators::SUBTRACT => a - b,
            operators::MULTIPLY => a * b,
            operators::DIVIDE => a / b,
            _ => return Err(Error::no_overload()),
        })),
        (Value::Text(a), Value::Text(b)) if operator == operators::ADD => Ok(Value::text([&**a, &**b].concat())),
        (Value::Bytes(a), Value::Bytes(b)) if operator == operators::ADD => {
            Ok(Value::Bytes(a.iter().chain(b.iter()).copied().collect::<Rc<[u8]>>()))
        }
        (Value::List(a), Value::List(b)) if operator == operators::ADD => Ok(List::join(a, b)),
        (Value::Duration(a), Value::Duration(b)) => {
            let result = match operator {
                operators::ADD => a.checked_add(*b),
                operators::SUBTRACT => a.checked_sub(*b),
                _ => return Err(Error::no_overload()),
            };
            result.map(Value::Duration).ok_or_else(|| overflow("integer"))
        }
        (Value::Time(time), Value::Duration(by)) | (Value::Duration(by), Value::Time(time))
            if operator == operators::ADD =>
        {
            shift(*time, *by)
        }
        (Value::Time(time), Value::Duration(by)) if operator == operators::SUBTRACT => {
            shift(*time, by.saturating_neg())
        }
        (Value::Time(a), Value::Time(b)) if operator == operators::SUBTRACT => {
            let nanos = |time: &Timestamp| i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
            i64::try_from(nanos(a) - nanos(b)).map(Value::Duration).map_err(|_| overflow("integer"))
        }
        _ => Err(Error::no_overload()),
    }
}

fn shift<'a>(time: Timestamp, by: i64) -> Outcome<'a> {
    let nanos = i64::from(time.nanos) + by % 1_000_000_000;
    let seconds = time.seconds.checked_add(by / 1_000_000_000 + nanos.div_euclid(1_000_000_000));
    let seconds = seconds.filter(|seconds| TIMES.contains(seconds)).ok_or_else(|| Error::new("timestamp overflow"))?;
    Ok(Value::Time(Timestamp { seconds, nanos: nanos.rem_euclid(1_000_000_000) as u32 }))
}
