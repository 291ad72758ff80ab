//! Requests in protobuf, with client-go's retries. Upstream: `rest.Request` and `ListPager`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::{Method, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{sleep, timeout};

use super::failure::Failure;
use super::phase::{Count, Operation};
use super::transport::Transport;
use crate::load::events::{Events, with_query};
use crate::load::protobuf::{self, ListMetadata, Status};

const RETRIES_MAX: u32 = 10;
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// A list's metadata is within this many bytes of its start. The rest is discarded as it arrives.
const LIST_HEAD_BYTES: usize = 4096;

/// The client of one simulated process; clones share its connection.
#[derive(Clone)]
pub struct Rest {
    pub transport: Arc<Transport>,
}

pub struct List {
    pub metadata: ListMetadata,
    pub bytes: u64,
}

impl Rest {
    pub fn new_process(&self) -> Rest {
        Rest { transport: self.transport.new_process() }
    }

    /// Sends a request and records it as one `operation`, however often it is retried.
    pub async fn call(&self, operation: Operation, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let began = Instant::now();
        let result = self.fetch(method, path, body, operation.timeout()).await;
        self.transport
            .statistics
            .record(operation, began, result.as_ref().map(|body| body.len() as u64));
        result
    }

    pub async fn get(&self, operation: Operation, path: &str) -> Result<Bytes> {
        self.call(operation, Method::GET, path, Bytes::new()).await
    }

    /// Returns the body of a successful response. The `limit` includes the retries.
    pub async fn fetch(&self, method: Method, path: &str, body: Bytes, limit: Duration) -> Result<Bytes> {
        let path = with_query(path, &format!("timeout={}s", limit.as_secs()));
        let exchange = async {
            let is_transient = |failure: Failure| method == Method::GET && failure == Failure::Disconnected;
            anyhow::Ok(self.send(&method, &path, body, is_transient).await?.collect().await?.to_bytes())
        };
        // Boxed, so that it does not enlarge each of the many tasks that mostly sleep.
        Box::pin(timeout(limit, exchange)).await.context("timeout")?
    }

    pub async fn watch(&self, path: &str) -> Result<Events> {
        self.send(&Method::GET, path, Bytes::new(), Failure::ends_watch)
            .await
            .map(Events::new)
    }

    /// Lists at `version`, which may be empty. Only the server limits how long that takes.
    pub async fn list(&self, collection: &str, version: &str) -> Result<List> {
        self.page(&with_query(collection, &format!("resourceVersion={version}"))).await
    }

    pub async fn list_in_pages(&self, collection: &str, version: &str) -> Result<List> {
        let pages = with_query(collection, "limit=500");
        let mut list = self.list(&pages, version).await?;
        while !list.metadata.continue_token.is_empty() {
            match self.page(&format!("{pages}&continue={}", list.metadata.continue_token)).await {
                Ok(page) => list = List { bytes: list.bytes + page.bytes, ..page },
                Err(error) if Failure::of(&error) == Failure::Status(410) => {
                    return self.list(collection, version).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(list)
    }

    async fn page(&self, path: &str) -> Result<List> {
        let mut body = self
            .send(&Method::GET, path, Bytes::new(), |failure| failure == Failure::Disconnected)
            .await?;

        let mut head = Vec::new();
        let mut bytes = 0;
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            head.extend_from_slice(&data[..data.len().min(LIST_HEAD_BYTES - head.len())]);
            bytes += data.len() as u64;
            self.transport.add(Count::ListBytes, data.len() as u64);
        }
        Ok(List { metadata: protobuf::list_metadata(&head, bytes)?, bytes })
    }

    /// Upstream: `withRetry`.
    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
        is_transient: impl Fn(Failure) -> bool,
    ) -> Result<Incoming> {
        let mut retries = 0..RETRIES_MAX;
        loop {
            let (delay, error) = match self.transport.round_trip(method, path, &body).await {
                Ok(response) if response.status().is_success() => return Ok(response.into_body()),
                Ok(response) => (retry_after(&response), status(response).await.into()),
                Err(error) => (is_transient(Failure::of(&error)).then_some(RECONNECT_DELAY), error),
            };
            self.count_status(&error);
            match delay {
                Some(delay) if retries.next().is_some() => sleep(delay).await,
                _ => return Err(error.context(format!("{method} {path}"))),
            }
        }
    }

    /// Counts the code of a response or of an ERROR event.
    pub fn count_status(&self, error: &anyhow::Error) {
        match Failure::of(error) {
            Failure::Status(410) => self.transport.add(Count::Gone, 1),
            Failure::Status(429) => self.transport.add(Count::TooManyRequests, 1),
            Failure::Status(500..) | Failure::VersionTooLarge => self.transport.add(Count::ServerErrors, 1),
            _ => {}
        }
    }
}

/// Upstream: `checkWait`.
fn retry_after(response: &Response<Incoming>) -> Option<Duration> {
    let seconds = response.headers().get("retry-after")?.to_str().ok()?.parse().ok()?;
    matches!(response.status().as_u16(), 429 | 500..).then_some(Duration::from_secs(seconds))
}

async fn status(response: Response<Incoming>) -> Status {
    let code = response.status().as_u16().into();
    let body = response.into_body().collect().await.unwrap_or_default().to_bytes();
    let message = protobuf::status(&body).map_or_else(|_| body.escape_ascii().to_string(), |status| status.message);
    Status { message, code }
}
