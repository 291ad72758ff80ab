//! The memory of writes, and of lists that are read from the store. A large request body is charged in two steps: its
//! size while it arrives, and several times that once it is decoded. A slow upload thus holds little.

use kuorum_cache::Object;

use crate::cpu_isolation::LARGE_INPUT_BYTES;
use crate::fair_queue::{FairQueue, Limits};

/// A write of less reserves nothing. All seats together then take a few megabytes.
const UNRESERVED_BYTES_MAX: usize = 4 << 10;
/// A write keeps about this many copies of its object, with the reviews for webhooks and the response.
const COPIES: usize = 8;
/// Small writes have this much however full the heap is, because they include what kubelets report.
const SMALL_BYTES_MIN: usize = 2 << 20;
/// Each queue of writes has this limit on a large machine.
const BYTES_MAX: usize = 512 << 20;

pub struct BodyMemory {
    /// The bytes of the bodies that are arriving, or wait to be decoded.
    pub uploads: FairQueue,
    /// The writes of large objects.
    decoded: FairQueue,
    /// The writes of smaller objects, which must not wait for a large one's slow webhook.
    small: FairQueue,
    /// The objects that lists have read from the store, until they are sent.
    pub lists: FairQueue,
}

impl Default for BodyMemory {
    fn default() -> Self {
        BodyMemory {
            uploads: FairQueue::new(limits(BYTES_MAX)),
            decoded: FairQueue::new(limits(BYTES_MAX)),
            small: FairQueue::new(limits(BYTES_MAX)),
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
        self.small.set_limits(limits((quarter / 2).clamp(SMALL_BYTES_MIN, BYTES_MAX)));
        self.lists.set_limits(Limits { total: quarter, per_owner: quarter / 2 });
    }

    pub fn queue_for(&self, demand: Demand) -> &FairQueue {
        if demand.is_large { &self.decoded } else { &self.small }
    }

    /// Returns the bytes that requests have reserved.
    pub fn held(&self) -> usize {
        self.uploads.held() + self.decoded.held() + self.small.held() + self.lists.held()
    }

    /// Sets the gauges in the current recorder.
    pub fn record_metrics(&self) {
        let decoded = self.decoded.held() + self.small.held();
        for (state, bytes) in [("uploading", self.uploads.held()), ("decoded", decoded)] {
            metrics::gauge!("kuorum_request_body_bytes", "state" => state).set(bytes as f64);
        }
        metrics::gauge!("kuorum_list_bytes").set(self.lists.held() as f64);
    }
}

/// The memory that a write needs for its body, or for the object that it changes.
#[derive(Clone, Copy)]
pub struct Demand {
    pub bytes: usize,
    pub is_large: bool,
}

impl Demand {
    pub fn of_body(body: &[u8]) -> Option<Self> {
        Self::of(body.len(), || decoded_bytes(body))
    }

    pub fn of_stored(object: &Object) -> Option<Self> {
        // The items of an evicted object are unknown, so it counts as if it had one in every 32 bytes.
        let evicted = 2 * COPIES * object.json_len();
        Self::of(object.json_len(), || {
            if object.has_body() {
                decoded_bytes(&object.shared_json())
            } else {
                evicted
            }
        })
    }

    fn of(len: usize, if_large: impl FnOnce() -> usize) -> Option<Self> {
        let is_large = len > LARGE_INPUT_BYTES;
        (len > UNRESERVED_BYTES_MAX).then(|| Demand {
            bytes: if is_large { if_large() } else { COPIES * len },
            is_large,
        })
    }
}

/// Estimates the memory that a request takes: some copies of its body, and a node for each item. An item ends with a
/// comma or a newline in text, and begins with a small length in protobuf, or is an empty map in CBOR. An object counts
/// twice, for its defaults and errors.
fn decoded_bytes(body: &[u8]) -> usize {
    // Sums of bytes without branches become vector instructions.
    let is_item = |byte: &u8| u8::from((*byte == b',') | (*byte == b'{') | (*byte < 0x20) | (*byte == 0xa0));
    let items: usize = body
        .chunks(128)
        .map(|chunk| usize::from(chunk.iter().map(is_item).sum::<u8>()))
        .sum();
    COPIES * body.len() + 256 * items
}
