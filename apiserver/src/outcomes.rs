//! How often something ended in which way and how long it took, in the Prometheus text format.
//!
//! For what happens on every request: an observation is two atomic additions, and nothing has to be folded in later.

use std::fmt::Write;
use std::time::Duration;

use kuorum_fairness::figures::Histogram;
use kuorum_fairness::{MILLISECOND, Nanos, SECOND};

/// From a millisecond to sixteen seconds, doubling.
const DOUBLING: &[Nanos] = &{
    let mut bounds = [MILLISECOND; 15];
    let mut at = 1;
    while at < bounds.len() {
        bounds[at] = 2 * bounds[at - 1];
        at += 1;
    }
    bounds
};

/// The `N` ways in which something ends, with a histogram of seconds for each.
pub struct Outcomes<const N: usize> {
    results: [&'static str; N],
    seconds: [Histogram; N],
}

impl<const N: usize> Outcomes<N> {
    pub fn new(results: [&'static str; N]) -> Self {
        Outcomes { results, seconds: std::array::from_fn(|_| Histogram::new(DOUBLING)) }
    }

    /// `result`: its position.
    pub fn observe(&self, result: usize, took: Duration) {
        if let Some(seconds) = self.seconds.get(result) {
            seconds.observe(nanos(took));
        }
    }

    /// Appends a counter and a histogram, both by `result`.
    pub fn write(&self, out: &mut String, counter: &str, histogram: &str, what: &str) {
        head(out, counter, "counter", &format!("{what}, by result"));
        for (result, seconds) in self.results.iter().zip(&self.seconds) {
            let count = seconds.count();
            if count > 0 {
                let _ = writeln!(out, "{counter}{{result=\"{result}\"}} {count}");
            }
        }
        head(out, histogram, "histogram", "Seconds that they took, by result");
        for (result, seconds) in self.results.iter().zip(&self.seconds) {
            seconds.write(out, histogram, &format!("result=\"{result}\""), SECOND);
        }
    }
}

/// The first lines of a metric.
pub fn head(out: &mut String, name: &str, kind: &str, help: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

pub fn nanos(took: Duration) -> Nanos {
    Nanos::try_from(took.as_nanos()).unwrap_or(Nanos::MAX)
}

/// Begins a gauge.
pub fn gauge(out: &mut String, name: &str, help: &str) {
    head(out, name, "gauge", help);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_seconds_are_by_result() {
        assert_eq!(DOUBLING.last(), Some(&(16_384 * MILLISECOND)));
        let outcomes = Outcomes::new(["yes", "no"]);
        outcomes.observe(0, Duration::from_micros(10));
        outcomes.observe(0, Duration::from_millis(3));
        let mut out = String::new();
        outcomes.write(&mut out, "asked_total", "asked_seconds", "Questions");
        for line in [
            "# TYPE asked_total counter\nasked_total{result=\"yes\"} 2\n",
            "# TYPE asked_seconds histogram\n",
            "asked_seconds_bucket{result=\"yes\",le=\"0.001\"} 1\n",
            "asked_seconds_bucket{result=\"yes\",le=\"0.004\"} 2\n",
            "asked_seconds_count{result=\"yes\"} 2\n",
        ] {
            assert!(out.contains(line), "{line}: {out}");
        }
        assert!(!out.contains("\"no\""));
    }
}
