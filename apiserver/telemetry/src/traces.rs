//! OpenTelemetry traces of requests (`--tracing-config-file`).
//!
//! Spans are passed explicitly, from the request's own. With tracing off, a [`Span`] is a null pointer, and each of its
//! methods is one branch.

mod config;
mod export;

use std::ops::Deref;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderName, HeaderValue};
use kuorum_apiserver_options::{Config, ConfigError};
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{Link, SpanBuilder, SpanKind, Status, TraceContextExt, TracerProvider};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider};

use config::TracingConfig;
use export::Exporter;

/// The limit for a client's text in a span. The export queue holds a fixed number of spans, so this bounds its memory.
const TEXT_BYTES_MAX: usize = 512;
/// How long a front-end that shuts down waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the spans of requests, and exports those that are sampled.
pub struct Tracer {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Tracer {
    /// Returns `None` if tracing is off. `instance` identifies this front-end. Must be called within a tokio runtime.
    pub fn from_config(config: &Config, instance: &str) -> Result<Option<Self>, ConfigError> {
        let Some(path) = &config.observability.tracing_config_file else {
            return Ok(None);
        };

        let invalid = |source| ConfigError::Load { flag: "tracing-config-file", source };
        let config = TracingConfig::load(path).map_err(invalid)?;
        let resource = Resource::builder()
            .with_service_name("apiserver")
            .with_attribute(KeyValue::new("service.instance.id", instance.to_owned()))
            .build();
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(config.sampling_ratio))))
            .with_batch_exporter(Exporter::new(&config.collector, &resource).map_err(invalid)?)
            .with_resource(resource)
            .build();
        Ok(Some(Tracer { tracer: provider.tracer("kuorum"), provider }))
    }

    /// Exports the queued spans, or gives up after [`FLUSH_TIMEOUT`]. Later spans are dropped.
    pub async fn shutdown(&self) {
        let provider = self.provider.clone();
        let flush = tokio::task::spawn_blocking(move || provider.shutdown_with_timeout(FLUSH_TIMEOUT));
        if let Ok(Err(error)) = flush.await {
            tracing::warn!(%error, "the last spans could not be exported");
        }
    }
}

/// A span, which ends when it is dropped, or nothing if the request is not traced.
pub struct Span(Option<Box<Started>>);

struct Started {
    tracer: SdkTracer,
    context: Context,
    is_sampled: bool,
}

impl Span {
    pub const NONE: Span = Span(None);

    #[cold]
    fn start(tracer: &SdkTracer, builder: SpanBuilder, parent: &Context) -> Span {
        let context = Context::new().with_span(builder.start_with_context(tracer, parent));
        let is_sampled = context.span().span_context().is_sampled();
        Span(Some(Box::new(Started { tracer: tracer.clone(), context, is_sampled })))
    }

    #[inline]
    fn if_sampled(&self) -> Option<&Started> {
        self.0.as_deref().filter(|started| started.is_sampled)
    }

    pub fn is_sampled(&self) -> bool {
        self.if_sampled().is_some()
    }

    /// Starts the span of a step.
    #[inline]
    pub fn child(&self, name: &'static str) -> Span {
        let Some(parent) = self.if_sampled() else { return Span::NONE };
        Span::start(&parent.tracer, SpanBuilder::from_name(name), &parent.context)
    }

    /// Starts the span of a call to a backend. It exists also if it is not sampled, to tell the backend so.
    #[inline]
    pub fn call(&self, name: &'static str) -> Span {
        let Some(parent) = &self.0 else { return Span::NONE };
        Span::start(&parent.tracer, SpanBuilder::from_name(name).with_kind(SpanKind::Client), &parent.context)
    }

    /// Makes this span the parent of the backend's spans, by setting `traceparent` and `tracestate`.
    #[inline]
    pub fn inject(&self, headers: &mut HeaderMap) {
        if let Some(started) = &self.0 {
            TraceContextPropagator::new().inject_context(&started.context, &mut Headers(headers));
        }
    }

    pub fn set_name(&self, name: &str) {
        if let Some(started) = self.if_sampled() {
            started.context.span().update_name(truncated(name));
        }
    }

