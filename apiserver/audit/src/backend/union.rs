//! All backends of a front-end, as one. Upstream: `audit.Union`.

use std::sync::Arc;

use futures_util::future::join_all;

use super::{Retention, Sink, Write};
use crate::event::Event;

/// The backends, which clones share.
#[derive(Clone)]
pub(crate) struct Union(Arc<[Sink]>);

impl Union {
    pub fn new(sinks: Vec<Sink>) -> Self {
        Union(sinks.into())
    }

    /// Submits an event to every backend, and returns the writes of the blocking ones.
    pub fn submit(&self, event: &Event) -> Vec<Write> {
        metrics::counter!("apiserver_audit_event_total").increment(1);
        self.0.iter().filter_map(|sink| sink.submit(event)).collect()
    }

    pub fn set_retention(&self, retention: Retention) {
        self.0.iter().for_each(|sink| sink.set_retention(retention));
    }

    pub async fn close(&self) {
        join_all(self.0.iter().map(Sink::close)).await;
    }
}
