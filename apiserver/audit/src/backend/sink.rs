//! A running backend, which encodes events and either writes them or queues them for its batch task.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kuorum_diagnostics::record_background_failure;
use kuorum_diagnostics::steps::Step;
use kuorum_platform::problems::Severity;
use kuorum_schema::request::Dependency;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;

use super::batch::{self, BatchConfig, Mode, RateLimit};
use super::log::{Format, LogConfig, Writer};
use super::rotation::Retention;
use super::truncate::{TruncateConfig, encode_within_limit};
use super::webhook::{self, Sender, WebhookConfig};
use crate::event::Event;

/// The events of ended requests that may wait for a blocking backend. As many as the default buffer of batch mode
/// holds.
const BACKGROUND_EVENTS_MAX: u32 = 10_000;
/// Further batches stay in the buffer, whose size is bounded.
const BATCHES_IN_FLIGHT_MAX: usize = 64;

/// An audit backend. It must be created inside a tokio runtime, because batch mode spawns a task.
pub struct Sink {
    destination: Destination,
    mode: Mode,
    truncate: Option<TruncateConfig>,
    queue: Mutex<Option<mpsc::Sender<Bytes>>>,
    worker: Mutex<Option<JoinHandle<()>>>,
    background: Arc<Semaphore>,
}

#[derive(Clone)]
enum Destination {
    Log { format: Format, writer: Writer },
    Webhook { sender: Sender, initial_backoff: std::time::Duration },
}

/// An event that a blocking backend is writing. If its request stops waiting, a task takes over.
pub struct Write {
    /// Yields whether the event was written. `None` afterwards.
    progress: Option<BoxFuture<'static, bool>>,
    is_strict: bool,
    backend: Dependency,
    background: Arc<Semaphore>,
}

impl Write {
    /// Fails with the backend if the request may not continue.
    pub async fn wait(&mut self) -> Result<(), Dependency> {
        let Some(progress) = &mut self.progress else { return Ok(()) };
        let _step = Step::Call(self.backend.clone()).begin();
        let is_written = progress.await;
        self.progress = None;
        if is_written || !self.is_strict {
            Ok(())
        } else {
            Err(self.backend.clone())
        }
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        let (Some(mut progress), Ok(runtime)) = (self.progress.take(), Handle::try_current()) else {
            return;
        };
        // The first poll keeps the order of the log's lines.
        if progress.as_mut().now_or_never().is_some() {
            return;
        }

        match self.background.clone().try_acquire_owned() {
            Ok(permit) => drop(runtime.spawn(progress.map(|_| drop(permit)))),
            Err(_) => record_failure(&self.backend, "too many events wait for the backend", 1),
        }
    }
}

impl Sink {
    pub fn log(config: &LogConfig) -> io::Result<Self> {
        let destination = Destination::Log { format: config.format, writer: Writer::open(config)? };
        Ok(Self::new(destination, config.mode, config.batch, config.truncate))
    }

    pub fn webhook(config: &WebhookConfig) -> Self {
        let destination = Destination::Webhook {
            sender: config.sender.clone(),
            initial_backoff: config.initial_backoff,
        };
        Self::new(destination, config.mode, config.batch, config.truncate)
    }

    pub(super) fn set_retention(&self, retention: Retention) {
        if let Destination::Log { writer, .. } = &self.destination
            && let Some(cleanup) = &writer.cleanup
        {
            cleanup.set_retention(retention);
        }
    }

    fn new(destination: Destination, mode: Mode, batch: BatchConfig, truncate: Option<TruncateConfig>) -> Self {
        let background = Arc::new(Semaphore::new(BACKGROUND_EVENTS_MAX as usize));
        let sink = Sink {
            destination,
            mode,
            truncate,
            queue: Mutex::default(),
            worker: Mutex::default(),
            background,
        };

        if mode == Mode::Batch {
            let (sender, receiver) = mpsc::channel(batch.buffer_size.max(1));
            *sink.queue.lock() = Some(sender);
            *sink.worker.lock() =
                Some(tokio::spawn(write_batches(sink.destination.clone(), receiver, batch, truncate)));
        }
        sink
    }

