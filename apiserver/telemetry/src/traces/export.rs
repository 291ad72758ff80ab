//! Sends batches of spans to the collector.
//!
//! The SDK's batch processor calls this from a thread of its own. Requests only add spans to its bounded queue, which
//! drops them when it is full.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_diagnostics::record_background_failure;
use kuorum_outbound::{egress, unix};
use kuorum_platform::problems::Severity;
use kuorum_schema::request::Dependency;
use opentelemetry_otlp::WithTonicConfig;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::runtime::Handle;

use super::config::Collector;

/// The time for one batch, including its retries.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The OTLP exporter, with a timeout, a metric, and a log line for each outage of the collector.
#[derive(Debug)]
pub struct Exporter {
    otlp: Arc<opentelemetry_otlp::SpanExporter>,
    /// The processor's thread has no timers.
    runtime: Handle,
    is_failing: AtomicBool,
}

impl Exporter {
    /// Connects lazily, so a collector that is down does not prevent a start.
    pub fn new(collector: &Collector, resource: &Resource) -> anyhow::Result<Self> {
        let channel = match collector {
            Collector::Tcp(url) => egress::grpc_channel(url.clone(), TIMEOUT),
            Collector::Unix(socket) => unix::channel(socket),
        };
        let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic().with_channel(channel);
        let mut otlp = builder.build()?;
        otlp.set_resource(resource);
        Ok(Exporter {
            otlp: Arc::new(otlp),
            runtime: Handle::current(),
            is_failing: AtomicBool::new(false),
        })
    }

    fn report(&self, spans: usize, result: &OTelSdkResult) {
        let label = if result.is_ok() { "success" } else { "failure" };
        metrics::counter!("kuorum_exported_spans_total", "result" => label).increment(spans as u64);
        if let Err(error) = result {
            record_background_failure(Dependency::TraceCollector, Severity::Note, error);
        }
        match (self.is_failing.swap(result.is_err(), Ordering::Relaxed), result) {
            (false, Err(error)) => tracing::warn!(%error, "trace collector is unavailable; dropping spans"),
            (true, Ok(())) => tracing::info!("trace collector is available again"),
            _ => {}
        }
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let otlp = self.otlp.clone();
        let spans = batch.len();
        let task = self.runtime.spawn(async move {
            tokio::time::timeout(TIMEOUT, otlp.export(batch))
                .await
                .unwrap_or(Err(OTelSdkError::Timeout(TIMEOUT)))
        });
        let result = task.await.map_err(|_| OTelSdkError::AlreadyShutdown)?;
        self.report(spans, &result);
        result
    }
}
