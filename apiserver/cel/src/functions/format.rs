//! Implements `string.format`, as in `'%s is %d'.format([…])`.

use kuorum_schema::gofmt;

use super::format_value;
use crate::budget::{Budget, ITEM_STEPS};
use crate::error::Error;
use crate::value::{List, Value};

/// A segment of a format string.
pub enum Clause<'t> {
    Text(&'t str),
    Value(Style),
}

/// A formatting clause such as `%.3f`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    pub verb: char,
    pub precision: Option<usize>,
}

const DEFAULT_PRECISION: usize = 6;
/// No legitimate format needs more digits.
const PRECISION_MAX: usize = 1000;

/// Iterates over the segments of a format string, and stops after the first error.
pub fn clauses(text: &str) -> impl Iterator<Item = Result<Clause<'_>, String>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some(after) = rest.strip_prefix('%') else {
            let (before, after) = rest.split_at(rest.find('%').unwrap_or(rest.len()));
            rest = after;
            return Some(Ok(Clause::Text(before)));
        };
        if let Some(after) = after.strip_prefix('%') {
            rest = after;
            return Some(Ok(Clause::Text("%")));
        }

        let result = parse_style(after);
        rest = result.as_ref().map_or("", |(_, after)| after);
        Some(result.map(|(style, _)| Clause::Value(style)))
    })
}

fn parse_style(text: &str) -> Result<(Style, &str), String> {
    if text.is_empty() {
        return Err("unexpected end of string".to_owned());
    }

    let error = |reason: String| format!("could not parse formatting clause: {reason}");
    let (precision, rest) = match text.strip_prefix('.') {
        None => (None, text),
        Some(digits) => {
            let error = |reason: String| error(format!("error while parsing precision: {reason}"));
            let end = digits.find(|c: char| !c.is_ascii_digit());
            let end = end.ok_or_else(|| error("could not find end of precision specifier".to_owned()))?;
            let (digits, rest) = digits.split_at(end);
            let number = digits.parse::<usize>().map_err(|_| {
                let reason = format!("strconv.Atoi: parsing {digits:?}: invalid syntax");
                error(format!("error while converting precision to integer: {reason}"))
            })?;
            (Some(number.min(PRECISION_MAX)), rest)
        }
    };

    match rest.chars().next() {
        Some(verb @ ('s' | 'd' | 'f' | 'e' | 'b' | 'x' | 'X' | 'o')) => Ok((Style { verb, precision }, &rest[1..])),
        other => Err(error(format!("unrecognized formatting clause \"{}\"", other.unwrap_or_default()))),
    }
}

/// Returns the error message for a value whose type does not support `verb`.
pub fn verb_mismatch(verb: char, kind: &str) -> String {
    let requirement = match verb {
        's' => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and \
             timestamps"
        }
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'o' => "octal clause can only be used on integers",
        _ => "only integers, byte buffers, and strings can be formatted as hex",
    };
    format!("{requirement}, was given {kind}")
}

/// Formats `values` according to `format`.
pub fn format(format: &str, values: &List<'_>, budget: &Budget) -> Result<String, Error> {
    let mut out = String::with_capacity(format.len() + 16);
    let mut count = 0;
    for clause in clauses(format) {
        if let Ok(Clause::Text(text)) = clause {
            out.push_str(text);
            continue;
        }

        let value = values
            .get(count)
            .ok_or_else(|| Error::new(format!("index {count} out of range")))?;
        count += 1;
        if let Clause::Value(style) = clause.map_err(Error::new)? {
            budget.spend_steps(style.precision.unwrap_or(0) as u64)?;
            charge(&value, budget)?;
            let written = format_clause(style, &value);
            out.push_str(&written.map_err(|reason| Error::new(format!("error during formatting: {reason}")))?);
        }
    }
    Ok(out)
}

/// Charges for the text of a value before it is formatted.
fn charge(value: &Value<'_>, budget: &Budget) -> Result<(), Error> {
    budget.spend_steps(ITEM_STEPS + value.bytes())?;
    match value {
        Value::List(list) => list.iter().try_for_each(|item| charge(&item, budget)),
        Value::Map(map) => map
            .entries()
            .flat_map(<[_; 2]>::from)
            .try_for_each(|part| charge(&part, budget)),
        Value::Double(number) => budget.spend_steps(number.abs().log10().clamp(0.0, 310.0) as u64),
        _ => Ok(()),
    }
}

