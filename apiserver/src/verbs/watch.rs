//! The watch verb: a stream of events and bookmarks.

mod bookmarks;
mod converting;
mod error;
mod gzip;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use kuorum_apiserver_core::body::Body;
use kuorum_apiserver_core::body::delivery::SendLimits;
use kuorum_apiserver_core::context::{ResourceRequest, Response};
use kuorum_apiserver_core::objects::version;
use kuorum_apiserver_core::overload::cpu_isolation;
use kuorum_apiserver_core::overload::fair_queue::Urgency;
use kuorum_apiserver_core::overload::transfer::{LARGE_BYTES_MIN, Transfer};
use kuorum_apiserver_core::request::negotiate;
use kuorum_apiserver_core::request::options::ListOptions;
use kuorum_apiserver_core::response::protobuf;
use kuorum_apiserver_core::response::render::{Columns, Renderer};
use kuorum_apiserver_core::status::ApiError;
use kuorum_apiserver_core::{clock, custom};
use kuorum_cache::watch::{Chunk, ChunkLimits, EventType, Format, JsonLines, WatchError, WatchStart, Watcher};
use kuorum_cache::{Object, Store};
use kuorum_kinds::kind::Kind;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::cbor;
use kuorum_schema::{json, object};
use rand::RngExt;
use tokio::time::{Instant, Sleep, sleep_until};

use super::selection::Selection;
use bookmarks::BookmarkTimer;
use converting::ConvertingWatch;
use error::{final_error, stale_error, start_error};

/// Upper bound for `timeoutSeconds`.
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long after its timeout a watch still delivers pending events.
const GRACE_AFTER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long starting a watch may wait for its resource to be loaded.
const START_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn watch(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let options = ListOptions::parse_watch(request.query, request.app.features())?;
    let resource = request.app.resource(request.kind)?;
    let selection = Selection::parse(request, &resource, &options)?;
    if request.app.store.is_stale() {
        return Err(stale_error());
    }

    let start = match starting_point(request, &options).await {
        Err(error) if ![StatusCode::GATEWAY_TIMEOUT, StatusCode::GONE].contains(&error.code()) => return Err(error),
        start => start,
    };

    let renderer = Renderer::for_request(request)?;
    let format = renderer.format();
    let content_type = request.accept.stream(request.offer)?;
    let deadline = Instant::now() + START_TIMEOUT;
    let initial_bookmark = options.allow_watch_bookmarks && options.send_initial_events == Some(true);
    let converting = selection
        .webhook_use(request)
        .map(|webhook_use| ConvertingWatch::new(request, webhook_use));
    let Selection { scope, filter, .. } = selection;
    let started = match start {
        Ok(start) => match resource.watch(start, scope, filter, deadline).await {
            Ok(watcher) => Ok(watcher),
            Err(WatchError::Store(error)) => return Err(start_error(error)),
            Err(error) => Err(final_error(error)),
        },
        Err(error) => Err(Some(error)),
    };

    let mut limits = SendLimits::until(deadline);
    let mut response = match started {
        Ok(watcher) => {
            let transfer = admit_initial_events(request, &watcher)?;
            let encoder = EventEncoder::new(renderer);
            let end = Instant::now() + watch_timeout(&options, request.app.config.min_request_timeout);

            // A client that is behind gets the events that are already queued. Its progress shows only when a part of
            // the socket's buffer has drained, which can take many seconds.
            let idle_timeout = request.app.config.request_timeout / 2;
            limits = SendLimits {
                eviction: watcher.eviction(),
                idle_timeout,
                ..SendLimits::until(end + GRACE_AFTER_TIMEOUT)
            };

            let events = EventStream {
                store: request.app.store.clone(),
                watcher,
                transfer,
                converting,
                encoder,
                initial_bookmark,
                bookmarks: options
                    .allow_watch_bookmarks
                    .then(|| BookmarkTimer::new(request.base.connection.address, end)),
                deadline: end,
                timed_out_at: None,
                timeout: Box::pin(sleep_until(end)),
                drain: drained(request),
                schema: Box::pin(custom::schema_changed(request.app.clone(), request.kind.clone())),
                ended: false,
            };
            gzip::response(request, events)
        }
        // An expired or unreachable `resourceVersion` is reported as an ERROR event, where clients expect it.
        Err(error) => Response::new(Body::full(error.map(|error| error_event(&error, format)).unwrap_or_default())),
    };

    response.extensions_mut().insert(limits);
    *response.status_mut() = StatusCode::OK;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    Ok(response)
}

