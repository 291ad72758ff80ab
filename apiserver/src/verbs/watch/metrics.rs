//! kube-apiserver's metrics of the events that watches send.

use std::time::Instant;

use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_cache::watch::EventSizes;
use metrics::{Counter, Histogram, Label};

pub(super) struct WatchMetrics {
    events: Counter,
    sizes: Histogram,
    /// Set until a streamed list is complete, with the arrival of its request.
    streamed_list: Option<(Histogram, Instant)>,
}

impl WatchMetrics {
    pub fn new(request: &ResourceRequest<'_>, is_streamed_list: bool) -> Self {
        let descriptor = &request.kind.descriptor;
        let labels = [("group", descriptor.group), ("version", descriptor.version), ("resource", descriptor.plural)];
        let labels = labels.map(|(name, value)| Label::new(name, value.to_owned()));

        let streamed_list = is_streamed_list.then(|| {
            let scope = match (request.info.namespace, request.info.name()) {
                ("", "") => "cluster",
                (_, "") => "namespace",
                _ => "resource",
            };
            let labels = [&labels[..], &[Label::new("scope", scope)]].concat();
            (metrics::histogram!("apiserver_watch_list_duration_seconds", labels), request.base.arrived)
        });
        WatchMetrics {
            events: metrics::counter!("apiserver_watch_events_total", labels.iter()),
            sizes: metrics::histogram!("apiserver_watch_events_sizes", labels.iter()),
            streamed_list,
        }
    }

    /// The mean of a class is in the same bucket as its events, so the histogram is exact.
    pub fn record_chunk(&self, sizes: &EventSizes) {
        for class in sizes.classes() {
            self.events.increment(class.events.into());
            self.sizes
                .record_many(f64::from(class.bytes) / f64::from(class.events), class.events as usize);
        }
    }

    /// Records a bookmark or an error.
    pub fn record_event(&self, event: &[u8]) {
        self.events.increment(1);
        self.sizes.record(event.len() as f64);
    }

    pub fn record_end_of_list(&mut self) {
        if let Some((duration, arrived)) = self.streamed_list.take() {
            duration.record(arrived.elapsed());
        }
    }
}