fn format_clause(style: Style, value: &Value<'_>) -> Result<String, String> {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let signed = |value: i64, digits: String| if value < 0 { format!("-{digits}") } else { digits };
    Ok(match (style.verb, value) {
        ('s', value) => format_string(value)?,
        ('d', Value::Int(_) | Value::Uint(_)) => format_value(value),
        ('b', Value::Int(value)) => signed(*value, format!("{:b}", value.unsigned_abs())),
        ('b', Value::Uint(value)) => format!("{value:b}"),
        ('b', Value::Bool(value)) => u8::from(*value).to_string(),
        ('o', Value::Int(value)) => signed(*value, format!("{:o}", value.unsigned_abs())),
        ('o', Value::Uint(value)) => format!("{value:o}"),
        ('x', Value::Int(value)) => signed(*value, format!("{:x}", value.unsigned_abs())),
        ('x', Value::Uint(value)) => format!("{value:x}"),
        ('x', Value::String(text)) => hex(text.as_bytes()),
        ('x', Value::Bytes(bytes)) => hex(bytes),
        ('X', Value::Int(_) | Value::Uint(_) | Value::String(_) | Value::Bytes(_)) => {
            format_clause(Style { verb: 'x', ..style }, value)?.to_uppercase()
        }
        ('f' | 'e', value) => {
            let number = as_double(value).ok_or_else(|| verb_mismatch(style.verb, value.type_name()))?;
            let precision = style.precision.unwrap_or(DEFAULT_PRECISION);
            // For `%e`, cel-go uses the precision as the width.
            if style.verb == 'f' {
                format_fixed(number, precision)
            } else {
                format!("{:>precision$}", format_scientific(number))
            }
        }
        (verb, value) => return Err(verb_mismatch(verb, value.type_name())),
    })
}

fn as_double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(value) => Some(*value),
        Value::String(text) => match &**text {
            "NaN" => Some(f64::NAN),
            "Infinity" => Some(f64::INFINITY),
            "-Infinity" => Some(f64::NEG_INFINITY),
            _ => None,
        },
        _ => None,
    }
}

/// Formats infinities and NaN.
fn non_finite(number: f64) -> Option<String> {
    let text = match number {
        f64::INFINITY => "∞",
        f64::NEG_INFINITY => "-∞",
        number if number.is_nan() => "NaN",
        _ => return None,
    };
    Some(text.to_owned())
}

/// Formats in the English locale: `1,234.500000`.
fn format_fixed(number: f64, precision: usize) -> String {
    if let Some(text) = non_finite(number) {
        return text;
    }

    let text = format!("{number:.precision$}");
    let (sign, text) = text.strip_prefix('-').map_or(("", text.as_str()), |digits| ("-", digits));
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let mut out = sign.to_owned();
    for (at, digit) in whole.char_indices() {
        if at > 0 && (whole.len() - at) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    out + fraction
}

/// Formats in scientific notation: `1.234500×10⁰³`.
fn format_scientific(number: f64) -> String {
    if let Some(text) = non_finite(number) {
        return text;
    }

    let text = format!("{number:.DEFAULT_PRECISION$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, exponent) = exponent.strip_prefix('-').map_or(("", exponent), |rest| ("⁻", rest));
    let raised = |digit: char| ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'][digit as usize - '0' as usize];
    let exponent: String = format!("{exponent:0>2}").chars().map(raised).collect();
    format!("{digits}×10{sign}{exponent}")
}

/// A value as `%s` writes it.
fn format_string(value: &Value<'_>) -> Result<String, String> {
    match value {
        Value::List(_) | Value::Map(_) => format_element(value),
        Value::Quantity(..)
        | Value::Url(_)
        | Value::Ip(_)
        | Value::Cidr(_)
        | Value::Semver(_)
        | Value::Format(_)
        | Value::Optional(_) => Err(verb_mismatch('s', value.type_name())),
        _ => Ok(format_value(value)),
    }
}

/// Formats a value inside a list or map, where strings are quoted and doubles have six fraction digits.
fn format_element(value: &Value<'_>) -> Result<String, String> {
    Ok(match value {
        Value::String(text) => gofmt::quote(text),
        Value::Bytes(_) => format!("b{}", gofmt::quote(&format_value(value))),
        Value::Double(number) if number.is_finite() => format!("{number:.DEFAULT_PRECISION$}"),
        Value::Double(_) => gofmt::quote(&format_value(value)),
        Value::Time(..) => format!("timestamp({})", gofmt::quote(&format_value(value))),
        Value::Duration(_) => format!("duration({})", gofmt::quote(&format_value(value))),
        Value::List(list) => {
            let items: Vec<String> = list.iter().map(|item| format_element(&item)).collect::<Result<_, _>>()?;
            format!("[{}]", items.join(", "))
        }
        Value::Map(map) if map.hides_members() => return Err("no formatting function for unknown".to_owned()),
        Value::Map(map) => {
            let entry = |(key, value): (Value<'_>, Value<'_>)| {
                Ok(format!("{}:{}", format_element(&key)?, format_element(&value)?))
            };
            let mut entries: Vec<String> = map.entries().map(entry).collect::<Result<_, String>>()?;
            entries.sort_unstable();
            format!("{{{}}}", entries.join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Type(_) => format_value(value),
        other => return Err(format!("no formatting function for {}", other.type_name())),
    })
}
