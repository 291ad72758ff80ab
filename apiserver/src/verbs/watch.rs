//! The watch verb: a stream of events and bookmarks.

mod bookmarks;
mod converting;
mod encoder;
mod error;
mod gzip;
mod metrics;

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::delivery::SendLimits;
use kuorum_apiserver_http::request::options::ListOptions;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_overload::fair_queue::Urgency;
use kuorum_apiserver_overload::transfer::{LARGE_BYTES_MIN, Transfer};
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::custom;
use kuorum_apiserver_state::objects::version;
use kuorum_apiserver_state::response::render::Renderer;
use kuorum_cache::Cache;
use kuorum_cache::watch::{Chunk, WatchError, WatchStart, Watcher};
use rand::RngExt;
use tokio::time::{Instant, Sleep, sleep_until};

use self::metrics::WatchMetrics;
use super::selection::Selection;
use bookmarks::BookmarkTimer;
use converting::ConvertingWatch;
use encoder::{Bookmark, EventEncoder, error_event};
use error::{WatchEnd, is_sent_as_event, stale_error, start_error};

/// Upper bound for `timeoutSeconds`.
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a watch still delivers pending events, once it has noticed its timeout.
const GRACE_AFTER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long starting a watch may wait for its resource to be loaded.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a watch. One that cannot start fails in one of three ways, which clients tell apart:
///
/// - With an error status, such as 400 for an invalid request. The client retries the 429 of an unavailable store.
/// - With 200 and one ERROR event, if its resourceVersion cannot be served. The client lists again.
/// - With 200 and no event, if the cache has closed the watch. The client resumes from the same resourceVersion.
pub async fn watch(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let options = ListOptions::parse_watch(request.query, request.app.features())?;
    let resource = request.app.resource(request.kind)?;
    request.app.check_loaded(&resource)?;
    let selection = Selection::parse(request, &resource, &options)?;
    if request.app.cache.is_stale() {
        return Err(stale_error());
    }

    // Clients expect an expired or unreachable resourceVersion as an ERROR event, so that error is kept until the
    // format of the events is known.
    let start = match starting_point(request, &options).await {
        Err(error) if !is_sent_as_event(&error) => return Err(error),
        start => start,
    };

    let renderer = Renderer::for_request(request)?;
    let format = renderer.format();
    let content_type = request.accept.stream(request.offer)?;
    let start_deadline = Instant::now() + START_TIMEOUT;
    let converting = selection
        .webhook_use(request)
        .map(|webhook_use| ConvertingWatch::new(request, webhook_use));

    let Selection { scope, filter, .. } = selection;
    let started = match start {
        Ok(start) => match resource.watch(start, scope, filter, start_deadline).await {
            // The change of a CRD ends only the watches that have begun by then.
            Ok(_) if custom::is_outdated(request.app, request.kind) => Err(WatchEnd::Closed),
            Ok(watcher) => Ok(watcher),
            Err(WatchError::Store(error)) => return Err(start_error(error)),
            Err(error) => Err(WatchEnd::from(error)),
        },
        Err(error) => Err(WatchEnd::Failed(error)),
    };

    let mut response = match started {
        Ok(watcher) => event_response(request, &options, watcher, renderer, converting)?,
        Err(WatchEnd::Failed(error)) => final_response(error_event(&error, format), start_deadline),
        Err(WatchEnd::Closed) => final_response(Bytes::new(), start_deadline),
    };
    *response.status_mut() = StatusCode::OK;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    Ok(response)
}

/// Returns the response that streams the events of `watcher` until the watch times out.
fn event_response(
    request: &ResourceRequest<'_>,
    options: &ListOptions,
    watcher: Watcher,
    renderer: Renderer,
    converting: Option<ConvertingWatch>,
) -> Result<Response, ApiError> {
    let transfer = admit_initial_events(request, &watcher)?;
    let end = Instant::now() + watch_timeout(options, request.app.config.min_request_timeout);

    // After the end, a client that is behind still gets the queued events, as long as it keeps reading. The idle
    // timeout is long, because its progress shows only when a part of the socket's buffer has drained.
    let limits = SendLimits {
        abort: watcher.abort(),
        idle_timeout: request.app.config.request_timeout / 2,
        ..SendLimits::until(end + GRACE_AFTER_TIMEOUT)
    };

    let is_streamed_list = options.allow_watch_bookmarks && options.send_initial_events == Some(true);
    let events = EventStream {
        cache: request.app.cache.clone(),
        watcher,
        transfer,
        converting,
        encoder: EventEncoder::new(renderer),
        metrics: WatchMetrics::new(request, is_streamed_list),
        initial_bookmark: is_streamed_list,
        bookmarks: options
            .allow_watch_bookmarks
            .then(|| BookmarkTimer::new(request.base.connection.address, end)),
        end,
        end_noticed_at: None,
        timeout: Box::pin(sleep_until(end)),
        drain: drained(request),
        ended: false,
    };

    let mut response = gzip::response(request, events);
    response.extensions_mut().insert(limits);
    Ok(response)
}

