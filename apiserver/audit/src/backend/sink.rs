//! A running backend, which encodes events and either writes them or queues them for its batch task.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::batch::{self, BatchConfig, Mode, Throttle};
use super::log::{Format, LogConfig, Writer};
use super::truncate::{TruncateConfig, encode_within_limit};
use super::webhook::{self, Sender, WebhookConfig};
use crate::event::Event;

/// An audit backend. It must be created inside a tokio runtime, because batch mode spawns a task.
pub struct Sink {
    destination: Destination,
    mode: Mode,
    truncate: Option<TruncateConfig>,
    queue: Mutex<Option<mpsc::Sender<Bytes>>>,
    worker: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Clone)]
enum Destination {
    Log { format: Format, writer: Writer },
    Webhook { sender: Sender, initial_backoff: std::time::Duration },
}

/// The result of submitting an event.
pub enum SubmitResult {
    /// The request may continue.
    Done,
    /// The event could not be recorded, and the request must be rejected.
    Failed,
    /// The write is in progress. The future yields whether the request may continue.
    Wait(BoxFuture<'static, bool>),
}

impl Sink {
    pub fn log(config: &LogConfig) -> io::Result<Self> {
        let destination = Destination::Log { format: config.format, writer: Writer::open(config)? };
        Ok(Self::new(destination, config.mode, config.batch, config.truncate))
    }

    pub fn webhook(config: &WebhookConfig) -> Self {
        let destination =
            Destination::Webhook { sender: config.sender.clone(), initial_backoff: config.initial_backoff };
        Self::new(destination, config.mode, config.batch, config.truncate)
    }

    fn new(destination: Destination, mode: Mode, batch: BatchConfig, truncate: Option<TruncateConfig>) -> Self {
        let sink = Sink { destination, mode, truncate, queue: Mutex::default(), worker: Mutex::default() };
        if mode == Mode::Batch {
            let (sender, receiver) = mpsc::channel(batch.buffer_size.max(1));
            *sink.queue.lock() = Some(sender);
            *sink.worker.lock() =
                Some(tokio::spawn(write_batches(sink.destination.clone(), receiver, batch, truncate)));
        }
        sink
    }

    /// Submits an event.
    pub fn submit(&self, event: &Event) -> SubmitResult {
        let encode = |event: &Event| match &self.destination {
            Destination::Log { format, .. } => format.line(event),
            Destination::Webhook { .. } => event.json(),
        };
        let Some(bytes) = encode_within_limit(self.truncate, event, encode) else {
            self.destination.record_failure("event is too large even after truncating", 1);
            return SubmitResult::Done;
        };
        let strict = self.mode == Mode::BlockingStrict;
        match (&self.destination, self.mode) {
            (_, Mode::Batch) => {
                let queued = self.queue.lock().as_ref().map(|queue| queue.try_send(bytes));
                if !matches!(queued, Some(Ok(()))) {
                    self.destination.record_failure("audit buffer queue blocked", 1);
                }
                SubmitResult::Done
            }
            (Destination::Log { writer, .. }, _) => match writer.write(&bytes) {
                Ok(()) => SubmitResult::Done,
                Err(error) => {
                    self.destination.record_failure(&error.to_string(), 1);
                    if strict { SubmitResult::Failed } else { SubmitResult::Done }
                }
            },
            (Destination::Webhook { .. }, _) => {
                let destination = self.destination.clone();
                SubmitResult::Wait(Box::pin(async move { destination.write(vec![bytes]).await || !strict }))
            }
        }
    }

    /// Flushes buffered events and stops accepting new ones.
    pub async fn close(&self) {
        drop(self.queue.lock().take());
        let worker = self.worker.lock().take();
        if let Some(worker) = worker {
            let _ = worker.await;
        }
    }
}

impl Destination {
    fn name(&self) -> &'static str {
        match self {
            Destination::Log { .. } => "log",
            Destination::Webhook { .. } => "webhook",
        }
    }

    fn record_failure(&self, error: &str, events: usize) {
        tracing::error!(plugin = self.name(), error, events, "audit backend failed; these events are lost");
        metrics::counter!("apiserver_audit_error_total", "plugin" => self.name()).increment(events as u64);
    }

    /// Writes a batch, and returns whether that succeeded.
    async fn write(&self, events: Vec<Bytes>) -> bool {
        let result = match self {
            Destination::Log { writer, .. } => {
                let lines = events.concat();
                writer.write(&lines).map_err(Into::into)
            }
            Destination::Webhook { sender, initial_backoff } => {
                webhook::send(sender, webhook::event_list(&events), *initial_backoff).await
            }
        };
        result.inspect_err(|error| self.record_failure(&error.to_string(), events.len())).is_ok()
    }
}

/// Writes batches until the queue is closed and empty. Webhook batches are sent concurrently, so a retry does not delay
/// other batches.
async fn write_batches(
    destination: Destination,
    mut queue: mpsc::Receiver<Bytes>,
    config: BatchConfig,
    truncate: Option<TruncateConfig>,
) {
    let mut throttle = config.throttle.map(Throttle::new);
    let bytes_max = truncate.map_or(usize::MAX, |truncate| truncate.batch_bytes_max);
    let destination = Arc::new(destination);
    let mut sending = tokio::task::JoinSet::new();
    while let Some(events) = batch::next_batch(&mut queue, &config, bytes_max).await {
        if let Some(throttle) = &mut throttle {
            throttle.wait().await;
        }
        match &*destination {
            Destination::Log { .. } => drop(destination.write(events).await),
            Destination::Webhook { .. } => {
                let destination = destination.clone();
                sending.spawn(async move { destination.write(events).await });
                while sending.try_join_next().is_some() {}
            }
        }
    }
    while sending.join_next().await.is_some() {}
}
