//! Divides the server's seats among priority levels by their shares, and computes borrowing between levels.
//!
//! The numbers match kube-apiserver's: nominal limits are rounded up, so their sum may slightly exceed the server's
//! limit. Lending and borrowing stay within that sum.

use crate::demand::DemandStats;
use crate::spec::{LimitResponse, PriorityLevel};

/// The fraction of a level's nominal seats that one request may occupy.
const REQUEST_FRACTION_MAX: f64 = 0.15;
/// Decay factor of the smoothed demand: a half-life of five minutes at one adjustment every ten seconds.
const SMOOTHING: f64 = 0.977;

/// The concurrency limits of a level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The seats that correspond to the level's shares.
    pub nominal: u32,
    /// The seats that the level never lends.
    pub min: u32,
    /// The nominal seats plus the borrowing limit.
    pub max: u32,
    /// The maximum seats per request, or 0 if the level sets no limit.
    pub request_max: u32,
}

/// Divides `seats` among levels.
pub fn compute_limits(seats: u32, levels: &[&PriorityLevel]) -> Vec<Limits> {
    let shares: f64 = levels.iter().map(|level| f64::from(level.shares)).sum();
    levels
        .iter()
        .map(|level| {
            // If no level has shares, no level gets seats. This avoids 0 / 0.
            let fraction = if shares > 0.0 { f64::from(level.shares) / shares } else { 0.0 };
            let nominal = (f64::from(seats) * fraction).ceil();
            let percent = |percent: u32| (nominal * f64::from(percent) / 100.0).round();
            let borrowing = level.borrowing_limit_percent.map_or(f64::from(seats), percent);
            let request_max = match level.response {
                LimitResponse::Queue { dealer, .. } => (nominal * REQUEST_FRACTION_MAX)
                    .ceil()
                    .min((nominal / f64::from(dealer.hand())).floor())
                    .max(1.0),
                _ => 0.0,
            };

            Limits {
                nominal: nominal as u32,
                // A level with seats keeps at least one. Otherwise its first request would wait for the next
                // adjustment.
                min: (nominal - percent(level.lendable_percent)).max(nominal.min(1.0)) as u32,
                max: (nominal + borrowing) as u32,
                request_max: request_max as u32,
            }
        })
        .collect()
}

/// The seat demand statistics of a level. Upstream: `seatDemandStats`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Demand {
    pub average: f64,
    pub deviation: f64,
    /// The peak demand in the last period.
    pub high_watermark: f64,
    pub smoothed: f64,
}

impl Demand {
    pub(crate) fn observe(&mut self, stats: DemandStats) {
        self.high_watermark = stats.max;
        if !stats.has_elapsed {
            return;
        }

        self.average = stats.average;
        self.deviation = stats.deviation;
        let envelope = stats.average + stats.deviation;
        self.smoothed = envelope.max(SMOOTHING * self.smoothed + (1.0 - SMOOTHING) * envelope);
    }
}

/// The input of one level to an adjustment.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    pub limits: Limits,
    pub demand: Demand,
    pub exempt: bool,
}

impl Claim {
    /// Returns the guaranteed seats: the level's peak demand, capped at its nominal seats unless it is exempt.
    fn floor(&self) -> f64 {
        let cap = if self.exempt {
            f64::INFINITY
        } else {
            f64::from(self.limits.nominal)
        };
        self.demand.high_watermark.min(cap).max(f64::from(self.limits.min))
    }

    fn target(&self) -> f64 {
        self.floor().max(self.demand.smoothed).max(TARGET_MIN)
    }

    /// Returns `fraction` of the target, clamped to the level's bounds.
    fn bounded(&self, fraction: f64) -> f64 {
        (fraction * self.target()).min(f64::from(self.limits.max)).max(self.floor())
    }
}

/// Lower bound for targets, which are used as divisors.
const TARGET_MIN: f64 = 0.001;

/// The outcome of an adjustment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Adjustment {
    /// The new limits, in the order of the claims.
    pub limits: Vec<u32>,
    /// Each level's target, before its upper bound is applied.
    pub targets: Vec<f64>,
    /// The fraction of its target that each level received, where its bounds allowed. 0 if the floors could not all be
    /// met.
    pub fair_fraction: f64,
}

