//! Recognizes lists that gzip would not shrink, such as Helm's releases. kube-apiserver sends those in stored blocks,
//! whose checksum and copies would add half to what TLS and the kernel take.

use std::sync::Arc;

use kuorum_apiserver_http::response::gzip;
use kuorum_cache::Object;

/// The distance between two samples.
const STRIDE_BYTES: usize = 256 << 10;

/// A response extension that keeps the response from being compressed.
#[derive(Clone, Copy)]
pub struct Dense;

/// Returns whether the objects are large, and gzip would find next to no repetitions in them.
pub(super) fn are_dense(objects: impl Iterator<Item = Arc<Object>>) -> bool {
    let mut untested_bytes = STRIDE_BYTES / 2;
    let (mut bytes, mut small_bytes) = (0, 0);
    for object in objects {
        let len = object.json_len();
        bytes += len;
        small_bytes += if len < gzip::DENSE_TEXT_BYTES_MIN { len } else { 0 };
        untested_bytes += len;
        while untested_bytes >= STRIDE_BYTES {
            untested_bytes -= STRIDE_BYTES;
            if !(object.has_body() && gzip::is_dense_at(&object.shared_json(), len - untested_bytes)) {
                return false;
            }
        }
    }
    bytes >= STRIDE_BYTES && small_bytes < bytes / 16
}
