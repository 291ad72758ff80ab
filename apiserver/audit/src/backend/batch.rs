//! Batching and throttling of audit events.

use std::time::Duration;

use bytes::Bytes;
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

/// A token bucket that limits batches per second.
pub struct Throttle {
    rate: f64,
    burst: f64,
    tokens: f64,
    last: Instant,
}

impl Throttle {
    pub fn new(RateLimit { qps, burst }: RateLimit) -> Self {
        Throttle {
            rate: qps,
            burst: burst as f64,
            tokens: burst as f64,
            last: Instant::now(),
        }
    }

    /// Waits for a token.
    pub async fn wait(&mut self) {
        loop {
            let now = Instant::now();
            self.tokens = (self.tokens + now.duration_since(self.last).as_secs_f64() * self.rate).min(self.burst);
            self.last = now;
            if self.tokens >= 1.0 {
                self.tokens -= 1.0;
                return;
            }

            let seconds = (1.0 - self.tokens) / self.rate;
            tokio::time::sleep(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::from_secs(1))).await;
        }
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
