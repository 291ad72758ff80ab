//! The webhook backend, which posts batches as an `EventList`, with retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_platform::backoff::RetryPolicy;

use super::batch::{BatchConfig, Mode};
use super::truncate::TruncateConfig;

/// A failure to deliver a batch.
pub type SendError = Box<dyn std::error::Error + Send + Sync>;

/// Posts a body to the webhook's server.
pub type Sender = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Result<(), SendError>> + Send + Sync>;

/// Settings of the webhook.
#[derive(Clone)]
pub struct WebhookConfig {
    pub sender: Sender,
    /// The delay before the first retry.
    pub initial_backoff: Duration,
    pub mode: Mode,
    pub batch: BatchConfig,
    pub truncate: Option<TruncateConfig>,
}

/// Joins encoded events into an `EventList`.
pub fn event_list(events: &[Bytes]) -> Bytes {
    const HEAD: &[u8] = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    let mut body = Vec::with_capacity(HEAD.len() + events.iter().map(|event| event.len() + 1).sum::<usize>() + 2);
    body.extend_from_slice(HEAD);
    for (index, event) in events.iter().enumerate() {
        if index > 0 {
            body.push(b',');
        }
        body.extend_from_slice(event);
    }

    body.extend_from_slice(b"]}");
    body.into()
}

/// Posts a batch, retrying with exponential backoff.
pub async fn send(sender: &Sender, body: Bytes, initial_backoff: Duration) -> Result<(), SendError> {
    let policy = RetryPolicy { initial_delay: initial_backoff, ..RetryPolicy::default() };
    for delay in policy.delays() {
        if sender(body.clone()).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(delay).await;
    }
    sender(body).await
}
