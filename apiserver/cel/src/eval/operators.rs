//! Implements the CEL operators.

use std::cmp::Ordering;
use std::rc::Rc;

use kuorum_schema::time::Timestamp;

use super::EvalResult;
use crate::ast::operators;
use crate::budget::Budget;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::functions;
use crate::value::{TIMESTAMP_RANGE, Value};

pub(super) fn binary<'a>(
    operator: &str,
    a: &Value<'a>,
    b: &Value<'a>,
    budget: &Budget,
    dialect: Dialect,
) -> EvalResult<'a> {
    let is_nan = |value: &Value<'_>| matches!(value, Value::Double(number) if number.is_nan());
    let ordered = |test: fn(Ordering) -> bool| match a.compare(b) {
        Some(order) => Ok(Value::Bool(test(order))),
        None if !is_nan(a) && !is_nan(b) => Err(Error::no_overload()),
        None if dialect >= Dialect::V0_33 => Ok(Value::Bool(false)),
        None => Err(Error::new("NaN values cannot be ordered")),
    };

    match operator {
        operators::EQUALS if a.rejects_comparison(b) => Err(Error::no_overload()),
        operators::EQUALS => Ok(Value::Bool(a.equals(b, budget)?)),
        operators::NOT_EQUALS => Ok(Value::Bool(!a.equals(b, budget)?)),
        operators::LESS => ordered(Ordering::is_lt),
        operators::LESS_EQUALS => ordered(Ordering::is_le),
        operators::GREATER => ordered(Ordering::is_gt),
        operators::GREATER_EQUALS => ordered(Ordering::is_ge),
        operators::IN => match b {
            Value::List(list) => Ok(Value::Bool(list.contains(a, budget)?)),
            Value::Map(map) => Ok(Value::Bool(map.get(a, budget)?.is_some())),
            _ => Err(Error::no_overload()),
        },
        _ => arithmetic(operator, a, b, budget),
    }
}

pub(super) fn negate<'a>(value: &Value<'a>) -> EvalResult<'a> {
    match value {
        Value::Int(value) => value
            .checked_neg()
            .map(Value::Int)
            .ok_or_else(|| Error::new("integer overflow")),
        Value::Double(value) => Ok(Value::Double(-value)),
        _ => Err(Error::no_overload()),
    }
}

/// Looks up a field, map entry or list item, like cel-go's `refQualify`. Returns `None` if it is absent.
pub(super) fn lookup<'a>(value: &Value<'a>, key: &Value<'a>, budget: &Budget) -> Result<Option<Value<'a>>, Error> {
    match value {
        Value::Map(map) | Value::Struct(_, map) => map.get(key, budget)?.map(Value::valid).transpose(),
        Value::Invalid(reason) => Err(Error::new(&**reason)),
        Value::List(list) => Ok(usize::try_from(list_index(key)?).ok().and_then(|at| list.get(at))),
        Value::Optional(Some(inner)) => lookup(inner, key, budget),
        // Other values have no fields. For example, `oldObject` is null on create.
        _ => Ok(None),
    }
}

fn list_index(key: &Value<'_>) -> Result<i64, Error> {
    let index = match key {
        Value::Int(at) => Some(*at),
        Value::Uint(at) => i64::try_from(*at).ok(),
        Value::Double(at) => (at.fract() == 0.0 && at.abs() < i64::MAX as f64).then_some(*at as i64),
        _ => return Err(Error::new(format!("unsupported index type '{}' in list", key.type_name()))),
    };
    index.ok_or_else(|| Error::new(format!("unsupported index value {} in list", functions::format_value(key))))
}

/// The error for a key that [`lookup`] has not found.
pub(super) fn missing_key_error(value: &Value<'_>, key: &Value<'_>) -> Error {
    let problem = if matches!(value, Value::List(_)) {
        "index out of bounds"
    } else {
        "no such key"
    };
    Error::new(format!("{problem}: {}", functions::format_value(key)))
}

fn arithmetic<'a>(operator: &str, a: &Value<'a>, b: &Value<'a>, budget: &Budget) -> EvalResult<'a> {
    let overflow = |kind: &str| Error::new(format!("{kind} overflow"));
    budget.spend_steps(a.bytes() + b.bytes())?;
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
        (Value::String(a), Value::String(b)) if operator == operators::ADD => Ok(Value::text([&**a, &**b].concat())),
        (Value::Bytes(a), Value::Bytes(b)) if operator == operators::ADD => {
            Ok(Value::Bytes(a.iter().chain(b.iter()).copied().collect::<Rc<[u8]>>()))
        }
        (Value::List(a), Value::List(b)) if operator == operators::ADD => a.join(b, budget),
        (Value::Duration(a), Value::Duration(b)) => {
            let result = match operator {
                operators::ADD => a.checked_add(*b),
                operators::SUBTRACT => a.checked_sub(*b),
                _ => return Err(Error::no_overload()),
            };
            result.map(Value::Duration).ok_or_else(|| overflow("integer"))
        }
        (Value::Time(time, offset), Value::Duration(by)) | (Value::Duration(by), Value::Time(time, offset))
            if operator == operators::ADD =>
        {
            add_duration(*time, *offset, *by)
        }
        (Value::Time(time, offset), Value::Duration(by)) if operator == operators::SUBTRACT => {
            add_duration(*time, *offset, by.saturating_neg())
        }
        (Value::Time(a, _), Value::Time(b, _)) if operator == operators::SUBTRACT => {
            let nanos = |time: &Timestamp| i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
            i64::try_from(nanos(a) - nanos(b))
                .map(Value::Duration)
                .map_err(|_| overflow("integer"))
        }
        _ => Err(Error::no_overload()),
    }
}

fn add_duration<'a>(time: Timestamp, offset: i32, by: i64) -> EvalResult<'a> {
    let nanos = i64::from(time.nanos) + by % 1_000_000_000;
    let seconds = time.seconds.checked_add(by / 1_000_000_000 + nanos.div_euclid(1_000_000_000));
    let seconds = seconds
        .filter(|seconds| TIMESTAMP_RANGE.contains(seconds))
        .ok_or_else(|| Error::new("timestamp overflow"))?;
    Ok(Value::Time(Timestamp { seconds, nanos: nanos.rem_euclid(1_000_000_000) as u32 }, offset))
}