/// Resolves when the drain of the front-end reaches this watch.
fn drained(request: &ResourceRequest<'_>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    match request.base.connection.watches.clone() {
        Some(watches) => Box::pin(watches.ended()),
        None => Box::pin(request.app.drain.clone().cancelled_owned()),
    }
}

fn admit_initial_events(request: &ResourceRequest<'_>, watcher: &Watcher) -> Result<Option<Transfer>, ApiError> {
    let Some(objects) = watcher.initial() else { return Ok(None) };
    // The size of what is in the store is unknown. A kubelet watches single objects, each of which has a name.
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
            0 => {}
            revision if options.send_initial_events != Some(true) => {
                check_same_history(request, revision).await?;
                return Ok(WatchStart::After(revision));
            }
            revision if revision <= request.app.store.revision() || revision <= fence(request).await? => {}
            revision => version::wait_for_revision(request, revision).await?,
        },
    }

    if options.send_initial_events == Some(false) {
        return Ok(WatchStart::After(request.app.store.revision()));
    }
    Ok(WatchStart::State)
}

async fn fence(request: &ResourceRequest<'_>) -> Result<u64, ApiError> {
    request.app.store.fence(request.deadline).await.map_err(start_error)
}

/// Expires a resourceVersion from a restored history if the store has since been replaced by one with lower revisions.
/// Like upstream, a watch otherwise waits for a future revision, but this one would never come.
async fn check_same_history(request: &ResourceRequest<'_>, revision: u64) -> Result<(), ApiError> {
    let is_unreachable = |current| is_from_later_history(revision, current);
    if is_unreachable(request.app.store.revision()) && is_unreachable(fence(request).await?) {
        return Err(ApiError::expired(format!("resource version {revision} belongs to another history of the store")));
    }
    Ok(())
}

/// A restored history begins at the wall clock in microseconds; see `docs/decisions/histories.md`. That clock may have
/// been ahead of this one by any amount.
fn is_from_later_history(revision: u64, current: u64) -> bool {
    const YEAR_2020: u64 = 1_577_836_800_000_000;
    const REVISION_LIMIT: u64 = 1 << 53;
    const LEAD_MAX: u64 = 1_000_000;
    (YEAR_2020..REVISION_LIMIT).contains(&revision) && revision.saturating_sub(current) > LEAD_MAX
}

/// Returns `timeoutSeconds`, or a random duration between one and two times `--min-request-timeout`, which spreads
/// reconnects.
fn watch_timeout(options: &ListOptions, min_seconds: u64) -> Duration {
    let seconds = match options.timeout_seconds {
        Some(seconds) if seconds != 0 => {
            return Duration::from_secs(seconds.try_into().unwrap_or_default()).min(DURATION_MAX);
        }
        _ if min_seconds == 0 => return DURATION_MAX,
        _ => min_seconds as f64 * rand::rng().random_range(1.0..2.0),
    };
    Duration::try_from_secs_f64(seconds).map_or(DURATION_MAX, |duration| duration.min(DURATION_MAX))
}

