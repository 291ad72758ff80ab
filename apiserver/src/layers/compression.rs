//! Compression stage: gzip for large responses, as in kube-apiserver: above 128 KiB, if the client accepts it.
//!
//! A lazily generated body is compressed lazily, so a slow client holds only one chunk.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, VARY};
use http::{HeaderMap, HeaderValue};
use kuorum_apiserver_http::body::delivery::SendLimits;
use kuorum_apiserver_http::body::part::BodyPart;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::response::gzip::{Encoder, PART_BYTES, accepts_gzip};
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_schema::features::Gate;

use super::Stage;
use crate::verbs::density::Dense;

/// Smaller bodies are not worth the CPU.
const COMPRESS_BYTES_MIN: u64 = 128 * 1024;
/// Size of the input chunks.
const CHUNK_BYTES: usize = 64 * 1024;
/// Approximate memory use of an encoder.
const ENCODER_BYTES: usize = 512 << 10;

pub struct Compression<N>(pub N);

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for Compression<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let mut response = self.0.run(request, payload).await;
        if request.app.features().enabled(Gate::APIResponseCompression) {
            compress(&request.parts().headers, &mut response);
        }
        response
    }
}

/// Compresses the response if it is large enough and the client accepts gzip. A watch compresses its own events.
fn compress(request_headers: &HeaderMap, response: &mut Response) {
    let headers = response.headers();
    let body = response.body();
    let small = http_body::Body::size_hint(body)
        .upper()
        .is_some_and(|n| n <= COMPRESS_BYTES_MIN);
    let is_useless = small || response.extensions().get::<Dense>().is_some();
    if is_useless || body.is_open_ended() || headers.contains_key(CONTENT_ENCODING) || !accepts_gzip(request_headers) {
        return;
    }

    let mut body = std::mem::replace(response.body_mut(), Body::empty());
    // The length of a lazy body is unknown, so it is read up to the threshold first.
    let mut head = Vec::new();
    let mut size = 0u64;
    while size <= COMPRESS_BYTES_MIN {
        let Some(part) = body.next_ready() else { break };
        size += part.len() as u64;
        head.push(part);
    }

    if size <= COMPRESS_BYTES_MIN {
        *response.body_mut() = Body::chunks(head);
        return;
    }

    if let Some(limits) = response.extensions_mut().get_mut::<SendLimits>() {
        // For a fully buffered body, `head` is the entire body.
        limits.held_bytes += size as usize + ENCODER_BYTES;
    }

    *response.body_mut() = Body::pull(Gzip {
        current: Bytes::new().into(),
        input: head.into_iter(),
        rest: body,
        encoder: Some(Encoder::default()),
    });

    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Compresses a body lazily. Yields an empty part if the time slice ends before there is any output.
struct Gzip {
    /// The remainder of the input part that is being compressed.
    current: BodyPart,
    input: std::vec::IntoIter<Bytes>,
    rest: Body,
    encoder: Option<Encoder>,
}

impl Iterator for Gzip {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            if !self.current.has_remaining() {
                match self.input.next().map(BodyPart::from).or_else(|| self.rest.next_ready_part()) {
                    Some(part) => self.current = part,
                    None => return Some(self.encoder.take()?.finish().into()),
                }
            }

            let encoder = self.encoder.as_mut()?;
            let mut bytes = 0;
            while bytes < CHUNK_BYTES && self.current.has_remaining() {
                let len = self.current.chunk().len().min(CHUNK_BYTES);
                encoder.write(&self.current.chunk()[..len]);
                self.current.advance(len);
                bytes += len;
            }
            if encoder.output.len() >= PART_BYTES {
                let next = Vec::with_capacity(PART_BYTES + CHUNK_BYTES);
                return Some(std::mem::replace(&mut encoder.output, next).into());
            }
            if cpu_isolation::should_yield() {
                return Some(Bytes::new());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::header::ACCEPT_ENCODING;
    use std::io::Read;

    fn accept_encoding(encoding: &'static str) -> HeaderMap {
        let mut h = HeaderMap::new();
        h.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
        h
    }

    #[test]
    fn compresses_only_large_bodies_when_gzip_is_accepted() {
        let text = "0123456789".repeat(20_000);
        for (encoding, size, want) in [
            ("gzip", text.len(), true),
            ("gzip", 1000, false),
            ("br", text.len(), false),
            ("gzip;q=0", text.len(), false),
        ] {
            let body = Bytes::copy_from_slice(&text.as_bytes()[..size]);
            let mut response = http::Response::new(Body::pull(std::iter::once(body)));
            response.extensions_mut().insert(SendLimits::default());
            compress(&accept_encoding(encoding), &mut response);
            assert_eq!(response.extensions().get::<SendLimits>().unwrap().held_bytes > size, want);
            assert_eq!(response.headers().contains_key(CONTENT_ENCODING), want, "{encoding} {size}");

            let mut sent = Vec::new();
            while let Some(part) = response.body_mut().next_ready() {
                sent.extend_from_slice(&part);
            }

            let mut plain = Vec::new();
            if want {
                flate2::read::GzDecoder::new(&sent[..]).read_to_end(&mut plain).unwrap();
            } else {
                plain = sent;
            }
            assert_eq!(plain, &text.as_bytes()[..size]);
        }
    }
}
