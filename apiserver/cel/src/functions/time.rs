//! Timestamp and duration functions.

use kuorum_schema::formats::parse_go_duration;
use kuorum_schema::time::Timestamp;
use kuorum_schema::time_zones;

use super::FunctionCall;
use super::numbers::conversion_error;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::value::typed::utc_offset;
use crate::value::{EvalResult, TIMESTAMP_RANGE, Value};

const SECOND: i64 = 1_000_000_000;
const DAY_SECONDS: i64 = 86_400;

pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    match (call.target, call.function, call.arguments) {
        (None, "timestamp", [Value::String(text)]) => Some(
            Timestamp::parse(text)
                .map_err(|_| conversion_error("google.protobuf.Timestamp"))
                .and_then(|time| within_range(time, utc_offset(text).unwrap_or(0))),
        ),
        (None, "timestamp", [Value::Int(seconds)]) => Some(within_range(Timestamp { seconds: *seconds, nanos: 0 }, 0)),
        (None, "timestamp", [Value::Time(..)]) | (None, "duration", [Value::Duration(_)]) => {
            call.arguments.first().cloned().map(Ok)
        }
        (None, "duration", [Value::Int(_)]) if call.dialect < Dialect::V0_29 => {
            Some(Err(Error::new("type conversion error from 'int' to 'google.protobuf.Duration'")))
        }
        (None, "duration", [Value::String(text)]) => {
            let parsed = parse_go_duration(text).map(Value::Duration);
            Some(parsed.ok_or_else(|| conversion_error("google.protobuf.Duration")))
        }
        (Some(Value::Duration(nanos)), function, []) => Some(Ok(Value::Int(match function {
            "getHours" => nanos / (3600 * SECOND),
            "getMinutes" => nanos / (60 * SECOND),
            "getSeconds" => nanos / SECOND,
            "getMilliseconds" => nanos / 1_000_000,
            _ => return None,
        }))),
        (Some(Value::Time(time, _)), function, zone) => component(*time, function, zone),
        _ => None,
    }
}

fn within_range<'a>(time: Timestamp, offset: i32) -> EvalResult<'a> {
    if TIMESTAMP_RANGE.contains(&time.seconds) {
        Ok(Value::Time(time, offset))
    } else {
        Err(Error::new("timestamp overflow"))
    }
}

/// Returns a calendar or clock component of a timestamp, in UTC or in the given zone.
fn component<'a>(time: Timestamp, function: &str, zone: &[Value<'a>]) -> Option<EvalResult<'a>> {
    let zone = zone.first().map_or(Some(""), Value::as_str)?;
    let Some(offset) = parse_fixed_offset(zone).or_else(|| time_zones::offset(zone, time.seconds)) else {
        return Some(Err(Error::new(format!("unknown time zone {zone}"))));
    };

    let seconds = time.seconds.saturating_add(offset);
    let days = seconds.div_euclid(DAY_SECONDS);
    let of_day = seconds.rem_euclid(DAY_SECONDS);
    let text = Timestamp { seconds, nanos: 0 }.to_rfc3339();

    // The text is `2006-01-02T…`, because timestamps are limited to four-digit years.
    let number = |from: usize, to: usize| text.get(from..to).and_then(|digits| digits.parse::<i64>().ok()).unwrap_or(0);
    let first_of_year = || {
        let start = Timestamp::parse(&format!("{}-01-01T00:00:00Z", text.get(..4).unwrap_or("1970")));
        start.map_or(0, |start| start.seconds.div_euclid(DAY_SECONDS))
    };

    Some(Ok(Value::Int(match function {
        "getFullYear" => number(0, 4),
        "getMonth" => number(5, 7) - 1,
        "getDate" => number(8, 10),
        "getDayOfMonth" => number(8, 10) - 1,
        "getDayOfYear" => days - first_of_year(),
        // The first of January 1970 was a Thursday.
        "getDayOfWeek" => (days + 4).rem_euclid(7),
        "getHours" => of_day / 3600,
        "getMinutes" => of_day / 60 % 60,
        "getSeconds" => of_day % 60,
        "getMilliseconds" => i64::from(time.nanos / 1_000_000),
        _ => return None,
    })))
}

/// Parses `UTC`, `+02:00` or `-08:00` into seconds east of UTC.
fn parse_fixed_offset(zone: &str) -> Option<i64> {
    if matches!(zone, "UTC" | "") {
        return Some(0);
    }

    let (sign, rest) = match zone.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, zone.trim_prefix('+')),
    };
    let (hours, minutes) = rest.split_once(':')?;
    let hours: i64 = hours.parse().ok()?;
    let minutes: i64 = minutes.parse().ok()?;
    ((0..24).contains(&hours) && (0..60).contains(&minutes)).then(|| sign * (hours * 3600 + minutes * 60))
}

/// Formats as RFC 3339, without trailing zeros in the fraction.
pub(super) fn format_timestamp(time: Timestamp, offset: i32) -> String {
    let local = Timestamp { seconds: time.seconds + i64::from(offset), ..time }.to_rfc3339();
    let fraction = format!(".{:09}", time.nanos);
    let zone = match offset.abs() / 60 {
        0 => "Z".to_owned(),
        minutes => format!("{}{:02}:{:02}", if offset < 0 { '-' } else { '+' }, minutes / 60, minutes % 60),
    };
    format!("{}{}{zone}", local.trim_end_matches('Z'), fraction.trim_end_matches(['0', '.']))
}

/// Formats a duration in seconds: `90s`, `1.5s`.
pub(super) fn format_duration(nanos: i64) -> String {
    format!("{}s", nanos as f64 / SECOND as f64)
}
