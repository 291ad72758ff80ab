//! The wall clock, and the pace of recurring work and log lines.

mod retries;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use kuorum_platform::log_throttle::Throttle;
pub use kuorum_proto::clock::wall_clock_ms;
use tokio::time::{Interval, MissedTickBehavior, interval};

pub use self::retries::RetryLog;

/// Returns the microseconds since the Unix epoch.
pub fn wall_clock_us() -> u64 {
    let now_us = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_micros());
    u64::try_from(now_us).unwrap_or(u64::MAX)
}

/// Returns a timer that ticks at once and then every `period`, without a burst after a delay.
pub fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