/// Redistributes the nominal seats of all levels according to demand.
///
/// Exempt levels get the seats that they use. From the remainder, every other level gets the same fraction of its
/// target, bounded below by its floor and above by its borrowing limit. If exempt requests leave too few seats for all
/// floors, each level keeps the same fraction of its floor above its minimum.
pub fn adjust(claims: &[Claim]) -> Adjustment {
    let nominal: f64 = claims.iter().map(|claim| f64::from(claim.limits.nominal)).sum();
    let exempt: f64 = claims.iter().filter(|claim| claim.exempt).map(Claim::floor).sum();
    let remaining = nominal - exempt;
    let limited: Vec<&Claim> = claims.iter().filter(|claim| !claim.exempt).collect();
    let min: f64 = limited.iter().map(|claim| f64::from(claim.limits.min)).sum();
    let floor: f64 = limited.iter().map(|claim| claim.floor()).sum();
    let enough = remaining > floor;
    let kept = if floor > min {
        ((remaining - min) / (floor - min)).clamp(0.0, 1.0)
    } else {
        0.0
    };

    let fair_fraction = if enough { fair_fraction(remaining, &limited) } else { 0.0 };
    let limit = |claim: &Claim| {
        let min = f64::from(claim.limits.min);
        let seats = match (claim.exempt, enough) {
            (true, _) => claim.floor(),
            (false, true) => claim.bounded(fair_fraction),
            (false, false) => min + (claim.floor() - min) * kept,
        };
        seats.round() as u32
    };

    Adjustment {
        limits: claims.iter().map(limit).collect(),
        targets: claims.iter().map(Claim::target).collect(),
        fair_fraction,
    }
}

