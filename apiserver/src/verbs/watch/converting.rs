//! A watch that passes objects through a conversion webhook before filtering and rendering them.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::{Request, ResourceRequest};
use kuorum_apiserver_state::conversion::{self, WebhookUse};
use kuorum_cache::watch::{Chunk, ChunkLimits, Format, Watcher};
use kuorum_cache::{Object, Variant};
use kuorum_kinds::kind::Kind;
use tokio::time::Instant;

use super::error::WatchEnd;

/// Delivered conversions up to this size are kept until the next events. Other watchers of the same events then find
/// them even if the cache's budget is used up.
const KEPT_BYTES_MAX: usize = 256 << 10;

pub struct ConvertingWatch {
    request: Request,
    kind: Arc<Kind>,
    webhook_use: WebhookUse,
    phase: Phase,
    /// The conversions of the events that are being delivered, or were delivered last.
    converted: Vec<Variant>,
}

enum Phase {
    WaitingForEvents,
    WaitingForWebhook(BoxFuture<'static, Result<Vec<Variant>, ApiError>>),
    Delivering,
}

impl ConvertingWatch {
    pub fn new(request: &ResourceRequest<'_>, webhook_use: WebhookUse) -> Self {
        ConvertingWatch {
            request: request.base.clone(),
            kind: request.kind.clone(),
            webhook_use,
            phase: Phase::WaitingForEvents,
            converted: Vec::new(),
        }
    }

    /// Like [`Watcher::poll_chunk`], but has the objects of each batch of events converted first.
    pub fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        watcher: &mut Watcher,
        format: &dyn Format,
        limits: ChunkLimits,
    ) -> Poll<Result<Chunk, WatchEnd>> {
        loop {
            self.phase = match &mut self.phase {
                Phase::WaitingForEvents => {
                    let objects = ready!(watcher.poll_stage(cx)).map_err(WatchEnd::from)?;
                    Phase::WaitingForWebhook(self.convert(objects))
                }
                Phase::WaitingForWebhook(converted) => {
                    self.converted = ready!(converted.as_mut().poll(cx)).map_err(WatchEnd::Failed)?;
                    Phase::Delivering
                }
                Phase::Delivering => match watcher.poll_chunk(cx, format, limits) {
                    // The staged events are delivered. This registers no waker, but the next phase does.
                    Poll::Pending => {
                        let converted_bytes: usize = self.converted.iter().map(|json| json.len()).sum();
                        if converted_bytes > KEPT_BYTES_MAX {
                            self.converted = Vec::new();
                        }
                        Phase::WaitingForEvents
                    }
                    chunk => return chunk.map_err(WatchEnd::from),
                },
            };
        }
    }

    fn convert(&self, objects: Vec<Arc<Object>>) -> BoxFuture<'static, Result<Vec<Variant>, ApiError>> {
        let request = self.request.clone();
        let kind = self.kind.clone();
        let webhook_use = self.webhook_use;
        let deadline = Instant::now() + request.app.config.request_timeout;

        Box::pin(async move {
            match webhook_use {
                WebhookUse::Required => conversion::convert_all(&request, &kind, &objects, deadline).await,
                WebhookUse::Optional => Ok(conversion::convert_if_possible(&request, &kind, &objects, deadline).await),
            }
        })
    }
}
