//! Functions on lists, maps, sets and optionals.

use std::cmp::Ordering;

use super::{FunctionCall, numbers};
use crate::ast::operators;
use crate::budget::{Budget, ITEM_STEPS};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::value::equality::{all, position};
use crate::value::{Entries, EvalResult, List, Map, Value};

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    let budget = call.budget;
    match (call.target, call.function, call.arguments) {
        (None, "size", [value]) | (Some(value), "size", []) => Some(size(value)),
        (Some(Value::List(list)), "includes", [value]) => Some(list.contains(value, budget).map(Value::Bool)),
        (Some(target), "includes", [value]) => Some(target.equals(value, budget).map(Value::Bool)),
        (Some(Value::Optional(value)), function, arguments) => optional_method(value.as_deref(), function, arguments),
        (Some(Value::List(list)), "first", []) => Some(Ok(Value::optional(list.get(0)))),
        (Some(Value::List(list)), "last", []) => Some(Ok(Value::optional(list.iter().next_back()))),
        (Some(Value::List(list)), function, arguments) => Some(list_method(list, function, arguments, budget)),
        (None, "optional.none", []) => Some(Ok(Value::Optional(None))),
        (None, "optional.of", [value]) => Some(Ok(Value::optional(Some(value.clone())))),
        (None, "optional.ofNonZeroValue", [value]) => {
            Some(Ok(Value::optional(Some(value.clone()).filter(|value| !is_zero(value)))))
        }
        (None, "optional.unwrap", [Value::List(list)]) => Some(list_method(list, "unwrapOpt", &[], budget)),
        (None, "lists.range", [Value::Int(count)]) => Some(range(call, *count)),
        (None, "sets.contains", [Value::List(a), Value::List(b)]) => Some(contains_all(a, b, budget).map(Value::Bool)),
        (None, "sets.equivalent", [Value::List(a), Value::List(b)]) => {
            Some(all([(a, b), (b, a)], |(a, b)| contains_all(a, b, budget)).map(Value::Bool))
        }
        (None, "sets.intersects", [Value::List(a), Value::List(b)]) => {
            let shared = position(a.iter(), |item| budget.spend_steps(1).and_then(|()| b.contains(&item, budget)));
            Some(shared.map(|at| Value::Bool(at.is_some())))
        }
        _ => None,
    }
}

fn range<'a>(call: &FunctionCall<'_, 'a>, count: i64) -> EvalResult<'a> {
    if count < 0 && call.dialect >= Dialect::V0_29 {
        return Err(Error::new(format!("lists.range: size must be non-negative, got {count}")));
    }
    Ok(Value::list((0..count).take(call.budget.item_limit()).map(Value::Int)))
}

fn contains_all<'a>(a: &List<'a>, b: &List<'a>, budget: &Budget) -> Result<bool, Error> {
    all(b.iter(), |item| a.contains(&item, budget))
}

fn size<'a>(value: &Value<'a>) -> EvalResult<'a> {
    let size = match value {
        Value::String(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(list) => list.len(),
        Value::Map(map) => map.len(),
        _ => return Err(Error::no_overload()),
    };
    Ok(Value::Int(size as i64))
}

fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null => true,
        // Upstream's wrappers of Go values do not tell whether they are empty.
        Value::List(List::Go { .. }) | Value::Map(Map::Go { .. }) => false,
        Value::Bool(value) => !value,
        Value::Int(value) => *value == 0,
        Value::Uint(value) => *value == 0,
        Value::Double(value) => *value == 0.0,
        Value::Duration(value) => *value == 0,
        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => value.size() == 0,
        _ => false,
    }
}

fn optional_method<'a>(value: Option<&Value<'a>>, function: &str, arguments: &[Value<'a>]) -> Option<EvalResult<'a>> {
    Some(match (function, arguments) {
        ("hasValue", []) => Ok(Value::Bool(value.is_some())),
        ("value", []) => value.cloned().ok_or_else(|| Error::new("optional.none() dereference")),
        ("orValue", [other]) => Ok(value.unwrap_or(other).clone()),
        ("or", [Value::Optional(_)]) => Ok(match value {
            Some(value) => Value::optional(Some(value.clone())),
            None => arguments[0].clone(),
        }),
        _ => return None,
    })
}

/// Dispatches the list methods that may read every item.
fn list_method<'a>(list: &List<'a>, function: &str, arguments: &[Value<'a>], budget: &Budget) -> EvalResult<'a> {
    let index = |index: Option<usize>| Ok(Value::Int(index.map_or(-1, |index| index as i64)));
    if function != "slice" {
        list.iter()
            .try_for_each(|item| budget.spend_steps(item.valid()?.read_steps()))?;
    }

    match (function, arguments) {
        ("join", rest) => join(list, rest.first(), budget),
        ("isSorted", []) => is_sorted(list).map(Value::Bool),
        ("sum", []) => numbers::sum(list),
        ("min" | "max", []) => {
            let expected = if function == "min" { Ordering::Less } else { Ordering::Greater };
            extreme(list, expected)?.ok_or_else(|| Error::new(format!("{function} called on empty list")))
        }
        ("indexOf", [value]) => index(position(list.iter(), |item| item.equals(value, budget))?),
        ("lastIndexOf", [value]) => {
            index(position(list.iter().rev(), |item| item.equals(value, budget))?.map(|at| list.len() - 1 - at))
        }
        ("reverse", []) => Ok(Value::list(list.iter().rev())),
        ("distinct", []) => distinct(list, budget),
        ("unwrapOpt", []) => unwrap(list),
        (operators::SORT_BY_KEYS, [Value::List(keys)]) => sort_by(list, keys, budget),
        ("flatten", [Value::Int(depth)]) if *depth < 0 => Err(Error::new("level must be non-negative")),
        ("flatten", depth) => {
            let mut out = Vec::new();
            flatten(list, depth.first().map_or(Ok(1), Value::as_int)?, &mut out, budget)?;
            Ok(Value::list(out))
        }
        ("slice", [Value::Int(start), Value::Int(end)]) => slice(list, *start, *end),
        ("sort", []) => sort_by(list, list, budget),
        _ => Err(Error::no_overload()),
    }
}

fn distinct<'a>(list: &List<'a>, budget: &Budget) -> EvalResult<'a> {
    let mut seen = Entries::default();
    let mut kept = Vec::new();
    for item in list.iter() {
        if seen.insert(item.clone(), Value::Null, budget)? {
            kept.push(item);
        }
    }
    Ok(Value::list(kept))
}

