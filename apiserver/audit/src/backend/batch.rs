//! Batching and throttling of audit events.

use std::time::Duration;

use bytes::Bytes;
use kuorum_platform::token_bucket::TokenBucket;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Whether a request waits for its event to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Events are buffered and written by a background task.
    Batch,
    /// Each event is written before the request continues. Failures are logged.
    Blocking,
    /// Like `Blocking`, but the request fails if its `RequestReceived` event cannot be written.
    BlockingStrict,
}

impl Mode {
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "batch" => Some(Mode::Batch),
            "blocking" => Some(Mode::Blocking),
            "blocking-strict" => Some(Mode::BlockingStrict),
            _ => None,
        }
    }
}

/// Batching settings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BatchConfig {
    /// Capacity of the event buffer. Further events are dropped and counted.
    pub buffer_size: usize,
    pub max_size: usize,
    /// How long to wait for a batch to fill. Zero means no waiting.
    pub max_wait: Duration,
    /// `None` means unlimited.
    pub throttle: Option<RateLimit>,
}

/// How fast batches may be sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RateLimit {
    /// Batches per second.
    pub qps: f64,
    pub burst: usize,
}

impl RateLimit {
    /// Returns a full bucket, from which each batch takes a token.
    pub(super) fn bucket(self) -> TokenBucket {
        let burst = u32::try_from(self.burst).unwrap_or(u32::MAX);
        TokenBucket::new(self.qps, burst, Instant::now())
    }
}

/// Collects the next batch of encoded events. Returns `None` once the queue is closed and empty.
pub async fn next_batch(
    queue: &mut mpsc::Receiver<Bytes>,
    config: &BatchConfig,
    bytes_max: usize,
) -> Option<Vec<Bytes>> {
    let first = queue.recv().await?;
    let deadline = Instant::now() + config.max_wait;
    let mut bytes = first.len();
    let mut batch = vec![first];

    while batch.len() < config.max_size && bytes < bytes_max {
        let event = match queue.try_recv() {
            Ok(event) => Some(event),
            Err(_) if config.max_wait.is_zero() => None,
            Err(_) => tokio::time::timeout_at(deadline, queue.recv()).await.ok().flatten(),
        };
        let Some(event) = event else { break };
        bytes += event.len();
        batch.push(event);
    }
    Some(batch)
}
