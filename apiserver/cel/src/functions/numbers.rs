//! Numbers: conversions, `math`, and quantities of resources.

use kuorum_schema::quantity::{Format, Quantity};

use super::Call;
use crate::budget::Budget;
use crate::eval::Outcome;
use crate::program::Error;
use crate::value::{List, Value};

pub(super) fn call<'a>(call: &Call<'_, 'a>) -> Option<Outcome<'a>> {
    if let Some(Value::Quantity(quantity)) = call.target {
        return of_quantity(quantity, call.function, call.arguments);
    }
    Some(match (call.target, call.function, call.arguments) {
        (None, "int", [value]) => int(value),
        (None, "uint", [value]) => uint(value),
        (None, "double", [value]) => double(value),
        (None, "bytes", [bytes @ Value::Bytes(_)]) => Ok(bytes.clone()),
        (None, "bytes", [Value::Text(text)]) => Ok(Value::Bytes(text.as_bytes().into())),
        (None, "bool", [value]) => match value {
            Value::Bool(_) => Ok(value.clone()),
            Value::Text(text) => match &**text {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
                "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
                _ => Err(unconvertible("bool")),
            },
            _ => Err(Error::no_overload()),
        },
        (None, "sign", [Value::Quantity(quantity)]) => Ok(Value::Int(quantity.sign().into())),
        (None, "dyn", [value]) => Ok(value.clone()),
        (None, "type", [value]) => Ok(Value::Type(value.type_name())),
        (None, "isQuantity", [Value::Text(text)]) => Ok(Value::Bool(Quantity::parse(text).is_ok())),
        (None, "quantity", [Value::Text(text)]) => {
            Quantity::parse(text).map(Value::Quantity).map_err(|why| Error::new(why.to_string()))
        }
        (None, function, arguments) => math(function.strip_prefix("math.")?, arguments, call.budget)?,
        _ => return None,
    })
}

fn int<'a>(value: &Value<'a>) -> Outcome<'a> {
    let overflow = || Error::new("integer overflow");
    match value {
        Value::Int(_) => Ok(value.clone()),
        Value::Uint(number) => i64::try_from(*number).map(Value::Int).map_err(|_| overflow()),
        Value::Double(number) if number.abs() < i64::MAX as f64 => Ok(Value::Int(*number as i64)),
        Value::Double(_) => Err(overflow()),
        Value::Text(text) => text.parse().map(Value::Int).map_err(|_| unconvertible("int")),
        Value::Time(time) => Ok(Value::Int(time.seconds)),
        Value::Duration(nanos) => Ok(Value::Int(*nanos)),
        _ => Err(Error::no_overload()),
    }
}

fn uint<'a>(value: &Value<'a>) -> Outcome<'a> {
    let overflow = || Error::new("unsigned integer overflow");
    match value {
        Value::Uint(_) => Ok(value.clone()),
        Value::Int(number) => u64::try_from(*number).map(Value::Uint).map_err(|_| overflow()),
        Value::Double(number) if (0.0..u64::MAX as f64).contains(number) => Ok(Value::Uint(*number as u64)),
        Value::Double(_) => Err(overflow()),
        Value::Text(text) if !text.starts_with('+') => text.parse().map(Value::Uint).map_err(|_| unconvertible("uint")),
        Value::Text(_) => Err(unconvertible("uint")),
        _ => Err(Error::no_overload()),
    }
}

/// A text that is none of a type.
pub(super) fn unconvertible(kind: &str) -> Error {
    Error::new(format!("type conversion error from 'string' to '{kind}'"))
}

fn double<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Double(_) => Ok(value.clone()),
        Value::Int(number) => Ok(Value::Double(*number as f64)),
        Value::Uint(number) => Ok(Value::Double(*number as f64)),
        Value::Text(text) => text.parse().map(Value::Double).map_err(|_| unconvertible("double")),
        _ => Err(Error::no_overload()),
    }
}

