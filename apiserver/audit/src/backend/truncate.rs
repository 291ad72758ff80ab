//! Size limits for audit events and batches.

use bytes::Bytes;

use crate::event::Event;
use crate::policy::Level;

/// Limits on the encoded size, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncateConfig {
    /// A larger event has its request and response objects removed, and is dropped if it is still too large.
    pub event_bytes_max: usize,
    /// A larger batch is split.
    pub batch_bytes_max: usize,
}

/// Encodes an event within the limit. Returns `None` if it is too large even without its objects.
pub fn encode_within_limit(
    config: Option<TruncateConfig>,
    event: &Event,
    encode: impl Fn(&Event) -> Vec<u8>,
) -> Option<Bytes> {
    let encoded = encode(event);
    let Some(TruncateConfig { event_bytes_max, .. }) = config.filter(|config| encoded.len() > config.event_bytes_max)
    else {
        return Some(encoded.into());
    };
    if event.level < Level::Request {
        return None;
    }

    let truncated = encode(&event.truncated());
    (truncated.len() <= event_bytes_max).then(|| truncated.into())
}