    /// Submits an event, and returns its write if the request has to wait for that.
    pub(super) fn submit(&self, event: &Event) -> Option<Write> {
        let encode = |event: &Event| match &self.destination {
            Destination::Log { format, .. } => format.line(event),
            Destination::Webhook { .. } => event.json(),
        };
        let backend = self.destination.dependency();
        let Some(bytes) = encode_within_limit(self.truncate, event, encode) else {
            record_failure(&backend, "event is too large even after truncating", 1);
            return None;
        };

        if self.mode == Mode::Batch {
            let queued = self.queue.lock().as_ref().map(|queue| queue.try_send(bytes));
            if !matches!(queued, Some(Ok(()))) {
                record_failure(&backend, "audit buffer queue blocked", 1);
            }
            return None;
        }

        let destination = self.destination.clone();
        let is_strict = self.mode == Mode::BlockingStrict;
        let progress = Box::pin(async move { destination.write(vec![bytes]).await });
        Some(Write {
            progress: Some(progress),
            is_strict,
            backend,
            background: self.background.clone(),
        })
    }

    /// Flushes buffered events and stops accepting new ones.
    pub async fn close(&self) {
        drop(self.queue.lock().take());
        let worker = self.worker.lock().take();
        if let Some(worker) = worker
            && let Err(error) = worker.await
        {
            let backend = self.destination.dependency();
            tracing::error!(%error, %backend, "audit worker has failed, so events may be lost");
        }
        let _ = self.background.acquire_many(BACKGROUND_EVENTS_MAX).await;
    }
}

impl Destination {
    fn dependency(&self) -> Dependency {
        match self {
            Destination::Log { .. } => Dependency::AuditLog,
            Destination::Webhook { .. } => Dependency::AuditWebhook,
        }
    }

    /// Writes a batch, and returns whether that succeeded.
    async fn write(&self, events: Vec<Bytes>) -> bool {
        let result = match self {
            Destination::Log { writer, .. } => match &*events {
                [line] => writer.write(line.clone()).await,
                lines => writer.write(lines.concat().into()).await,
            },
            Destination::Webhook { sender, initial_backoff } => {
                webhook::send(sender, webhook::event_list(&events), *initial_backoff).await
            }
        };
        result
            .inspect_err(|error| record_failure(&self.dependency(), &error.to_string(), events.len()))
            .is_ok()
    }
}

fn record_failure(backend: &Dependency, error: &str, events: usize) {
    let plugin = if *backend == Dependency::AuditLog { "log" } else { "webhook" };
    record_background_failure(backend.clone(), Severity::Problem, format_args!("{error}, so events are lost"));
    tracing::error!(plugin, error, events, "audit backend failed; these events are lost");
    metrics::counter!("apiserver_audit_error_total", "plugin" => plugin).increment(events as u64);
}

/// Writes batches until the queue is closed and empty. Webhook batches are sent concurrently, so a retry does not delay
/// other batches.
async fn write_batches(
    destination: Destination,
    mut queue: mpsc::Receiver<Bytes>,
    config: BatchConfig,
    truncate: Option<TruncateConfig>,
) {
    let mut throttle = config.throttle.map(RateLimit::bucket);
    let bytes_max = truncate.map_or(usize::MAX, |truncate| truncate.batch_bytes_max);
    let destination = Arc::new(destination);
    let mut sending = tokio::task::JoinSet::new();

    while let Some(events) = batch::next_batch(&mut queue, &config, bytes_max).await {
        if let Some(throttle) = &mut throttle {
            throttle.take().await;
        }

        match &*destination {
            Destination::Log { .. } => drop(destination.write(events).await),
            Destination::Webhook { .. } => {
                let destination = destination.clone();
                sending.spawn(async move { destination.write(events).await });
                while sending.try_join_next().is_some() {}
                if sending.len() >= BATCHES_IN_FLIGHT_MAX {
                    sending.join_next().await;
                }
            }
        }
    }
    while sending.join_next().await.is_some() {}
}
