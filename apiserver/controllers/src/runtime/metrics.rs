//! The `workqueue_*` metrics of one queue. Upstream: `workqueue.queueMetrics`.

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

pub struct Metrics {
    pub adds: Counter,
    pub retries: Counter,
    pub depth: Gauge,
    pub unfinished_work: Gauge,
    pub longest_running: Gauge,
    pub queue_duration: Histogram,
    pub work_duration: Histogram,
}

impl Metrics {
    pub fn new(name: &str) -> Self {
        let labels = [("name", name.to_owned())];
        Metrics {
            adds: counter!("workqueue_adds_total", &labels),
            retries: counter!("workqueue_retries_total", &labels),
            depth: gauge!("workqueue_depth", &labels),
            unfinished_work: gauge!("workqueue_unfinished_work_seconds", &labels),
            longest_running: gauge!("workqueue_longest_running_processor_seconds", &labels),
            queue_duration: histogram!("workqueue_queue_duration_seconds", &labels),
            work_duration: histogram!("workqueue_work_duration_seconds", &labels),
        }
    }
}

impl Drop for Metrics {
    /// A front-end that no longer leads has no work.
    fn drop(&mut self) {
        for gauge in [&self.depth, &self.unfinished_work, &self.longest_running] {
            gauge.set(0);
        }
    }
}