/// The encoded event stream of one watch.
struct EventStream {
    store: Store,
    watcher: Watcher,
    /// What the watch holds until its initial events are sent.
    transfer: Option<Transfer>,
    converting: Option<ConvertingWatch>,
    encoder: EventEncoder,
    /// Whether the bookmark that ends the initial events is still to be sent.
    initial_bookmark: bool,
    /// `None` unless the client allows bookmarks.
    bookmarks: Option<BookmarkTimer>,
    deadline: Instant,
    /// When a poll first noticed that the timeout had passed.
    timed_out_at: Option<Instant>,
    timeout: Pin<Box<Sleep>>,
    drain: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Resolves when the CRD's schema has changed. The watch then ends, and the client reconnects.
    schema: Pin<Box<dyn Future<Output = ()> + Send>>,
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
                None => this.watcher.poll_chunk(cx, format, limits).map_err(final_error),
            };

            match next {
                Poll::Ready(Ok(chunk)) => {
                    if let Some(transfer) = this.transfer.take_if(|_| chunk.initial_end.is_some()) {
                        transfer.release();
                    }

                    if let Some(bytes) = this.with_bookmark(chunk) {
                        return Poll::Ready(Some(bytes));
                    }
                    if cpu_isolation::should_yield() {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    continue;
                }
                Poll::Ready(Err(error)) => {
                    this.ended = true;
                    let format = this.encoder.first_format.renderer.format();
                    return Poll::Ready(error.map(|error| error_event(&error, format)));
                }
                Poll::Pending => {}
            }

            if this.drain.as_mut().poll(cx).is_ready() {
                this.ended = true;
                // With a last bookmark, the next front-end need not read up to a minute of past events for this client.
                return Poll::Ready(this.bookmark());
            }
            if this.timeout.as_mut().poll(cx).is_ready() || this.schema.as_mut().poll(cx).is_ready() {
                this.ended = true;
                return Poll::Ready(None);
            }

            ready!(this.bookmarks.as_mut().map_or(Poll::Pending, |timer| timer.poll_tick(cx)));
            if let Some(bookmark) = this.bookmark() {
                return Poll::Ready(Some(bookmark));
            }
        }
    }
}

impl EventStream {
    /// Returns a bookmark, if the client allows them, no event is pending, and the caches are not stale.
    fn bookmark(&mut self) -> Option<Bytes> {
        let revision = self
            .watcher
            .synced_revision()
            .filter(|_| self.bookmarks.is_some() && !self.store.is_stale())?;
        Some(self.encoder.bookmark(revision, Bookmark::Progress))
    }

    /// Whether the watch must end despite pending events. For a lagging client the stream is never idle, so the timer
    /// is never polled.
    fn is_overdue(&mut self) -> bool {
        let now = Instant::now();
        self.deadline <= now && *self.timed_out_at.get_or_insert(now) + GRACE_AFTER_TIMEOUT <= now
    }

