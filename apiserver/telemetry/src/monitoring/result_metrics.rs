//! A counter and a duration histogram by `result`, for operations that run on every request.

use std::sync::OnceLock;
use std::time::Duration;

use metrics::{Counter, Histogram};

/// The series of an operation with `N` possible results. Each is registered on first use, and its handle is cached.
pub struct ResultMetrics<const N: usize> {
    counter: &'static str,
    histogram: &'static str,
    results: [&'static str; N],
    handles: [OnceLock<(Counter, Histogram)>; N],
}

impl<const N: usize> ResultMetrics<N> {
    pub fn new(counter: &'static str, histogram: &'static str, results: [&'static str; N]) -> Self {
        ResultMetrics {
            counter,
            histogram,
            results,
            handles: std::array::from_fn(|_| OnceLock::new()),
        }
    }

    /// Records one operation. `result` is an index into the results given to [`ResultMetrics::new`].
    pub fn observe(&self, result: usize, elapsed: Duration) {
        let Some(handles) = self.handles.get(result) else { return };
        let (count, seconds) = handles.get_or_init(|| {
            let labels = [("result", self.results[result])];
            (metrics::counter!(self.counter, &labels), metrics::histogram!(self.histogram, &labels))
        });
        count.increment(1);
        seconds.record(elapsed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_and_histogram_are_labeled_by_result() {
        let result_metrics =
            ResultMetrics::new("authentication_attempts", "authentication_duration_seconds", ["yes", "no"]);
        let out = crate::monitoring::sample(|| {
            result_metrics.observe(0, Duration::from_micros(10));
            result_metrics.observe(0, Duration::from_millis(3));
        });

        for line in [
            "# TYPE authentication_attempts counter\nauthentication_attempts{result=\"yes\"} 2\n",
            "# TYPE authentication_duration_seconds histogram\n",
            "authentication_duration_seconds_bucket{result=\"yes\",le=\"0.001\"} 1\n",
            "authentication_duration_seconds_bucket{result=\"yes\",le=\"0.004\"} 2\n",
            "authentication_duration_seconds_bucket{result=\"yes\",le=\"16.384\"} 2\n",
            "authentication_duration_seconds_count{result=\"yes\"} 2\n",
        ] {
            assert!(out.contains(line), "{line}: {out}");
        }
        assert!(!out.contains("\"no\""));
    }
}
