//! All backends of a front-end, as one. Upstream: `audit.Union`.

use std::sync::Arc;

use futures_util::future::join_all;

use super::{Sink, SubmitResult};
use crate::event::Event;

/// The backends, which clones share.
#[derive(Clone)]
pub(crate) struct Union(Arc<[Sink]>);

impl Union {
    pub fn new(sinks: Vec<Sink>) -> Self {
        Union(sinks.into())
    }

    /// Submits an event to every backend, and combines their results.
    pub fn submit(&self, event: &Event) -> SubmitResult {
        metrics::counter!("apiserver_audit_event_total").increment(1);
        let mut waits = Vec::new();
        let mut failed = false;
        for sink in self.0.iter() {
            match sink.submit(event) {
                SubmitResult::Done => {}
                SubmitResult::Failed => failed = true,
                SubmitResult::Wait(wait) => waits.push(wait),
            }
        }
        match (failed, waits.is_empty()) {
            (true, true) => SubmitResult::Failed,
            (false, true) => SubmitResult::Done,
            (failed, false) => SubmitResult::Wait(Box::pin(async move {
                join_all(waits).await.into_iter().all(|accepted| accepted) && !failed
            })),
        }
    }

    pub async fn close(&self) {
        join_all(self.0.iter().map(Sink::close)).await;
    }
}
