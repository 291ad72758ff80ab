//! Numeric conversions, the `math` extension and the quantity library.

use kuorum_schema::quantity::{Format, Quantity};

use super::FunctionCall;
use crate::budget::Budget;
use crate::error::Error;
use crate::value::{EvalResult, List, Value};

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    if let Some(Value::Quantity(quantity, is_whole)) = call.target {
        return quantity_method(quantity, *is_whole, call.function, call.arguments);
    }

    Some(match (call.target, call.function, call.arguments) {
        (None, "int", [value]) => to_int(value),
        (None, "uint", [value]) => to_uint(value),
        (None, "double", [value]) => to_double(value),
        (None, "bytes", [bytes @ Value::Bytes(_)]) => Ok(bytes.clone()),
        (None, "bytes", [Value::String(text)]) => Ok(Value::Bytes(text.as_bytes().into())),
        (None, "bool", [value]) => match value {
            Value::Bool(_) => Ok(value.clone()),
            Value::String(text) => match &**text {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
                "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
                _ => Err(conversion_error("bool")),
            },
            _ => Err(Error::no_overload()),
        },
        (None, "sign", [Value::Quantity(quantity, _)]) => Ok(Value::Int(quantity.sign().into())),
        (None, "dyn", [value]) => Ok(value.clone()),
        (None, "type", [value]) => Ok(Value::Type(value.type_name())),
        (None, "isQuantity", [Value::String(text)]) => Ok(Value::Bool(Quantity::parse(text).is_ok())),
        (None, "quantity", [Value::String(text)]) => Quantity::parse(text)
            .map(|quantity| Value::Quantity(quantity, is_whole_in_go(text)))
            .map_err(|reason| Error::new(reason.to_string())),
        (None, function, arguments) => math(function.strip_prefix("math.")?, arguments, call.budget)?,
        _ => return None,
    })
}

fn to_int<'a>(value: &Value<'a>) -> EvalResult<'a> {
    let overflow = || Error::new("integer overflow");
    match value {
        Value::Int(_) => Ok(value.clone()),
        Value::Uint(number) => i64::try_from(*number).map(Value::Int).map_err(|_| overflow()),
        Value::Double(number) if number.abs() < i64::MAX as f64 => Ok(Value::Int(*number as i64)),
        Value::Double(_) => Err(overflow()),
        Value::String(text) => text.parse().map(Value::Int).map_err(|_| conversion_error("int")),
        Value::Time(time, _) => Ok(Value::Int(time.seconds)),
        Value::Duration(nanos) => Ok(Value::Int(*nanos)),
        _ => Err(Error::no_overload()),
    }
}

fn to_uint<'a>(value: &Value<'a>) -> EvalResult<'a> {
    let overflow = || Error::new("unsigned integer overflow");
    match value {
        Value::Uint(_) => Ok(value.clone()),
        Value::Int(number) => u64::try_from(*number).map(Value::Uint).map_err(|_| overflow()),
        Value::Double(number) if (0.0..u64::MAX as f64).contains(number) => Ok(Value::Uint(*number as u64)),
        Value::Double(_) => Err(overflow()),
        Value::String(text) if !text.starts_with('+') => {
            text.parse().map(Value::Uint).map_err(|_| conversion_error("uint"))
        }
        Value::String(_) => Err(conversion_error("uint")),
        _ => Err(Error::no_overload()),
    }
}

/// Returns the error for a string that cannot be converted to `kind`.
pub(super) fn conversion_error(kind: &str) -> Error {
    Error::new(format!("type conversion error from 'string' to '{kind}'"))
}

fn to_double<'a>(value: &Value<'a>) -> EvalResult<'a> {
    match value {
        Value::Double(_) => Ok(value.clone()),
        Value::Int(number) => Ok(Value::Double(*number as f64)),
        Value::Uint(number) => Ok(Value::Double(*number as f64)),
        Value::String(text) => text.parse().map(Value::Double).map_err(|_| conversion_error("double")),
        _ => Err(Error::no_overload()),
    }
}

