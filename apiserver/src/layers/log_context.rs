//! Makes the log lines of a request carry its audit ID, and records its steps.
//!
//! A tracing span for every request would take a twentieth of the time of a GET, although few requests log anything.
//! The ID is therefore a task-local value, and the span exists only while a line is formatted.

use std::sync::Arc;

use http::HeaderValue;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_state::context::ReceivedRequest;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::Stage;

tokio::task_local! {
    static AUDIT_ID: HeaderValue;
}

pub(super) struct LogContext<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for LogContext<N> {
    fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> impl Future<Output = Response> + Send {
        let stages = request.record.steps.clone().record(self.0.run(request, payload));
        AUDIT_ID.scope(request.id.clone(), stages)
    }
}

/// Wraps the log format of the global subscriber, and adds the span of the current request.
pub struct WithAuditId<F>(pub F);

impl<S, N, F> FormatEvent<S, N> for WithAuditId<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, writer: Writer<'_>, event: &Event<'_>) -> std::fmt::Result {
        // At error level, so that the span exists at every log level.
        let _span = AUDIT_ID.try_with(|id| {
            tracing::error_span!("request", audit_id = &*String::from_utf8_lossy(id.as_bytes())).entered()
        });
        self.0.format_event(context, writer, event)
    }
}
