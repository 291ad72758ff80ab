//! API Priority and Fairness metrics, under kube-apiserver's names. Upstream:
//! `k8s.io/apiserver/pkg/util/flowcontrol/metrics`.
//!
//! Each flow has its own recorder for counters and histograms, because the exporter cannot remove single series, and
//! these must disappear with their FlowSchema or priority level.

use std::sync::OnceLock;
use std::time::Duration;

use kuorum_exporter::Exporter;
use metrics::{Counter, Histogram, Label, counter, histogram, with_local_recorder};

use crate::Nanos;
use crate::queue_set::Reason;
use crate::seats::{Demand, Limits};

const SECONDS_BUCKETS: &[f64] = &[0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0];
const SEATS_BUCKETS: &[f64] = &[1.0, 2.0, 4.0, 10.0];
const WATCHERS_BUCKETS: &[f64] = &[0.0, 1.0, 10.0, 100.0, 1000.0, 10_000.0];

const ESTIMATED_SEATS: &str = "apiserver_flowcontrol_work_estimated_seats";
const WATCH_COUNT: &str = "apiserver_flowcontrol_watch_count_samples";

/// The metrics of one FlowSchema in one priority level. Histograms and rejections are registered on first use.
pub struct FlowMetrics {
    pub(crate) recorder: Exporter,
    pub(crate) labels: [Label; 2],
    dispatched: Counter,
    /// Rejection counters, indexed by [`Reason`].
    rejected: [OnceLock<Counter>; 4],
    /// Queue wait histograms, indexed by [`WaitEnd`].
    wait_duration: [OnceLock<Histogram>; 2],
    /// Execution time histograms, indexed by [`RequestType`].
    execution_duration: [OnceLock<Histogram>; 2],
    seats: OnceLock<Histogram>,
    watchers: OnceLock<Histogram>,
}

/// Which histogram gets a request's execution time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// A watch executes only until it is established.
    Watch,
    Regular,
}

/// How a request has left its queue.
#[derive(Clone, Copy)]
enum WaitEnd {
    Abandoned,
    Dispatched,
}

impl FlowMetrics {
    pub(crate) fn new(schema: &str, level: &str) -> Self {
        let recorder = Exporter::new(bucket_bounds);
        let labels = flow_labels(schema, level);
        let dispatched = with_local_recorder(&recorder, || {
            counter!("apiserver_flowcontrol_dispatched_requests_total", labels.iter())
        });
        FlowMetrics {
            recorder,
            labels,
            dispatched,
            rejected: Default::default(),
            wait_duration: Default::default(),
            execution_duration: Default::default(),
            seats: OnceLock::new(),
            watchers: OnceLock::new(),
        }
    }

    /// Counts a dispatched request. `waited` is `None` for exempt requests, which never queue.
    pub(crate) fn record_dispatch(&self, waited: Option<Nanos>) {
        self.dispatched.increment(1);
        if let Some(waited) = waited {
            self.record_wait(waited, WaitEnd::Dispatched);
        }
    }

    /// Records the wait of a request that timed out or was canceled in its queue.
    pub(crate) fn record_abandoned_wait(&self, waited: Nanos) {
        self.record_wait(waited, WaitEnd::Abandoned);
    }

    pub(crate) fn record_rejection(&self, reason: Reason) {
        let label = match reason {
            Reason::ConcurrencyLimit => "concurrency-limit",
            Reason::QueueFull => "queue-full",
            Reason::TimeOut => "time-out",
            Reason::Cancelled => "cancelled",
        };
        let register = |labels: Vec<Label>| counter!("apiserver_flowcontrol_rejected_requests_total", labels);
        self.series(&self.rejected[reason as usize], Some(("reason", label)), register)
            .increment(1);
    }

    pub(crate) fn record_execution(&self, duration: Nanos, request_type: RequestType) {
        let label = match request_type {
            RequestType::Watch => "watch",
            RequestType::Regular => "regular",
        };
        let register = |labels: Vec<Label>| histogram!("apiserver_flowcontrol_request_execution_seconds", labels);
        self.series(&self.execution_duration[request_type as usize], Some(("type", label)), register)
            .record(Duration::from_nanos(duration));
    }

    /// Records the estimated seats of a request.
    pub(crate) fn record_seats(&self, seats: u32) {
        self.series(&self.seats, None, |labels| histogram!(ESTIMATED_SEATS, labels))
            .record(seats);
    }

    /// Records how many watchers a write notifies.
    pub fn record_watchers(&self, watchers: u64) {
        self.series(&self.watchers, None, |labels| histogram!(WATCH_COUNT, labels))
            .record(watchers as f64);
    }

    fn record_wait(&self, duration: Nanos, end: WaitEnd) {
        let label = match end {
            WaitEnd::Abandoned => "false",
            WaitEnd::Dispatched => "true",
        };
        let register = |labels: Vec<Label>| histogram!("apiserver_flowcontrol_request_wait_duration_seconds", labels);
        self.series(&self.wait_duration[end as usize], Some(("execute", label)), register)
            .record(Duration::from_nanos(duration));
    }

    /// Returns the cached handle of a series. The first call registers the series in this flow's recorder.
    fn series<'a, T>(
        &self,
        handle: &'a OnceLock<T>,
        extra_label: Option<(&'static str, &'static str)>,
        register: impl FnOnce(Vec<Label>) -> T,
    ) -> &'a T {
        handle.get_or_init(|| {
            let mut labels = self.labels.to_vec();
            labels.extend(extra_label.map(|(key, value)| Label::new(key, value)));
            with_local_recorder(&self.recorder, || register(labels))
        })
    }
}

fn bucket_bounds(histogram: &str) -> &'static [f64] {
    match histogram {
        ESTIMATED_SEATS => SEATS_BUCKETS,
        WATCH_COUNT => WATCHERS_BUCKETS,
        _ => SECONDS_BUCKETS,
    }
}

/// The gauges of a level that do not come from its queues.
pub(crate) struct LevelMetrics {
    pub limits: Limits,
    pub demand: Demand,
    pub target: f64,
}

fn flow_labels(schema: &str, level: &str) -> [Label; 2] {
    [Label::new("flow_schema", schema.to_owned()), Label::new("priority_level", level.to_owned())]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MILLISECOND;

    #[test]
    fn histogram_buckets_are_cumulative() {
        let flow = FlowMetrics::new("s", "l");
        [1, 1, 3, 11].into_iter().for_each(|seats| flow.record_seats(seats));
        flow.record_abandoned_wait(3 * MILLISECOND);

        let text = flow.recorder.render().replace(r#"flow_schema="s",priority_level="l""#, "flow");

        let seats = "h_bucket{flow,le=\"1\"} 2\nh_bucket{flow,le=\"2\"} 2\nh_bucket{flow,le=\"4\"} 3\n\
                     h_bucket{flow,le=\"10\"} 3\nh_bucket{flow,le=\"+Inf\"} 4\nh_sum{flow} 16\nh_count{flow} 4\n";
        assert!(text.replace(ESTIMATED_SEATS, "h").contains(seats), "{text}");
        assert!(text.contains("_seconds_bucket{flow,execute=\"false\",le=\"0.005\"} 1\n"), "{text}");
        assert!(text.contains("_seconds_sum{flow,execute=\"false\"} 0.003\n"), "{text}");
        assert!(!text.contains(WATCH_COUNT), "{text}");
    }
}