    #[inline]
    pub fn set_text(&self, key: &'static str, text: &str) {
        if let Some(started) = self.if_sampled() {
            started.context.span().set_attribute(KeyValue::new(key, truncated(text)));
        }
    }

    #[inline]
    pub fn set_number(&self, key: &'static str, number: u64) {
        if let Some(started) = self.if_sampled() {
            started
                .context
                .span()
                .set_attribute(KeyValue::new(key, i64::try_from(number).unwrap_or(i64::MAX)));
        }
    }

    /// Marks the step as failed. The error is not recorded, because its message may quote a Secret.
    #[inline]
    pub fn fail(&self) {
        if let Some(started) = self.if_sampled() {
            started.context.span().set_status(Status::error(""));
        }
    }

    /// Ends the span before it is dropped.
    #[inline]
    pub fn end(&self) {
        if let Some(started) = self.if_sampled() {
            started.context.span().end();
        }
    }
}

/// The span of a request, or a null pointer if tracing is off. The span is created after authentication, which
/// determines whether the client is trusted, and is dated back to the arrival.
pub struct RequestSpan(Option<Box<Arrived>>);

struct Arrived {
    time: SystemTime,
    span: OnceLock<Span>,
}

impl RequestSpan {
    #[inline]
    pub fn on_arrival(tracer: Option<&Tracer>) -> Self {
        RequestSpan(tracer.map(|_| Box::new(Arrived { time: SystemTime::now(), span: OnceLock::new() })))
    }

    /// Starts the span, unless it has started. It continues the trace in `headers` only for a trusted client, because
    /// that trace also decides whether the request is sampled. For other clients, a new trace links to theirs.
    pub fn start(&self, tracer: &Tracer, headers: &HeaderMap, is_trusted: bool) {
        let Some(arrived) = &self.0 else { return };
        let client = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        let builder = SpanBuilder::from_name("request")
            .with_kind(SpanKind::Server)
            .with_start_time(arrived.time);
        arrived.span.get_or_init(|| {
            if is_trusted {
                return Span::start(&tracer.tracer, builder, &client);
            }
            let link = Link::with_context(client.span().span_context().clone());
            Span::start(&tracer.tracer, builder.with_links(vec![link]), &Context::new())
        });
    }

    /// Like [`Span::child`], for a step that began when the request arrived.
    pub fn child_since_arrival(&self, name: &'static str) -> Span {
        let (Some(arrived), Some(parent)) = (&self.0, self.if_sampled()) else {
            return Span::NONE;
        };
        Span::start(&parent.tracer, SpanBuilder::from_name(name).with_start_time(arrived.time), &parent.context)
    }
}

impl Deref for RequestSpan {
    type Target = Span;

    #[inline]
    fn deref(&self) -> &Span {
        static NONE: Span = Span::NONE;
        self.0.as_ref().and_then(|arrived| arrived.span.get()).unwrap_or(&NONE)
    }
}

fn truncated(text: &str) -> String {
    text.char_indices()
        .take_while(|(offset, _)| *offset < TEXT_BYTES_MAX)
        .map(|(_, character)| character)
        .collect()
}

/// HTTP headers as the carrier of a trace context.
struct Headers<H>(H);

impl Extractor for Headers<&HeaderMap> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).filter(|value| value.len() <= TEXT_BYTES_MAX)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

impl Injector for Headers<&mut HeaderMap> {
    fn set(&mut self, key: &str, value: String) {
        let Ok(name) = HeaderName::try_from(key) else { return };
        self.0.remove(&name);
        if let Some(value) = HeaderValue::from_bytes(value.as_bytes()).ok().filter(|value| !value.is_empty()) {
            // A backend does without the header if the client has filled the map.
            let _ = self.0.try_insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_tracing_off_spans_are_null_pointers() {
        assert_eq!([size_of::<RequestSpan>(), size_of::<Span>()], [size_of::<usize>(); 2]);
        let request = RequestSpan::on_arrival(None);
        let spans = [request.child("step"), request.child_since_arrival("step"), request.call("call")];
        assert!(request.0.is_none() && spans.iter().all(|span| span.0.is_none()));
        let mut headers = HeaderMap::new();
        spans.iter().for_each(|span| span.inject(&mut headers));
        assert_eq!(headers.capacity(), 0);
    }
}
