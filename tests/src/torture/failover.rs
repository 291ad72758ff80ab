//! Measures how long writes pause when the leader of a healthy cluster fails.

use std::collections::BTreeMap;
use std::time::Duration;

/// The pauses in writes, by fault kind. Times are nanoseconds on the recorder's clock.
///
/// A pause is the longest interval without an acknowledged write, from the start of the fault until a write that was
/// sent after the fault took effect is acknowledged.
#[derive(Default)]
pub struct FailoverTimes {
    current: Option<Failover>,
    pauses: BTreeMap<&'static str, Vec<Duration>>,
}

struct Failover {
    kind: &'static str,
    last_ack: u64,
    longest_pause: u64,
    /// When the fault was known to be in effect. Writes sent earlier may have been committed by the old leader.
    in_effect: Option<u64>,
}

impl FailoverTimes {
    /// Starts a measurement, just before the fault is injected.
    pub fn begin(&mut self, kind: &'static str, now: u64) {
        self.current = Some(Failover { kind, last_ack: now, longest_pause: 0, in_effect: None });
    }

    /// Records that the old leader can no longer commit.
    pub fn fault_in_effect(&mut self, now: u64) {
        if let Some(failover) = &mut self.current {
            failover.in_effect = Some(now);
        }
    }

    /// Records the acknowledgement of a write that was sent at `called`.
    pub fn record_ack(&mut self, called: u64, now: u64) {
        let Some(failover) = &mut self.current else { return };
        failover.longest_pause = failover.longest_pause.max(now.saturating_sub(failover.last_ack));
        failover.last_ack = now;
        if failover.in_effect.is_some_and(|in_effect| in_effect <= called) {
            let pauses = self.pauses.entry(failover.kind).or_default();
            pauses.push(Duration::from_nanos(failover.longest_pause));
            pauses.sort_unstable();
            self.current = None;
        }
    }

    /// Returns whether writes have yet to resume.
    pub fn is_pending(&self) -> bool {
        self.current.is_some()
    }

    /// Returns the completed measurements of each kind of fault, shortest first.
    pub fn pauses(&self) -> &BTreeMap<&'static str, Vec<Duration>> {
        &self.pauses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_the_longest_interval_until_a_later_write_is_acknowledged() {
        let mut times = FailoverTimes::default();
        times.record_ack(0, 50);
        times.begin("kill", 100);
        times.record_ack(101, 103);
        times.fault_in_effect(105);
        times.record_ack(104, 303);
        assert!(times.is_pending(), "that write may have been committed before the fault");

        times.record_ack(304, 310);
        times.record_ack(311, 900);
        assert_eq!(times.pauses()["kill"], [Duration::from_nanos(200)]);
    }
}
