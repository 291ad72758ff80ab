//! The wall clock in seconds, the unit in which certificates and tokens expire.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the Unix time in seconds.
pub fn unix_now() -> i64 {
    unix_seconds(SystemTime::now())
}

/// Converts `time` to Unix time in seconds. A time before 1970 becomes 0.
pub fn unix_seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}