/// Returns the fraction of their targets at which the claims add up to `seats`. The total is piecewise linear in the
/// fraction, with a breakpoint wherever a claim reaches a bound, so the breakpoints are scanned in order.
fn fair_fraction(seats: f64, claims: &[&Claim]) -> f64 {
    let total = |fraction: f64| claims.iter().map(|claim| claim.bounded(fraction)).sum::<f64>();
    let mut breakpoints: Vec<f64> = claims
        .iter()
        .flat_map(|claim| [claim.floor() / claim.target(), f64::from(claim.limits.max) / claim.target()])
        .collect();
    breakpoints.sort_by(f64::total_cmp);

    let mut fraction = 0.0;
    for breakpoint in breakpoints {
        let low = total(fraction);
        let high = total(breakpoint);
        if high >= seats {
            return if high > low {
                fraction + (breakpoint - fraction) * (seats - low) / (high - low)
            } else {
                breakpoint
            };
        }
        fraction = breakpoint;
    }
    fraction
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap;
    use proptest::prelude::*;

    fn levels() -> Vec<PriorityLevel> {
        bootstrap::priority_levels()
            .iter()
            .map(|level| PriorityLevel::from_json(&level.object).unwrap())
            .collect()
    }

    #[test]
    fn bootstrap_level_limits_for_600_seats() {
        let levels = levels();
        let limits = compute_limits(600, &levels.iter().collect::<Vec<_>>());
        for (name, nominal, min, request_max) in [
            ("exempt", 0, 0, 0),
            ("system", 74, 50, 12),
            ("node-high", 98, 73, 15),
            ("leader-election", 25, 25, 4),
            ("workload-high", 98, 49, 15),
            ("workload-low", 245, 24, 37),
            ("global-default", 49, 24, 8),
            ("catch-all", 13, 13, 0),
        ] {
            let index = levels.iter().position(|level| level.name == name).unwrap();
            assert_eq!(limits[index], Limits { nominal, min, max: nominal + 600, request_max }, "{name}");
        }
    }

    #[test]
    fn limits_in_edge_cases() {
        let level = |shares, lendable, borrowing| PriorityLevel {
            name: String::new(),
            uid: String::new(),
            shares,
            lendable_percent: lendable,
            borrowing_limit_percent: borrowing,
            response: LimitResponse::Reject,
        };

        let limits_of = |seats, levels: &[PriorityLevel]| -> Vec<(u32, u32, u32)> {
            let limits = compute_limits(seats, &levels.iter().collect::<Vec<_>>());
            limits.iter().map(|l| (l.nominal, l.min, l.max)).collect()
        };
        assert_eq!(
            limits_of(10, &[level(0, 0, None), level(0, 0, None)]),
            [(0, 0, 10), (0, 0, 10)],
            "no shares at all"
        );
        assert_eq!(
            limits_of(10, &[level(0, 0, Some(0)), level(7, 100, Some(50))]),
            [(0, 0, 0), (10, 1, 15)],
            "a level without seats; one seat is never lent"
        );
        assert_eq!(limits_of(1, &[level(1, 0, None), level(1000, 0, None)]), [(1, 1, 2), (1, 1, 2)], "rounded up");
    }

    /// Builds a claim from (nominal, min, max), the current demand and the exempt flag.
    fn claim((nominal, min, max): (u32, u32, u32), demand: f64, exempt: bool) -> Claim {
        Claim {
            limits: Limits { nominal, min, max, request_max: 0 },
            demand: Demand {
                high_watermark: demand,
                smoothed: demand,
                ..Demand::default()
            },
            exempt,
        }
    }

    #[test]
    fn idle_levels_lend_to_busy_ones() {
        let limits = |claims: &[Claim]| adjust(claims).limits;
        // Without demand, lendable seats are distributed in proportion to each level's minimum.
        assert_eq!(limits(&[claim((50, 50, 150), 0.0, false), claim((50, 50, 150), 0.0, false)]), [50, 50]);
        // The busy level borrows the idle level's lendable seats.
        assert_eq!(limits(&[claim((50, 10, 150), 0.0, false), claim((50, 40, 150), 300.0, false)]), [10, 90]);

        // The borrowing limit caps this.
        assert_eq!(limits(&[claim((50, 10, 150), 0.0, false), claim((50, 40, 60), 300.0, false)])[1], 60);
        // Two busy levels each get their nominal seats.
        assert_eq!(limits(&[claim((50, 10, 150), 300.0, false), claim((50, 10, 150), 300.0, false)]), [50, 50]);
        // Exempt demand takes seats from other levels, down to their minimums.
        assert_eq!(limits(&[claim((0, 0, 100), 60.0, true), claim((100, 20, 200), 300.0, false)]), [60, 40]);
        assert_eq!(limits(&[claim((0, 0, 100), 500.0, true), claim((100, 20, 200), 300.0, false)]), [500, 20]);
    }

    #[test]
    fn demand_rises_at_once_and_falls_slowly() {
        let mut demand = Demand::default();
        let stats = |average| DemandStats { average, deviation: 0.0, max: average, has_elapsed: true };
        demand.observe(stats(100.0));
        assert_eq!(demand.smoothed, 100.0);

        for _ in 0..30 {
            demand.observe(stats(0.0));
        }
        assert!((45.0..55.0).contains(&demand.smoothed), "half after five minutes: {}", demand.smoothed);
        assert_eq!(demand.high_watermark, 0.0);
    }

    proptest! {
        #[test]
        fn adjustment_conserves_seats(
            levels in prop::collection::vec((1u32..200, 0u32..=100, prop::option::of(0u32..300), 0f64..500.0, 0f64..500.0), 1..12),
            exempt in 0f64..300.0,
        ) {
            let mut claims: Vec<Claim> = levels
                .iter()
                .map(|(nominal, lendable, borrowing, now, smoothed)| {
                    let max = nominal + borrowing.map_or(10_000, |percent| nominal * percent / 100);
                    let mut claim = claim((*nominal, nominal - nominal * lendable / 100, max), now.floor(), false);
                    claim.demand.smoothed = *smoothed;
                    claim
                })
                .collect();
            claims.push(claim((0, 0, 0), exempt.floor(), true));
            let adjusted = adjust(&claims);
            for (claim, limit) in claims.iter().zip(&adjusted.limits).filter(|(claim, _)| !claim.exempt) {
                prop_assert!((claim.limits.min..=claim.limits.max).contains(limit), "{claim:?} {limit}");
            }
            let sum: i64 = adjusted.limits.iter().map(|limit| i64::from(*limit)).sum();
            let all: i64 = claims.iter().map(|claim| i64::from(claim.limits.nominal)).sum();
            let keep: i64 = claims.iter().filter(|c| !c.exempt).map(|claim| i64::from(claim.limits.min)).sum();
            let rounding = claims.len() as i64;
            // The total only exceeds the nominal sum when exempt demand does not fit beside the minimums.
            prop_assert!(sum <= all.max(keep + exempt as i64) + rounding, "{sum} of {all}: {adjusted:?}");
            let lenders_at_max = claims.iter().zip(&adjusted.limits).all(|(c, limit)| c.exempt || *limit == c.limits.max);
            prop_assert!(sum >= all - rounding || lenders_at_max, "{sum} of {all}: {adjusted:?}");
        }
    }
}
