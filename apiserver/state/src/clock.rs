//! The wall clock.

pub use kuorum_platform::clock::{unix_now, unix_seconds};

/// Returns the current time in RFC 3339 format, as used in objects.
pub fn now() -> String {
    kuorum_schema::time::Timestamp { seconds: unix_now(), nanos: 0 }.to_rfc3339()
}
