//! The traffic between this member and another, under etcd's names.

use metrics::Counter;

use crate::ports::NodeId;

/// A stream keeps these handles, so that a message costs one atomic addition.
pub(crate) struct ByteCounters {
    sent: Counter,
    received: Counter,
}

impl ByteCounters {
    pub(crate) fn new(peer: NodeId) -> Self {
        Self {
            sent: metrics::counter!("etcd_network_peer_sent_bytes_total", "To" => format!("{peer:x}")),
            received: metrics::counter!("etcd_network_peer_received_bytes_total", "From" => format!("{peer:x}")),
        }
    }

    pub(crate) fn record_sent(&self, bytes: usize) {
        self.sent.increment(bytes as u64);
    }

    pub(crate) fn record_received(&self, bytes: usize) {
        self.received.increment(bytes as u64);
    }
}
