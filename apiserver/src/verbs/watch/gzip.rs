//! gzip for a watch that begins with a streamed list.
//!
//! The response is one gzip stream, but a watch holds no compressor, only a checksum: each part of the initial events is
//! compressed by itself. Later events are sent in stored blocks, because they go to many watchers, and compressing them
//! for each one would take more time than the rest of the delivery.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::HeaderValue;
use http::header::{CONTENT_ENCODING, VARY};
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::request::upgrade::is_websocket;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::response::gzip::{Encoder, PART_BYTES, accepts_gzip};
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::features::Gate;

use super::EventStream;
use crate::verbs::density::are_dense;

/// A smaller list is not worth setting up a compressor.
const COMPRESS_BYTES_MIN: usize = 4 << 10;

/// Returns the response that sends `events`, compressed if they begin with a list and the client accepts gzip.
pub(super) fn response(request: &ResourceRequest<'_>, events: EventStream) -> Response {
    let compresses = events.initial_bookmark
        && request.app.features().enabled(Gate::WatchListCompression)
        && accepts_gzip(request.headers)
        && !is_websocket(request.headers)
        && !(events.encoder.sends_whole_objects() && are_dense(events.watcher.unfiltered_initial()));
    if !compresses {
        return Response::new(Body::stream(events));
    }

    let mut response = Response::new(Body::stream(GzipStream { events, encoder: Some(Encoder::default()) }));
    response
        .headers_mut()
        .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

struct GzipStream {
    events: EventStream,
    /// `None` after the end.
    encoder: Option<Encoder>,
}

impl Stream for GzipStream {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let GzipStream { events, encoder: slot } = &mut *self;
        let Some(encoder) = slot else { return Poll::Ready(None) };

        let mut input_bytes = 0;
        loop {
            let is_initial = events.initial_bookmark;
            let batch = match events.poll_next_unpin(cx) {
                Poll::Ready(Some(batch)) => batch,
                Poll::Ready(None) => return Poll::Ready(slot.take().map(|encoder| encoder.finish().into())),
                Poll::Pending if input_bytes == 0 => return Poll::Pending,
                Poll::Pending => break,
            };

            input_bytes += batch.len();
            if is_initial && input_bytes >= COMPRESS_BYTES_MIN {
                encoder.write(&batch);
            } else {
                encoder.store(&batch);
            }
            if !events.initial_bookmark || encoder.output.len() >= PART_BYTES || cpu_isolation::should_yield() {
                break;
            }
        }
        Poll::Ready(Some(encoder.flush().into()))
    }
}
