//! The audit policy and backends of a front-end.

use std::sync::Arc;

use kuorum_schema::request::Attributes;

use crate::backend::{Retention, Sink, Union};
use crate::policy::{Level, Policy};
use crate::record::{Record, RequestDetails};

/// Evaluates the audit policy and sends events to the backends.
pub struct Auditor {
    policy: Policy,
    sinks: Union,
}

impl Auditor {
    pub fn new(policy: Policy, sinks: Vec<Sink>) -> Arc<Self> {
        Arc::new(Auditor { policy, sinks: Union::new(sinks) })
    }

    /// Begins the record of a request, or returns `None` if it is not audited. `details` is only called for audited
    /// requests.
    pub fn begin(&self, request: &Attributes<'_>, details: impl FnOnce() -> RequestDetails) -> Option<Record> {
        let decision = self.policy.evaluate(request);
        metrics::counter!("apiserver_audit_level_total", "level" => decision.level.as_str()).increment(1);
        (decision.level > Level::None).then(|| Record::new(self.sinks.clone(), decision, request, details()))
    }

    /// Changes which rotated logs are kept, and deletes the others.
    pub fn set_retention(&self, retention: Retention) {
        self.sinks.set_retention(retention);
    }

    /// Flushes buffered events. Call it after the last request has completed.
    pub async fn close(&self) {
        self.sinks.close().await;
    }
}
