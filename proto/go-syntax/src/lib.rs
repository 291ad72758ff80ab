//! Booleans, integers, durations, hosts, URLs, lists, proxy variables and escaped strings as Go programs read and write
//! them. Kubernetes and etcd use these spellings in flags, configuration files, requests and messages.

mod host;
mod list;
mod percent;
mod proxy;
mod quote;
mod url;

use std::time::Duration;

pub use host::{Host, HostPattern, is_loopback_host};
pub use list::{List, list_items, parse_name};
pub use percent::{percent_decode, percent_encode};
pub use proxy::{NoProxy, ProxyVariables};
pub use quote::{escape_html, quote, quote_list};
pub use url::{Scheme, ServerUrl};

/// Parses a boolean. Upstream: `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses an integer whose prefix gives its base: `0x1f`, `0b11`, `0o17`, `017`, `1_000`. The result has room for both
/// `int64` and `uint64`. Upstream: `strconv.ParseInt` with base 0.
pub fn parse_integer(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0b", 2), ("0o", 8)];
    let (digits, radix) = match prefixes.into_iter().find(|(prefix, _)| unsigned.starts_with(prefix)) {
        Some((prefix, radix)) => (&unsigned[prefix.len()..], radix),
        None => (unsigned.as_str(), if unsigned.starts_with('0') { 8 } else { 10 }),
    };
    if unsigned.split('_').any(str::is_empty) || digits.contains('+') {
        return None;
    }

    let magnitude = i128::from(u64::from_str_radix(&digits.replace('_', ""), radix).ok()?);
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// Parses a Go duration: `1m0s`, `500ms`, `1.5h`. A unit is required except for `0`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let bad = || format!("time: invalid duration {text:?}");
    if text == "0" {
        return Ok(Duration::ZERO);
    }

    let mut rest = text.trim_prefix('+');
    if rest.is_empty() {
        return Err(bad());
    }

    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let mut seconds = 0f64;
    while !rest.is_empty() {
        let whole = digits(rest);
        let fraction = rest[whole..].strip_prefix('.').map_or(0, |rest| 1 + digits(rest));
        let (number, after) = rest.split_at(whole + fraction);
        let number: f64 = number.parse().map_err(|_| bad())?;

        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len()));
        seconds += number
            * match unit {
                "ns" => 1e-9,
                "us" | "µs" | "μs" => 1e-6,
                "ms" => 1e-3,
                "s" => 1.0,
                "m" => 60.0,
                "h" => 3600.0,
                "" => return Err(format!("time: missing unit in duration {text:?}")),
                _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
            };
        rest = after;
    }
    Duration::try_from_secs_f64(seconds).map_err(|_| bad())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_have_six_spellings_each() {
        for (spellings, value) in [("1 t T true TRUE True", true), ("0 f F false FALSE False", false)] {
            assert!(spellings.split(' ').all(|text| parse_bool(text) == Some(value)), "{spellings}");
        }
        for text in ["", "yes", "on", "tRUE", " true", "2"] {
            assert_eq!(parse_bool(text), None, "{text}");
        }
    }

    #[test]
    fn the_prefix_of_an_integer_gives_its_base() {
        let cases = [("0", 0), ("+12", 12), ("-12", -12), ("0X1f", 31), ("0b11", 3), ("0o17", 15), ("017", 15)];
        for (text, value) in cases.into_iter().chain([("1_000", 1000), ("0x_ff", 255)]) {
            assert_eq!(parse_integer(text), Some(value), "{text}");
        }
        for text in ["", "-", "0x", "08", "_1", "1_", "1__0", "++1", "0x+1", "1.0", "1e3", "18446744073709551616"] {
            assert_eq!(parse_integer(text), None, "{text}");
        }
    }

    #[test]
    fn durations_parse_like_go() {
        assert_eq!(parse_duration("1.5h2m.5s"), Ok(Duration::from_millis(5_520_500)));
        for (text, reason) in [
            ("", "invalid duration \"\""),
            ("abc", "invalid duration \"abc\""),
            (".s", "invalid duration \".s\""),
            ("5", "missing unit in duration \"5\""),
            ("1.2.3s", "missing unit in duration \"1.2.3s\""),
            ("1h5", "missing unit in duration \"1h5\""),
            ("5 s", "unknown unit \" s\" in duration \"5 s\""),
            ("1d", "unknown unit \"d\" in duration \"1d\""),
        ] {
            assert_eq!(parse_duration(text), Err(format!("time: {reason}")), "{text}");
        }
    }
}
