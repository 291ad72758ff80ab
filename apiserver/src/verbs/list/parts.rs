//! Streams a long list in parts.

use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::part::BodyPart;

/// Size of one body frame of a long list; large enough to make framing cheap.
pub const CHUNK_BYTES: usize = 128 << 10;

/// Returns a body that calls `next` for each part. Parts that are not `shared` with the cache are single buffers, and
/// producing them is charged to the user's CPU time.
pub fn into_body(next: impl FnMut() -> Option<BodyPart> + Send + 'static, shared: bool) -> Body {
    let parts = std::iter::from_fn(next);
    if shared {
        Body::parts(parts)
    } else {
        Body::pull(parts.map(BodyPart::into_bytes))
    }
}
