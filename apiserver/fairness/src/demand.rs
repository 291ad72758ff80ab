//! Time-weighted seat demand of a priority level over one period: average, standard deviation and peak.

use crate::{Nanos, SECOND};

/// Integrates seat demand over time. Upstream: `Integrator`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Integrator {
    since: Nanos,
    last: Nanos,
    value: f64,
    max: f64,
    /// Time integrals, in seconds, of the value and of its square.
    sum: f64,
    squares: f64,
}

/// Demand statistics for one period.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct DemandStats {
    pub average: f64,
    pub deviation: f64,
    pub max: f64,
    /// False if no time has elapsed, in which case `average` and `deviation` are meaningless.
    pub has_elapsed: bool,
}

impl Integrator {
    /// Sets the demand from `now` on.
    pub fn set(&mut self, now: Nanos, value: u64) {
        self.integrate(now);
        self.value = value as f64;
        self.max = self.max.max(self.value);
    }

    /// Returns the statistics of the current period and starts the next one at the current demand.
    pub fn reset(&mut self, now: Nanos) -> DemandStats {
        self.integrate(now);
        let seconds = now.saturating_sub(self.since) as f64 / SECOND as f64;
        let mut stats = DemandStats { max: self.max, ..DemandStats::default() };
        if seconds > 0.0 {
            let average = self.sum / seconds;
            let variance = (self.squares / seconds - average * average).max(0.0);
            stats = DemandStats {
                average,
                deviation: variance.sqrt(),
                max: self.max,
                has_elapsed: true,
            };
        }

        *self = Integrator {
            since: now,
            last: now,
            value: self.value,
            max: self.value,
            sum: 0.0,
            squares: 0.0,
        };
        stats
    }

    fn integrate(&mut self, now: Nanos) {
        let seconds = now.saturating_sub(self.last) as f64 / SECOND as f64;
        self.sum += self.value * seconds;
        self.squares += self.value * self.value * seconds;
        self.last = self.last.max(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_weighted_by_time() {
        let mut demand = Integrator::default();
        demand.set(0, 4);
        demand.set(SECOND, 0);
        demand.set(3 * SECOND, 8);
        let stats = demand.reset(4 * SECOND);
        // 4 for one second, 0 for two, 8 for one.
        assert_eq!((stats.average, stats.max, stats.has_elapsed), (3.0, 8.0, true));
        assert!((stats.deviation - 11f64.sqrt()).abs() < 1e-9, "{stats:?}");

        // The next period starts at the current demand.
        assert_eq!(demand.reset(4 * SECOND), DemandStats { max: 8.0, ..DemandStats::default() });
        assert_eq!(demand.reset(5 * SECOND), DemandStats { average: 8.0, deviation: 0.0, max: 8.0, has_elapsed: true });
    }
}
