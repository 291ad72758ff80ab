//! gzip for a watch that begins with a streamed list.
//!
//! The response is one gzip stream, but a watch holds no compressor, only a checksum: each batch of initial events is
//! compressed by itself. Later events are sent in stored blocks, because they go to many watchers, and compressing them
//! for each one would take more time than the rest of the delivery.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::{Compression, Crc};
use futures_util::{Stream, StreamExt};
use http::HeaderValue;
use http::header::{CONTENT_ENCODING, VARY};
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::request::upgrade::is_websocket;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::response::gzip::{GZIP_HEAD, accepts_gzip, deflate_blocks, gzip_tail};
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::features::Gate;

use super::EventStream;

/// Gives about the size of Go's level 1, which kube-apiserver uses. zlib-rs has only fixed Huffman codes at its
/// level 1.
const LEVEL: Compression = Compression::new(2);
/// Smaller batches are not worth setting up a compressor.
const COMPRESS_BYTES_MIN: usize = 4 << 10;

/// Returns the response that sends `events`, compressed if they begin with a list and the client accepts gzip.
pub(super) fn response(request: &ResourceRequest<'_>, events: EventStream) -> Response {
    let compresses = events.initial_bookmark
        && request.app.features().enabled(Gate::WatchListCompression)
        && accepts_gzip(request.headers)
        && !is_websocket(request.headers);
    if !compresses {
        return Response::new(Body::stream(events));
    }

    let mut response = Response::new(Body::stream(GzipStream { events, encoder: Some(Encoder::new()) }));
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
        let is_initial = events.initial_bookmark;
        Poll::Ready(match ready!(events.poll_next_unpin(cx)) {
            Some(batch) => Some(encoder.encode(&batch, is_initial)),
            None => slot.take().map(Encoder::finish),
        })
    }
}

/// Writes a gzip stream in parts, each of which the client can decode without waiting for the next.
struct Encoder {
    /// The header, until it has been written.
    head: &'static [u8],
    crc: Crc,
}

impl Encoder {
    fn new() -> Self {
        Encoder { head: &GZIP_HEAD, crc: Crc::new() }
    }

    fn encode(&mut self, batch: &[u8], compress: bool) -> Bytes {
        self.crc.update(batch);
        let head = std::mem::take(&mut self.head);
        if compress && batch.len() >= COMPRESS_BYTES_MIN {
            return [head, &deflate_blocks(batch, LEVEL)].concat().into();
        }
        let mut out = Vec::with_capacity(batch.len() + 32);
        out.extend_from_slice(head);

        // Go's decoder holds back what it has read until an empty block arrives.
        for block in batch.chunks(usize::from(u16::MAX)).chain([&[][..]]) {
            let length = block.len() as u16;
            out.push(0);
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(&(!length).to_le_bytes());
            out.extend_from_slice(block);
        }
        out.into()
    }

    fn finish(self) -> Bytes {
        [self.head, &gzip_tail(&self.crc)].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::GzDecoder;

    use super::*;

    #[test]
    fn every_part_decodes_at_once_and_ends_with_an_empty_block() {
        let mut encoder = Encoder::new();
        let mut decoder = GzDecoder::new(Vec::new());
        for (bytes, compress, shrinks) in [(200_000, true, true), (100, true, false), (200_000, false, false)] {
            let batch = "0123456789".repeat(bytes / 10).into_bytes();
            let part = encoder.encode(&batch, compress);
            assert_eq!(part.len() < bytes, shrinks);
            assert!(part.ends_with(&[0, 0, 0xff, 0xff]));
            decoder.write_all(&part).and_then(|()| decoder.flush()).unwrap();
            assert!(std::mem::take(decoder.get_mut()) == batch, "{bytes} {compress}");
        }

        decoder.write_all(&encoder.finish()).unwrap();
        assert!(decoder.finish().unwrap().is_empty());
    }
}