/// Returns the response of a watch that has ended before its first event.
fn final_response(body: Bytes, deadline: Instant) -> Response {
    let mut response = Response::new(Body::full(body));
    response.extensions_mut().insert(SendLimits::until(deadline));
    response
}

/// Resolves when the drain of the front-end reaches this watch.
fn drained(request: &ResourceRequest<'_>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    match request.base.connection.watches.clone() {
        Some(watches) => Box::pin(watches.ended()),
        None => Box::pin(request.app.drain.clone().cancelled_owned()),
    }
}

/// Subjects the initial events to the same overload control as a list. Returns the seats and the turn that the watch
/// must hold until they are sent.
fn admit_initial_events(request: &ResourceRequest<'_>, watcher: &Watcher) -> Result<Option<Transfer>, ApiError> {
    let Some(objects) = watcher.initial() else { return Ok(None) };
    // Objects that must be read from the store have no known size, so they count as a large response. A watch of one
    // named object does not, because each kubelet has many of those.
    let is_unknown = watcher.reads_initial_from_store() && request.info.name().is_empty();
    let bytes = if is_unknown {
        LARGE_BYTES_MIN
    } else {
        objects.json_bytes(LARGE_BYTES_MIN)
    };

    request.base.admit_response(bytes, Urgency::Normal)?;
    Ok(request.base.transfer.get().cloned())
}

/// Waits until the cache is fresh enough, and returns the starting point of the watch.
async fn starting_point(request: &ResourceRequest<'_>, options: &ListOptions) -> Result<WatchStart, ApiError> {
    match options.resource_version.as_str() {
        "" if request.fenced => {}
        "" => drop(fence(request).await?),
        text => match version::parse(text)? {
            // The client accepts any state of the cache.
            0 => {}
            revision if options.send_initial_events != Some(true) => {
                check_same_history(request, revision).await?;
                return Ok(WatchStart::After(revision));
            }
            // The initial events must be at least as new as the revision.
            revision => wait_for_cache(request, revision).await?,
        },
    }

    if options.send_initial_events == Some(false) {
        return Ok(WatchStart::After(request.app.cache.revision()));
    }
    Ok(WatchStart::State)
}

/// Waits until the cache has reached `revision`.
async fn wait_for_cache(request: &ResourceRequest<'_>, revision: u64) -> Result<(), ApiError> {
    if revision <= request.app.cache.revision() {
        return Ok(());
    }

    // `wait_for_revision` fences too, but reports an unavailable store with an error after which clients list again.
    let current = fence(request).await?;
    if revision <= current {
        return Ok(());
    }
    version::wait_for_revision(request, revision).await
}

/// Waits until the cache has every acknowledged write. An unavailable store gives a 429, after which clients resume.
async fn fence(request: &ResourceRequest<'_>) -> Result<u64, ApiError> {
    request.app.cache.fence(request.deadline).await.map_err(start_error)
}

/// Expires a resourceVersion from a restored history if the store has since been replaced by one with lower revisions.
/// Like upstream, a watch otherwise waits for a future revision, but this one would never come.
async fn check_same_history(request: &ResourceRequest<'_>, revision: u64) -> Result<(), ApiError> {
    // The revision may be from a restore that the cache has not seen yet, so a fence must confirm the result.
    let is_unreachable = |current| is_from_later_history(revision, current);
    if is_unreachable(request.app.cache.revision()) && is_unreachable(fence(request).await?) {
        return Err(ApiError::expired(format!("resource version {revision} belongs to another history of the store")));
    }
    Ok(())
}

/// A restored history begins at the revision that equals the wall clock in microseconds. A revision that looks like
/// such a time, and is far beyond the `current` one, must be from another history. It is not compared with this
/// front-end's clock, because the restore's may have been ahead by any amount.
fn is_from_later_history(revision: u64, current: u64) -> bool {
    const YEAR_2020: u64 = 1_577_836_800_000_000;
    // No store reaches this revision.
    const REVISION_LIMIT: u64 = 1 << 53;
    // A revision that is at most this far ahead may still come in the current history.
    const LEAD_MAX: u64 = 1_000_000;

    let is_timestamp = (YEAR_2020..REVISION_LIMIT).contains(&revision);
    is_timestamp && revision.saturating_sub(current) > LEAD_MAX
}

/// Returns `timeoutSeconds`, or a random duration between one and two times `--min-request-timeout`, which spreads
/// reconnects.
fn watch_timeout(options: &ListOptions, min_seconds: u64) -> Duration {
    if let Some(seconds) = options.timeout_seconds
        && seconds != 0
    {
        // A negative timeout ends the watch at once.
        return Duration::from_secs(seconds.try_into().unwrap_or_default()).min(DURATION_MAX);
    }
    if min_seconds == 0 {
        return DURATION_MAX;
    }

    let seconds = min_seconds as f64 * rand::rng().random_range(1.0..2.0);
    Duration::try_from_secs_f64(seconds).map_or(DURATION_MAX, |duration| duration.min(DURATION_MAX))
}

