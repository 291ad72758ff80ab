//! The wall clock, and how servers measure and report its skew (`docs/decisions/clocks.md`).

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::v1::StatusResponse;

/// Clocks that differ by at most this much count as agreeing, as in etcd and in `deploy/monitoring/rules.yaml`.
pub const SKEW_MAX_MS: u64 = 1000;

/// Returns the milliseconds since the Unix epoch, and never 0, which stands for an unknown time.
pub fn wall_clock_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis() as u64)
        .max(1)
}

/// How far a server's clock is ahead, at least. It is negative for a clock that is behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Skew {
    pub ms: i64,
}

impl Skew {
    /// Compares the local clock with a remote one that was read between the local times `sent_ms` and `received_ms`.
    /// Only the distance from that interval counts, so a delay or a pause can hide skew, but never looks like it.
    ///
    /// Returns `None` if the remote time is unknown, or the local clock was set back meanwhile.
    pub fn measure(sent_ms: u64, remote_ms: u64, received_ms: u64) -> Option<Self> {
        if remote_ms == 0 || received_ms < sent_ms {
            return None;
        }

        let local_ms = remote_ms.clamp(sent_ms, received_ms);
        let ms = i64::try_from(i128::from(local_ms) - i128::from(remote_ms)).ok()?;
        Some(Self { ms })
    }

    pub fn is_excessive(self) -> bool {
        self.ms.unsigned_abs() > SKEW_MAX_MS
    }

    pub fn seconds(self) -> f64 {
        self.ms as f64 / 1000.0
    }
}

impl fmt::Display for Skew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.ms < 0 { "behind" } else { "ahead" };
        write!(f, "{:.1} s {direction}", self.seconds().abs())
    }
}

impl StatusResponse {
    /// Describes the wrong clocks among the responding member and its front-ends.
    pub fn clock_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();

        let skew = Skew { ms: self.clock_skew_ms };
        if let Some(member) = &self.member
            && skew.is_excessive()
        {
            warnings.push(format!("the clock of member {} is {skew}", member.name));
        }

        for front_end in &self.front_ends {
            let skew = Skew { ms: front_end.clock_skew_ms };
            if skew.is_excessive() {
                warnings.push(format!("the clock of the front-end on {:?} is {skew}", front_end.host));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_not_skew() {
        let cases = [
            (5000, 5001, 90_000, Some(0), "a slow response"),
            (5000, 89_999, 90_000, Some(0), "a slow request"),
            (5000, 2000, 5010, Some(3000), "ahead"),
            (5000, 8010, 5010, Some(-3000), "behind"),
            (5000, 0, 5010, None, "an unknown time"),
            (5000, 5001, 1000, None, "set back during the call"),
            (5000, u64::MAX, 5010, None, "not a time"),
        ];
        for (sent_ms, remote_ms, received_ms, expected, case) in cases {
            assert_eq!(Skew::measure(sent_ms, remote_ms, received_ms).map(|skew| skew.ms), expected, "{case}");
        }
    }
}