fn math<'a>(function: &str, arguments: &[Value<'a>], budget: &Budget) -> Option<Outcome<'a>> {
    let extreme = |wanted: std::cmp::Ordering| -> Outcome<'a> {
        let items: Vec<Value<'a>> = match arguments {
            [Value::List(list)] => list.iter().collect(),
            given => given.to_vec(),
        };
        budget.work(items.iter().map(Value::read_steps).sum())?;
        let mut items = items.into_iter();
        let first = items.next().ok_or_else(|| Error::new("math function needs at least one argument"))?;
        items.try_fold(first, |best, item| match item.order(&best) {
            Some(order) => Ok(if order == wanted { item } else { best }),
            None => Err(Error::no_overload()),
        })
    };
    Some(match (function, arguments) {
        ("greatest", _) => extreme(std::cmp::Ordering::Greater),
        ("least", _) => extreme(std::cmp::Ordering::Less),
        ("abs", [Value::Int(value)]) => {
            value.checked_abs().map(Value::Int).ok_or_else(|| Error::new("integer overflow"))
        }
        ("abs", [Value::Double(value)]) => Ok(Value::Double(value.abs())),
        ("abs", [Value::Uint(value)]) => Ok(Value::Uint(*value)),
        ("sign", [Value::Int(value)]) => Ok(Value::Int(value.signum())),
        ("sign", [Value::Uint(value)]) => Ok(Value::Uint(u64::from(*value > 0))),
        ("sign", [Value::Double(value)]) => Ok(Value::Double(if *value == 0.0 { 0.0 } else { value.signum() })),
        ("ceil", [Value::Double(value)]) => Ok(Value::Double(value.ceil())),
        ("floor", [Value::Double(value)]) => Ok(Value::Double(value.floor())),
        ("round", [Value::Double(value)]) => Ok(Value::Double(value.round())),
        ("trunc", [Value::Double(value)]) => Ok(Value::Double(value.trunc())),
        ("sqrt", [value]) => double(value).map(|value| match value {
            Value::Double(value) => Value::Double(value.sqrt()),
            other => other,
        }),
        ("isNaN", [Value::Double(value)]) => Ok(Value::Bool(value.is_nan())),
        ("isInf", [Value::Double(value)]) => Ok(Value::Bool(value.is_infinite())),
        ("isFinite", [Value::Double(value)]) => Ok(Value::Bool(value.is_finite())),
        ("bitAnd", [Value::Int(a), Value::Int(b)]) => Ok(Value::Int(a & b)),
        ("bitOr", [Value::Int(a), Value::Int(b)]) => Ok(Value::Int(a | b)),
        ("bitXor", [Value::Int(a), Value::Int(b)]) => Ok(Value::Int(a ^ b)),
        ("bitNot", [Value::Int(a)]) => Ok(Value::Int(!a)),
        ("bitShiftLeft", [Value::Int(a), Value::Int(by)]) => {
            shift(*by).map(|by| Value::Int(by.map_or(0, |by| a.wrapping_shl(by))))
        }
        ("bitShiftRight", [Value::Int(a), Value::Int(by)]) => {
            shift(*by).map(|by| Value::Int(by.map_or(0, |by| ((*a as u64) >> by) as i64)))
        }
        _ => return None,
    })
}

/// By how many bits; `None`: all of them.
fn shift(by: i64) -> Result<Option<u32>, Error> {
    if by < 0 {
        return Err(Error::new(format!("math.bitShift() negative offset: {by}")));
    }
    Ok(u32::try_from(by).ok().filter(|by| *by < 64))
}

fn of_quantity<'a>(quantity: &Quantity, function: &str, arguments: &[Value<'a>]) -> Option<Outcome<'a>> {
    let operand = |value: &Value<'a>| match value {
        Value::Quantity(other) => Some(*other),
        Value::Int(number) => Some(Quantity::from_i64(*number, Format::DecimalSi)),
        _ => None,
    };
    Some(Ok(match (function, arguments) {
        ("sign", []) => Value::Int(quantity.sign().into()),
        ("isInteger", []) => Value::Bool(quantity.as_i64().is_some()),
        ("asInteger", []) => match quantity.as_i64() {
            Some(whole) => Value::Int(whole),
            None => return Some(Err(Error::new("cannot convert value to integer"))),
        },
        ("asApproximateFloat", []) => Value::Double(quantity.as_f64()),
        ("add", [other]) => Value::Quantity(*quantity + operand(other)?),
        ("sub", [other]) => Value::Quantity(*quantity - operand(other)?),
        ("isLessThan", [Value::Quantity(other)]) => Value::Bool(quantity < other),
        ("isGreaterThan", [Value::Quantity(other)]) => Value::Bool(quantity > other),
        ("compareTo", [Value::Quantity(other)]) => Value::Int(quantity.cmp(other) as i64),
        _ => return None,
    }))
}

/// `sum` of a list of numbers or durations.
pub(super) fn sum<'a>(list: &List<'a>) -> Outcome<'a> {
    let mut items = list.iter();
    let Some(first) = items.next() else { return Ok(Value::Int(0)) };
    items.try_fold(first, |sum, item| {
        let overflow = || Error::new("integer overflow");
        match (sum, item) {
            (Value::Int(a), Value::Int(b)) => a.checked_add(b).map(Value::Int).ok_or_else(overflow),
            (Value::Uint(a), Value::Uint(b)) => a.checked_add(b).map(Value::Uint).ok_or_else(overflow),
            (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a + b)),
            (Value::Duration(a), Value::Duration(b)) => a.checked_add(b).map(Value::Duration).ok_or_else(overflow),
            _ => Err(Error::no_overload()),
        }
    })
}
