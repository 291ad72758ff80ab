//! Compares this front-end's wall clock with the members'. A probe travels with a fence, and the member answers it
//! before that fence, so at most one is unanswered.

use std::time::Duration;

use kuorum_proto::clock::{Skew, wall_clock_ms};
use kuorum_proto::v1::session_request::ClockProbe;
use tokio::time::Instant;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ClockSkew {
    last_probe: Option<Sent>,
    skew: Skew,
}

#[derive(Clone, Copy)]
struct Sent {
    at: Instant,
    wall_ms: u64,
}

impl ClockSkew {
    /// Returns the probe for a fence that is sent `now`, if one is due.
    pub fn probe(&mut self, now: Instant) -> Option<ClockProbe> {
        if self.last_probe.is_some_and(|sent| now < sent.at + PROBE_INTERVAL) {
            return None;
        }

        self.last_probe = Some(Sent { at: now, wall_ms: wall_clock_ms() });
        let host = if self.skew.is_excessive() {
            kuorum_platform::hostname()
        } else {
            None
        };
        Some(ClockProbe { skew_ms: self.skew.ms, host: host.unwrap_or_default() })
    }

    /// Records the answer to the last probe.
    pub fn record(&mut self, median_time_ms: u64) {
        let Some(sent) = self.last_probe else { return };
        let Some(skew) = Skew::measure(sent.wall_ms, median_time_ms, wall_clock_ms()) else {
            return;
        };
        metrics::gauge!("kuorum_front_end_clock_skew_seconds").set(skew.seconds());

        let previous = std::mem::replace(&mut self.skew, skew);
        if skew.is_excessive() && !previous.is_excessive() {
            tracing::warn!(%skew, "this front-end's clock differs from the members'; check its time synchronization");
        } else if previous.is_excessive() && !skew.is_excessive() {
            tracing::info!("this front-end's clock no longer differs from the members'");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_reports_what_the_previous_one_has_found() {
        let start = Instant::now();
        let mut clock = ClockSkew::default();
        assert_eq!(clock.probe(start), Some(ClockProbe::default()));
        clock.record(wall_clock_ms() - 7_200_000);
        assert_eq!(clock.probe(start + PROBE_INTERVAL / 2), None);

        let probe = clock.probe(start + PROBE_INTERVAL).unwrap();
        assert!((7_000_000..=7_200_000).contains(&probe.skew_ms), "{probe:?}");

        clock.record(wall_clock_ms());
        assert_eq!(clock.probe(start + PROBE_INTERVAL * 2), Some(ClockProbe::default()));
    }
}
