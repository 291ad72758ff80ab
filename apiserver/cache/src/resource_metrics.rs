//! Per-resource metrics, with the names and labels of kube-apiserver's watch cache and etcd client metrics.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge, Histogram, Label};

/// The metrics of one resource.
pub(crate) struct ResourceMetrics {
    labels: [Label; 2],
    events: [Counter; 3],
    revision: Gauge,
    /// These three are registered on first use, because most resources never need them.
    replayed: OnceLock<Counter>,
    dispatch_seconds: OnceLock<Histogram>,
    read_wait_seconds: OnceLock<Histogram>,
    /// Indexed by operation, and registered on first use.
    requests: [OnceLock<RequestMetrics>; 3],
}

struct RequestMetrics {
    total: Counter,
    errors: Counter,
    seconds: Histogram,
}

/// What a transaction does to its request's object.
#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Create,
    Update,
    Delete,
}

impl Operation {
    fn label(self) -> &'static str {
        match self {
            Operation::Create => "create",
            Operation::Update => "update",
            Operation::Delete => "delete",
        }
    }
}

impl ResourceMetrics {
    /// `prefix` is `/registry/<group>/<plural>/`.
    pub fn new(prefix: &str) -> Self {
        let (group, resource) = prefix.trim_start_matches("/registry/").split_once('/').unwrap_or(("", prefix));
        let group = if group == "core" { "" } else { group };
        let resource = resource.trim_end_matches('/');
        let labels = [Label::new("group", group.to_owned()), Label::new("resource", resource.to_owned())];
        // Events are dispatched to the watchers as they are received.
        let events = [
            "apiserver_storage_events_received_total",
            "apiserver_watch_cache_events_received_total",
            "apiserver_watch_cache_events_dispatched_total",
        ]
        .map(|name| metrics::counter!(name, labels.iter()));
        let revision = metrics::gauge!("apiserver_watch_cache_resource_version", labels.iter());
        ResourceMetrics {
            labels,
            events,
            revision,
            replayed: OnceLock::new(),
            dispatch_seconds: OnceLock::new(),
            read_wait_seconds: OnceLock::new(),
            requests: Default::default(),
        }
    }

    /// Counts events received from the store.
    pub fn received(&self, events: usize) {
        self.events.iter().for_each(|counter| counter.increment(events as u64));
    }

    /// Counts a load of all objects, which were read at `revision`.
    pub fn initialized(&self, revision: u64, duration: Duration) {
        metrics::counter!("apiserver_watch_cache_initializations_total", self.labels.iter()).increment(1);
        metrics::histogram!("apiserver_watch_cache_initialization_duration_seconds", self.labels.iter())
            .record(duration);
        self.advanced(revision);
    }

    pub fn advanced(&self, revision: u64) {
        self.revision.set(revision as f64);
    }

    /// Counts events that a watcher has taken from its initial state or from history.
    pub fn replayed(&self, events: usize) {
        let register = || metrics::counter!("apiserver_init_events_total", self.labels.iter());
        self.replayed.get_or_init(register).increment(events as u64);
    }

    /// Records how long after their arrival a watcher has taken new events. That is the only stage of a dispatch.
    pub fn dispatched(&self, events: usize, delay: Duration) {
        let register = || {
            let labels = [&self.labels[..], &[Label::new("stage", "watcher_queue_latency")]].concat();
            metrics::histogram!("apiserver_watch_events_dispatch_duration_seconds", labels)
        };
        self.dispatch_seconds.get_or_init(register).record_many(delay, events);
    }

    pub fn read_waited(&self, duration: Duration) {
        let register = || metrics::histogram!("apiserver_watch_cache_read_wait_seconds", self.labels.iter());
        self.read_wait_seconds.get_or_init(register).record(duration);
    }

    /// Counts a watcher that was terminated for being too slow.
    pub fn watcher_terminated(&self) {
        metrics::counter!("apiserver_terminated_watchers_total", self.labels.iter()).increment(1);
    }

    /// Records one store request.
    pub fn record_request(&self, operation: Operation, since: Instant, failed: bool) {
        let requests = self.requests[operation as usize].get_or_init(|| {
            let mut labels = self.labels.to_vec();
            labels.push(Label::new("operation", operation.label()));
            RequestMetrics {
                total: metrics::counter!("etcd_requests_total", labels.iter()),
                errors: metrics::counter!("etcd_request_errors_total", labels.iter()),
                seconds: metrics::histogram!("etcd_request_duration_seconds", labels.iter()),
            }
        });
        requests.total.increment(1);
        requests.errors.increment(failed.into());
        requests.seconds.record(since.elapsed());
    }
}
