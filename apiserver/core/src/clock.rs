//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the Unix time in seconds.
pub fn unix_now() -> i64 {
    unix_seconds(SystemTime::now())
}

/// Converts `time` to Unix time in seconds.
pub fn unix_seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs() as i64)
}

/// Returns the current time in RFC 3339 format, as used in objects.
pub fn now() -> String {
    kuorum_schema::time::Timestamp { seconds: unix_now(), nanos: 0 }.to_rfc3339()
}
