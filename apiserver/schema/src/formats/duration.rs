//! Signed durations in nanoseconds: Go's syntax, and the wider one of the `duration` format.

use std::sync::LazyLock;

use regex::Regex;

const SECOND: i64 = 1_000_000_000;

/// The abbreviations of each unit, the prefix of its spelled-out names, and its length.
const UNITS: [(&[&str], &str, i64); 8] = [
    (&["ns"], "nano", 1),
    (&["us", "µs"], "micro", 1_000),
    (&["ms"], "milli", 1_000_000),
    (&["s"], "sec", SECOND),
    (&["m"], "min", 60 * SECOND),
    (&["h", "hr"], "hour", 3_600 * SECOND),
    (&["d"], "day", 86_400 * SECOND),
    (&["w", "wk"], "week", 604_800 * SECOND),
];

/// Parses a duration such as `-1h30m`. Upstream: `time.ParseDuration`.
pub fn parse_go_duration(text: &str) -> Option<i64> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if unsigned.starts_with('+') {
        return None;
    }

    let length = crate::time::parse_duration(unsigned).ok()?;
    let nanos = i64::try_from(length.as_nanos()).ok()?;
    Some(if text.starts_with('-') { -nanos } else { nanos })
}

/// Parses Go's syntax, or else adds up every number that has a unit and ignores all other text, as in `2 days and 3h`.
/// Upstream: `strfmt.ParseDuration`.
pub fn parse_duration(text: &str) -> Option<i64> {
    static TERM: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"([0-9]+)[\t\n\f\r ]*([A-Za-zµ]+)").expect("the pattern is valid"));

    parse_go_duration(text).or_else(|| {
        let mut sum: Option<i64> = None;
        for term in TERM.captures_iter(text) {
            let count = term[1].parse::<i64>().ok()?;
            let unit = term[2].to_ascii_lowercase();
            let known = UNITS
                .iter()
                .find(|(short, long, _)| short.contains(&unit.as_str()) || unit.starts_with(long));
            if let Some((.., nanos)) = known {
                sum = Some(sum.unwrap_or(0).wrapping_add(count.wrapping_mul(*nanos)));
            }
        }
        sum
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_with_known_units_are_added() {
        for (text, seconds) in [("-90s", -90), ("2d", 172_800), ("1 Hour, 5 cats, 2 mins", 3720), ("-1wk", 604_800)] {
            assert_eq!(parse_duration(text), Some(seconds * SECOND), "{text}");
        }
        assert_eq!([parse_go_duration("2d"), parse_go_duration("-+1s")], [None, None]);
    }
}