fn slice<'a>(list: &List<'a>, start: i64, end: i64) -> EvalResult<'a> {
    let fail = |reason: String| Err(Error::new(format!("cannot slice({start}, {end}), {reason}")));
    let (Ok(from), Ok(to)) = (usize::try_from(start), usize::try_from(end)) else {
        return fail("negative indexes not supported".to_owned());
    };
    if from > to {
        return fail("start index must be less than or equal to end index".to_owned());
    }
    if to > list.len() {
        return fail(format!("list is length {}", list.len()));
    }
    Ok(Value::list((from..to).filter_map(|at| list.get(at))))
}

/// Sorts `list` by `keys`, which must all have the same type.
fn sort_by<'a>(list: &List<'a>, keys: &List<'a>, budget: &Budget) -> EvalResult<'a> {
    let rounds = u64::from(keys.len().max(1).ilog2());
    keys.iter().try_for_each(|key| budget.spend_steps(rounds * key.read_steps()))?;
    let mut pairs: Vec<(Value<'a>, Value<'a>)> = keys.iter().zip(list.iter()).collect();
    if pairs.array_windows().any(|[(a, _), (b, _)]| a.type_name() != b.type_name()) {
        return Err(Error::new("list elements must have the same type"));
    }
    if pairs.first().is_some_and(|(key, _)| key.compare(key).is_none()) {
        return Err(Error::new("list elements must be comparable"));
    }

    // NaN comes last: sorting panics without a total order.
    let is_nan = |key: &Value<'a>| key.compare(key).is_none();
    pairs.sort_by(|(a, _), (b, _)| a.compare(b).unwrap_or_else(|| is_nan(a).cmp(&is_nan(b))));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item)))
}

/// The values of the optionals that have one.
fn unwrap<'a>(list: &List<'a>) -> EvalResult<'a> {
    let mut built = Vec::new();
    for item in list.iter() {
        match item {
            Value::Optional(value) => built.extend(value.map(|value| (*value).clone())),
            other => return Err(Error::new(format!("value {} is not optional", super::format_value(&other)))),
        }
    }
    Ok(Value::list(built))
}

fn join<'a>(list: &List<'a>, separator: Option<&Value<'a>>, budget: &Budget) -> EvalResult<'a> {
    let separator = separator.map_or(Ok(""), Value::as_text)?;
    let mut out = String::new();
    for (index, item) in list.iter().enumerate() {
        budget.spend_steps(separator.len() as u64 + item.bytes())?;
        if index > 0 {
            out.push_str(separator);
        }
        out.push_str(item.as_text()?);
    }
    Ok(Value::text(out))
}

fn is_sorted(list: &List<'_>) -> Result<bool, Error> {
    for at in 1..list.len() {
        let (Some(a), Some(b)) = (list.get(at - 1), list.get(at)) else {
            break;
        };

        match a.compare(&b) {
            Some(Ordering::Greater) => return Ok(false),
            Some(_) => {}
            None => return Err(Error::no_overload()),
        }
    }
    Ok(true)
}

fn extreme<'a>(list: &List<'a>, expected: Ordering) -> Result<Option<Value<'a>>, Error> {
    let mut best: Option<Value<'a>> = None;
    for item in list.iter() {
        let better = match &best {
            None => true,
            Some(best) => item.compare(best).ok_or_else(Error::no_overload)? == expected,
        };
        if better {
            best = Some(item);
        }
    }
    Ok(best)
}

fn flatten<'a>(list: &List<'a>, depth: i64, out: &mut Vec<Value<'a>>, budget: &Budget) -> Result<(), Error> {
    budget.spend_steps(list.len() as u64 * ITEM_STEPS / 2)?;
    for item in list.iter() {
        match &item {
            Value::List(inner) if depth > 0 => flatten(inner, depth - 1, out, budget)?,
            _ => out.push(item),
        }
    }
    Ok(())
}