    /// Returns the chunk's bytes, plus the bookmark if it ends the initial events. Returns `None` if there is nothing
    /// to send.
    fn with_bookmark(&mut self, chunk: Chunk) -> Option<Bytes> {
        self.encoder.first &= chunk.bytes.is_empty();
        let Some(revision) = chunk.initial_end.filter(|_| self.initial_bookmark) else {
            return Some(chunk.bytes).filter(|bytes| !bytes.is_empty());
        };

        self.initial_bookmark = false;
        let mut bytes = Vec::from(chunk.bytes);
        bytes.extend_from_slice(&self.encoder.bookmark(revision, Bookmark::InitialEventsEnd));
        Some(Bytes::from(bytes))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bookmark {
    /// Tells the client where it can resume.
    Progress,
    /// Also tells it that it has all objects of a streamed list.
    InitialEventsEnd,
}

/// Encodes events for one client.
struct EventEncoder {
    first_format: RenderedFormat,
    later_format: RenderedFormat,
    /// Whether the events carry the stored JSON, and need neither of those formats.
    verbatim: bool,
    /// Nothing has been written yet.
    first: bool,
}

impl EventEncoder {
    fn new(renderer: Renderer) -> Self {
        let renderer = Arc::new(renderer);
        let format = |columns| RenderedFormat { renderer: renderer.clone(), columns };
        let verbatim = renderer.is_verbatim() && renderer.format() != negotiate::Format::Cbor;
        EventEncoder {
            verbatim,
            first_format: format(Columns::Included),
            later_format: format(Columns::Omitted),
            first: true,
        }
    }

    fn format(&self) -> &dyn Format {
        if self.verbatim { &JsonLines } else { self.rendered_format() }
    }

    fn rendered_format(&self) -> &RenderedFormat {
        if self.first { &self.first_format } else { &self.later_format }
    }

    /// A chunk has one format, so a rendered first event gets a chunk of its own.
    fn limits(&self) -> ChunkLimits {
        match !self.verbatim && self.first {
            true => ChunkLimits { events: 1, ..ChunkLimits::default() },
            false => ChunkLimits::default(),
        }
    }

    /// Encodes a BOOKMARK event, whose object only has a `resourceVersion`.
    fn bookmark(&mut self, revision: u64, bookmark: Bookmark) -> Bytes {
        let renderer = &*self.first_format.renderer;
        // In a Table, the annotation that ends the initial events is in the row's object.
        let renderer = if bookmark == Bookmark::InitialEventsEnd {
            &renderer.with_row_metadata()
        } else {
            renderer
        };
        let object = bookmark_object(renderer.kind(), revision, bookmark);
        let mut out = Vec::with_capacity(object.len() + 64);
        write_event("BOOKMARK", renderer.format(), &mut out, |out| {
            renderer.write_single_json(&object, self.rendered_format().columns, clock::unix_now(), out);
        });
        self.first = false;
        Bytes::from(out)
    }
}

fn bookmark_object(kind: &Kind, revision: u64, bookmark: Bookmark) -> Vec<u8> {
    let mut metadata = object!(ObjectMeta { RESOURCE_VERSION: revision.to_string() });
    if bookmark == Bookmark::InitialEventsEnd {
        metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
    }
    kind.encode_blank(metadata)
}

/// An event format that differs from the stored JSON.
struct RenderedFormat {
    renderer: Arc<Renderer>,
    columns: Columns,
}

impl Format for RenderedFormat {
    fn id(&self) -> u64 {
        self.renderer.id().rotate_left(1) ^ u64::from(self.columns == Columns::Included) | 2
    }

    fn line(&self, kind: EventType, object: &Object, out: &mut Vec<u8>) {
        write_event(kind.as_str(), self.renderer.format(), out, |out| {
            self.renderer.write_single(object, self.columns, clock::unix_now(), out);
        });
    }
}

/// Appends one event around the object that `write` appends, as a JSON line, a protobuf frame or a CBOR item.
fn write_event(kind: &str, format: negotiate::Format, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    match format {
        negotiate::Format::Json | negotiate::Format::Yaml => {}
        negotiate::Format::Protobuf => return protobuf::encode_frame(kind, out, write),
        negotiate::Format::Cbor => {
            let mut json = Vec::new();
            write_event(kind, negotiate::Format::Json, &mut json, write);
            return cbor::encode(&kuorum_schema::codec::parse(&json).or_report_bug(), out);
        }
    }

    for part in ["{\"type\":\"", kind, "\",\"object\":"] {
        out.extend_from_slice(part.as_bytes());
    }
    write(out);
    out.extend_from_slice(b"}\n");
}

fn error_event(error: &ApiError, format: negotiate::Format) -> Bytes {
    let mut out = Vec::new();
    let status = error.status().to_json();
    write_event("ERROR", format, &mut out, |out| match format {
        negotiate::Format::Protobuf => drop(protobuf::encode_body(&status, out)),
        _ => out.extend_from_slice(&status),
    });
    Bytes::from(out)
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