/// The encoded event stream of one watch.
struct EventStream {
    cache: Cache,
    watcher: Watcher,
    /// The seats and the turn that the watch holds until its initial events are sent.
    transfer: Option<Transfer>,
    converting: Option<ConvertingWatch>,
    encoder: EventEncoder,
    metrics: WatchMetrics,
    /// Whether the bookmark that ends the initial events is still to be sent.
    initial_bookmark: bool,
    /// `None` unless the client allows bookmarks.
    bookmarks: Option<BookmarkTimer>,
    /// When the watch times out.
    end: Instant,
    /// When a poll first noticed that `end` had passed.
    end_noticed_at: Option<Instant>,
    /// Wakes an idle watch at `end`.
    timeout: Pin<Box<Sleep>>,
    drain: Pin<Box<dyn Future<Output = ()> + Send>>,
    ended: bool,
}

impl Stream for EventStream {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let this = &mut *self;
        if this.ended || this.is_overdue() {
            return Poll::Ready(None);
        }

        loop {
            let format = this.encoder.format();
            let limits = this.encoder.limits();
            let next = match &mut this.converting {
                Some(converting) => converting.poll_chunk(cx, &mut this.watcher, format, limits),
                None => this.watcher.poll_chunk(cx, format, limits).map_err(WatchEnd::from),
            };

            match next {
                Poll::Ready(Ok(chunk)) => {
                    if chunk.initial_end.is_some()
                        && let Some(transfer) = this.transfer.take()
                    {
                        transfer.release();
                    }

                    if let Some(bytes) = this.with_bookmark(chunk) {
                        return Poll::Ready(Some(bytes));
                    }
                    // The selectors have rejected the whole chunk. Many such chunks must not block the worker.
                    if cpu_isolation::should_yield() {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    continue;
                }
                Poll::Ready(Err(WatchEnd::Failed(error))) => {
                    this.ended = true;
                    let event = this.encoder.error(&error);
                    this.metrics.record_event(&event);
                    return Poll::Ready(Some(event));
                }
                Poll::Ready(Err(WatchEnd::Closed)) => {
                    this.ended = true;
                    return Poll::Ready(None);
                }
                Poll::Pending => {}
            }

            // The reasons to end the watch are checked only now, so that the pending events are sent first.
            if this.drain.as_mut().poll(cx).is_ready() {
                this.ended = true;
                // With a last bookmark, the next front-end need not read up to a minute of past events for this client.
                return Poll::Ready(this.bookmark());
            }
            if this.timeout.as_mut().poll(cx).is_ready() {
                this.ended = true;
                return Poll::Ready(None);
            }

            let Some(timer) = &mut this.bookmarks else { return Poll::Pending };
            ready!(timer.poll_tick(cx));
            if let Some(bookmark) = this.bookmark() {
                return Poll::Ready(Some(bookmark));
            }
        }
    }
}

impl EventStream {
    /// Returns a bookmark, if the client allows them, no event is pending, and the caches are not stale.
    fn bookmark(&mut self) -> Option<Bytes> {
        let revision = self.watcher.synced_revision()?;
        if self.bookmarks.is_none() || self.cache.is_stale() {
            return None;
        }
        Some(self.encode_bookmark(revision, Bookmark::Progress))
    }

    fn encode_bookmark(&mut self, revision: u64, bookmark: Bookmark) -> Bytes {
        let event = self.encoder.bookmark(revision, bookmark);
        self.metrics.record_event(&event);
        event
    }

    /// Whether the watch must end despite pending events. For a lagging client the stream is never idle, so the timer
    /// is never polled.
    fn is_overdue(&mut self) -> bool {
        let now = Instant::now();
        if now < self.end {
            return false;
        }

        let noticed_at = *self.end_noticed_at.get_or_insert(now);
        noticed_at + GRACE_AFTER_TIMEOUT <= now
    }

    /// Returns the chunk's bytes, plus the bookmark if it ends the initial events. Returns `None` if there is nothing
    /// to send.
    fn with_bookmark(&mut self, chunk: Chunk) -> Option<Bytes> {
        if !chunk.bytes.is_empty() {
            self.encoder.record_event();
            self.metrics.record_chunk(&chunk.sizes);
        }

        if self.initial_bookmark
            && let Some(revision) = chunk.initial_end
        {
            self.initial_bookmark = false;
            let mut bytes = Vec::from(chunk.bytes);
            bytes.extend_from_slice(&self.encode_bookmark(revision, Bookmark::InitialEventsEnd));
            self.metrics.record_end_of_list();
            return Some(Bytes::from(bytes));
        }

        if chunk.bytes.is_empty() { None } else { Some(chunk.bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_of_a_history_that_began_in_the_future_is_unreachable() {
        const YEAR_2100: u64 = 4_102_444_800_000_000;
        assert!(is_from_later_history(YEAR_2100, 1_800_000_000_000_000));
        assert!(!is_from_later_history(YEAR_2100 + 1000, YEAR_2100));
        for never_issued in [999_999_999, u64::MAX] {
            assert!(!is_from_later_history(never_issued, 5));
        }
    }
}