fn math<'a>(function: &str, arguments: &[Value<'a>], budget: &Budget) -> Option<EvalResult<'a>> {
    let extreme = |expected: std::cmp::Ordering| -> EvalResult<'a> {
        let items: Vec<Value<'a>> = match arguments {
            [Value::List(list)] => list.iter().collect(),
            given => given.to_vec(),
        };
        budget.spend_steps(items.iter().map(Value::read_steps).sum())?;

        let mut items = items.into_iter();
        let first = items
            .next()
            .ok_or_else(|| Error::new("math function needs at least one argument"))?;
        items.try_fold(first, |best, item| match item.compare(&best) {
            Some(order) => Ok(if order == expected { item } else { best }),
            None => Err(Error::no_overload()),
        })
    };

    Some(match (function, arguments) {
        ("greatest", _) => extreme(std::cmp::Ordering::Greater),
        ("least", _) => extreme(std::cmp::Ordering::Less),
        ("abs", [Value::Int(value)]) => value
            .checked_abs()
            .map(Value::Int)
            .ok_or_else(|| Error::new("integer overflow")),
        ("abs", [Value::Double(value)]) => Ok(Value::Double(value.abs())),
        ("abs", [Value::Uint(value)]) => Ok(Value::Uint(*value)),
        ("sign", [Value::Int(value)]) => Ok(Value::Int(value.signum())),
        ("sign", [Value::Uint(value)]) => Ok(Value::Uint(u64::from(*value > 0))),
        ("sign", [Value::Double(value)]) => Ok(Value::Double(if *value == 0.0 { 0.0 } else { value.signum() })),
        ("ceil", [Value::Double(value)]) => Ok(Value::Double(value.ceil())),
        ("floor", [Value::Double(value)]) => Ok(Value::Double(value.floor())),
        ("round", [Value::Double(value)]) => Ok(Value::Double(value.round())),
        ("trunc", [Value::Double(value)]) => Ok(Value::Double(value.trunc())),
        ("sqrt", [value]) => to_double(value).map(|value| match value {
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
            shift_offset(*by).map(|by| Value::Int(by.map_or(0, |by| a.wrapping_shl(by))))
        }
        ("bitShiftRight", [Value::Int(a), Value::Int(by)]) => {
            shift_offset(*by).map(|by| Value::Int(by.map_or(0, |by| ((*a as u64) >> by) as i64)))
        }
        _ => return None,
    })
}

/// Validates a shift offset. Returns `None` if all bits are shifted out.
fn shift_offset(by: i64) -> Result<Option<u32>, Error> {
    if by < 0 {
        return Err(Error::new(format!("math.bitShift() negative offset: {by}")));
    }
    Ok(u32::try_from(by).ok().filter(|by| *by < 64))
}

/// Returns whether `ParseQuantity` gives a valid text an int64 form without decimal places. That depends on the
/// spelling: `1.5k` has one, but `1000m` and `1.5Gi` do not.
fn is_whole_in_go(text: &str) -> bool {
    let text = text.trim_start_matches(['+', '-', '0']);
    let (number, suffix) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = whole.len().max(1) + fraction.len();
    if let Some(power) = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"].iter().position(|binary| *binary == suffix) {
        return fraction.is_empty() && digits + 3 * (power + 1) < 15;
    }

    let named = ["", "k", "M", "G", "T", "P", "E"].iter().position(|decimal| *decimal == suffix);
    let exponent = named.map(|power| 3 * power).or_else(|| suffix.get(1..)?.parse::<usize>().ok());
    digits <= 18 && exponent.is_some_and(|exponent| exponent >= fraction.len())
}

fn quantity_method<'a>(
    quantity: &Quantity,
    is_whole: bool,
    function: &str,
    arguments: &[Value<'a>],
) -> Option<EvalResult<'a>> {
    let operand = |value: &Value<'a>| match value {
        Value::Quantity(other, _) => Some(*other),
        Value::Int(number) => Some(Quantity::from_i64(*number, Format::DecimalSi)),
        _ => None,
    };

    let integer = if is_whole { quantity.as_i64() } else { None };
    let stays_whole = is_whole && !matches!(arguments, [Value::Quantity(_, false)]);
    Some(Ok(match (function, arguments) {
        ("sign", []) => Value::Int(quantity.sign().into()),
        ("isInteger", []) => Value::Bool(integer.is_some()),
        ("asInteger", []) => match integer {
            Some(whole) => Value::Int(whole),
            None => return Some(Err(Error::new("cannot convert value to integer"))),
        },
        ("asApproximateFloat", []) => Value::Double(quantity.as_f64()),
        ("add", [other]) => Value::Quantity(*quantity + operand(other)?, stays_whole),
        ("sub", [other]) => Value::Quantity(*quantity - operand(other)?, stays_whole),
        ("isLessThan", [Value::Quantity(other, _)]) => Value::Bool(quantity < other),
        ("isGreaterThan", [Value::Quantity(other, _)]) => Value::Bool(quantity > other),
        ("compareTo", [Value::Quantity(other, _)]) => Value::Int(quantity.cmp(other) as i64),
        _ => return None,
    }))
}

/// `sum` of a list of numbers or durations.
pub(super) fn sum<'a>(list: &List<'a>) -> EvalResult<'a> {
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

#[cfg(test)]
mod tests {
    use super::is_whole_in_go;

    #[test]
    fn the_spelling_decides_whether_a_quantity_is_an_integer() {
        assert!(["0", "-7", "1.5k", "2.5e1", "64Gi"].into_iter().all(is_whole_in_go));
        assert!(!["1.0", "1000m", "10e-1", "1.5Gi", "1Pi"].into_iter().any(is_whole_in_go));
    }
}
