//! Moments of a history, and how operators write times.

use std::fmt;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo, Timestamp};
use kuorum_proto::v1::ChangeBatch;
use serde::ser::{Serialize, SerializeMap, Serializer};

/// The store was at `revision` when the leader's clock showed `time_ms`. The order is by revision first, so that it
/// holds whatever the clock does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    pub revision: u64,
    /// Milliseconds since the Unix epoch.
    pub time_ms: u64,
}

impl Moment {
    pub(crate) fn end_of(batch: &ChangeBatch) -> Self {
        Self {
            revision: batch.position.as_ref().map_or(0, |position| position.revision),
            time_ms: batch.time_ms,
        }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {} at {}", self.revision, format_time(self.time_ms))
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("revision", &self.revision)?;
        map.serialize_entry("time", &format_time(self.time_ms))?;
        map.end()
    }
}

/// The moment that an operator asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// Milliseconds since the Unix epoch.
    Time(u64),
    Revision(u64),
    Latest,
}

impl fmt::Display for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time_ms) => f.write_str(&format_time(*time_ms)),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Latest => f.write_str("the latest moment"),
        }
    }
}

/// Formats milliseconds since the Unix epoch as RFC 3339, in UTC.
pub fn format_time(time_ms: u64) -> String {
    let timestamp = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", timestamp.unwrap_or(Timestamp::MAX))
}

/// Parses RFC 3339, or an age such as `10m ago` or `10 minutes ago`, to milliseconds since the Unix epoch.
///
/// # Errors
/// A message with examples.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let time_ms = match text.trim().strip_suffix("ago") {
        Some(duration) => u128::from(crate::now_ms())
            .checked_sub(parse_age(duration.trim_end())?.as_millis())
            .and_then(|time_ms| u64::try_from(time_ms).ok()),
        None => text
            .parse::<Timestamp>()
            .ok()
            .and_then(|time| u64::try_from(time.as_millisecond()).ok()),
    };
    time_ms.ok_or_else(|| "expected a time with its offset, such as 2026-12-25T10:15:00Z, or '10m ago'".into())
}

fn parse_age(text: &str) -> Result<Duration, String> {
    let in_words = || {
        let span: Span = text.parse().ok()?;
        let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        Duration::try_from(signed).ok()
    };
    parse_duration(text).or_else(|error| in_words().ok_or(error))
}

/// Parses one of Go's durations, which may begin with whole days: `90s`, `7d`, `1d12h`.
///
/// # Errors
/// A message with examples.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let parse = || {
        let Some((days, rest)) = text.split_once('d') else {
            return kuorum_go_syntax::parse_duration(text).ok();
        };

        let rest = if rest.is_empty() {
            Duration::ZERO
        } else {
            kuorum_go_syntax::parse_duration(rest).ok()?
        };
        Some(Duration::from_secs(u64::from(days.parse::<u16>().ok()?) * 86_400) + rest)
    };
    parse().ok_or_else(|| format!("{text:?} is not a duration such as 90s, 10m, 1h30m or 7d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_absolute_or_relative() {
        let time_ms = parse_time("2026-12-25T11:15:00.25+01:00").unwrap();
        assert_eq!(format_time(time_ms), "2026-12-25T10:15:00.250Z");

        for (text, seconds) in [
            ("1d10m ago", 87_000),
            ("10 minutes ago", 600),
            ("1 hour 30 min ago", 5400),
            ("2 days ago", 172_800),
            ("1 week ago", 604_800),
        ] {
            let before = crate::now_ms();
            let parsed = parse_time(text).unwrap();
            let after = crate::now_ms();
            assert!((before..=after).contains(&(parsed + seconds * 1000)), "{text}");
        }

        for bad in ["1 month ago", "5 minutes ago ago", "ago", "10 ago", "-5m ago"] {
            assert!(parse_time(bad).unwrap_err().contains("is not a duration"), "{bad}");
        }
        for bad in ["", "10m", "2026-12-25T10:15:00", "1969-01-01T00:00:00Z", "65000d ago"] {
            assert!(parse_time(bad).unwrap_err().starts_with("expected a time"), "{bad}");
        }
        assert!(format_time(u64::MAX).starts_with("9999"));
    }
}
