//! The memory of large request bodies, and of lists that are read from the store. A request body is charged in two
//! steps: its size while it arrives, and several times that once it is decoded. A slow upload thus holds little.

use crate::fair_queue::{FairQueue, Limits};

/// Both queues of request bodies have this limit on a large machine.
const BYTES_MAX: usize = 512 << 20;

pub struct BodyMemory {
    /// The bytes of the bodies that are arriving, or wait to be decoded.
    pub uploads: FairQueue,
    /// The [`decoded_bytes`] of those that are being handled.
    pub decoded: FairQueue,
    /// The objects that lists have read from the store, until they are sent.
    pub lists: FairQueue,
}

impl Default for BodyMemory {
    fn default() -> Self {
        BodyMemory {
            uploads: FairQueue::new(limits(BYTES_MAX)),
            decoded: FairQueue::new(limits(BYTES_MAX)),
            lists: FairQueue::new(limits(usize::MAX)),
        }
    }
}

fn limits(total: usize) -> Limits {
    Limits { total, per_owner: total / 4 }
}

impl BodyMemory {
    /// Takes its shares of the pool for requests.
    pub fn set_pool(&self, quarter: usize) {
        self.uploads.set_limits(limits(BYTES_MAX.min(quarter / 2)));
        self.decoded.set_limits(limits(BYTES_MAX.min(quarter)));
        self.lists.set_limits(Limits { total: quarter, per_owner: quarter / 2 });
    }

    /// Returns the bytes that requests have reserved.
    pub fn held(&self) -> usize {
        self.uploads.held() + self.decoded.held() + self.lists.held()
    }

    /// Sets the gauges in the current recorder.
    pub fn record_metrics(&self) {
        for (state, queue) in [("uploading", &self.uploads), ("decoded", &self.decoded)] {
            metrics::gauge!("kuorum_request_body_bytes", "state" => state).set(queue.held() as f64);
        }
        metrics::gauge!("kuorum_list_bytes").set(self.lists.held() as f64);
    }
}

/// Estimates the memory that a request takes: some copies of its body, and a node for each item. An item ends with a
/// comma or a newline in text, and begins with a small length in protobuf, or is an empty map in CBOR.
pub fn decoded_bytes(body: &[u8]) -> usize {
    // Sums of bytes without branches become vector instructions.
    let is_item = |byte: &u8| u8::from((*byte == b',') | (*byte < 0x20) | (*byte == 0xa0));
    let items: usize = body
        .chunks(128)
        .map(|chunk| usize::from(chunk.iter().map(is_item).sum::<u8>()))
        .sum();
    8 * body.len() + 256 * items
}
