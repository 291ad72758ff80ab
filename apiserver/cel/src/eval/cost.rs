//! The runtime cost of calls, computed from their actual arguments.

use crate::budget::Budget;
use crate::declarations::{Cost, Overload};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::value::Value;

const TRAVERSAL_COST: f64 = 0.1;
const REGEX_COST: f64 = 0.25;
const LIST_COST: u64 = 10;
const STRUCT_COST: u64 = 40;

impl Cost {
    /// Returns the cost model of a call with these candidate overloads. If the overload is chosen only at runtime,
    /// cel-go charges one unit, except for the functions that Kubernetes prices by name.
    pub(crate) fn at_runtime(overloads: &[&'static Overload]) -> Cost {
        match overloads {
            [only] => only.cost,
            [first, ..] => match first.cost {
                Cost::Within { network, .. } => Cost::Within { network, text: false },
                by_name @ (Cost::Fixed(_)
                | Cost::Copy
                | Cost::Traverse(_)
                | Cost::Elements
                | Cost::Includes
                | Cost::Find
                | Cost::Replace
                | Cost::Split
                | Cost::Join
                | Cost::Validate
                | Cost::Equal
                | Cost::Selector) => by_name,
                _ => Cost::Fixed(1),
            },
            [] => Cost::Fixed(1),
        }
    }
}

fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// Returns the part of a call's cost that depends on its result.
pub(super) fn result_cost(cost: Cost, result: &Value<'_>) -> u64 {
    match cost {
        Cost::Join => scaled(length(result), 2.0 * TRAVERSAL_COST),
        Cost::Slice | Cost::Reverse => length(result),
        _ => 0,
    }
}

/// Returns the part of a call's cost that is known before the call. `args` starts with the target, if any.
pub(super) fn argument_cost(cost: Cost, args: &[&Value<'_>], budget: &Budget, dialect: Dialect) -> Result<u64, Error> {
    let length = |at: usize| args.get(at).map_or(0, |arg| length(arg));
    let search = |text: u64, pattern: u64| scaled(text + 1, TRAVERSAL_COST).saturating_mul(scaled(pattern, REGEX_COST));
    let list = |factor: f64, size: u64| ((size as f64 * factor) as u64).saturating_add(1 + LIST_COST);

    // Items are compared with each other.
    let compared = |at: usize| {
        let strings = matches!(args.get(at).and_then(|list| first(list)), Some(Value::String(_) | Value::Bytes(_)));
        list(if strings { 2.0 + TRAVERSAL_COST } else { 2.0 }, length(at).saturating_mul(length(at)))
    };

    Ok(match cost {
        Cost::Fixed(cost) => cost,
        Cost::Affix if dialect >= Dialect::V0_29 => scaled(length(1), TRAVERSAL_COST),
        Cost::GlobalMatches if dialect < Dialect::V0_29 => 1,
        Cost::Copy | Cost::Format | Cost::ToBytes | Cost::ToString | Cost::Quote | Cost::Affix => {
            scaled(length(0), TRAVERSAL_COST)
        }
        Cost::Traverse(times) => scaled(length(0), f64::from(times) * TRAVERSAL_COST),
        Cost::Elements | Cost::Includes => args.first().map_or(Ok(0), |value| traversal_cost(value, budget))?,
        Cost::InList => length(1),
        Cost::Contains => scaled(length(0), TRAVERSAL_COST).saturating_mul(scaled(length(1), TRAVERSAL_COST)),
        Cost::Matches | Cost::GlobalMatches | Cost::Find => search(length(0), length(1)),
        Cost::Replace | Cost::Split => scaled(length(0), 2.0 * TRAVERSAL_COST),
        Cost::Join => 0,
        Cost::UrlPart(_) => 1,
        Cost::Concat => scaled(length(0) + length(1), TRAVERSAL_COST),
        Cost::Equal => match args.first() {
            Some(
                Value::Quantity(..)
                | Value::Ip(_)
                | Value::Cidr(_)
                | Value::Format(_)
                | Value::Url(_)
                | Value::Semver(_),
            ) => 1,
            _ => scaled(length(0).min(length(1)), TRAVERSAL_COST),
        },
        Cost::Compare => scaled(length(0).min(length(1)), TRAVERSAL_COST),
        Cost::Slice | Cost::Reverse => list(1.0, 0),
        Cost::Range => list(1.0, args.first().and_then(|count| count.as_int().ok()?.try_into().ok()).unwrap_or(0)),
        Cost::Flatten => match args.get(1) {
            Some(Value::Int(depth)) => list(*depth as f64, length(0)),
            _ => list(1.0, length(0)),
        },
        Cost::Distinct | Cost::Sort { .. } => compared(0),
        Cost::SortByKeys { .. } => compared(1),
        Cost::Sets(times) => length(0).saturating_mul(length(1)).saturating_mul(times.into()) + 1,
        Cost::Within { network, text } => {
            let mut cost = scaled(2 * length(0), TRAVERSAL_COST);
            if network {
                cost += scaled(length(0), TRAVERSAL_COST) + 1;
            }
            if text { cost + scaled(length(1), TRAVERSAL_COST) } else { cost }
        }
        Cost::Validate => match args.first() {
            Some(Value::Format(name)) => search(length(1), crate::functions::names::pattern_length(name)),
            _ => 1,
        },
        Cost::Selector => {
            let requirements = scaled(scaled(length(1), 0.5), (LIST_COST + STRUCT_COST) as f64);
            LIST_COST + scaled(length(1), TRAVERSAL_COST) + requirements
        }
        // Logical operators never reach this function.
        Cost::ConcatLists | Cost::Logic | Cost::Conditional | Cost::IndexList | Cost::IndexMap => 1,
    })
}

/// Returns the number of characters, bytes, items or entries, or 1 for a value without a size.
fn length(value: &Value<'_>) -> u64 {
    match value {
        Value::String(text) => text.chars().count() as u64,
        Value::Bytes(bytes) => bytes.len() as u64,
        Value::List(list) => list.len() as u64,
        Value::Map(map) => map.len() as u64,
        Value::Optional(Some(value)) => length(value),
        Value::Ip(address) => {
            if address.is_ipv4() {
                4
            } else {
                16
            }
        }
        Value::Cidr(network) => u64::from(network.bits.div_ceil(8)),
        _ => 1,
    }
}

/// Returns the cost of a full traversal of a value. Upstream: `traversalCost`.
fn traversal_cost(value: &Value<'_>, budget: &Budget) -> Result<u64, Error> {
    budget.spend_steps(value.read_steps())?;
    match value {
        Value::String(_) | Value::Bytes(_) => Ok((value.bytes() as f64 * TRAVERSAL_COST) as u64),
        Value::List(list) => list.iter().map(|item| traversal_cost(&item, budget)).sum(),
        Value::Map(map) => map
            .entries()
            .flat_map(<[_; 2]>::from)
            .map(|part| traversal_cost(&part, budget))
            .sum(),
        _ => Ok(1),
    }
}

fn first<'a>(list: &Value<'a>) -> Option<Value<'a>> {
    if let Value::List(list) = list { list.get(0) } else { None }
}
