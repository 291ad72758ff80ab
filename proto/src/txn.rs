//! The parts of a transaction that members check before they propose it.

use prost::bytes::Bytes;

use crate::v1::Txn;
use crate::v1::op::{Op, Put};

impl Txn {
    pub fn puts(&self) -> impl Iterator<Item = &Put> {
        self.ops.iter().filter_map(|op| match &op.op {
            Some(Op::Put(put)) => Some(put),
            _ => None,
        })
    }

    /// Whether it writes a Kubernetes Event, whose key is `<prefix>/core/events/<namespace>/<name>`.
    pub fn puts_event(&self) -> bool {
        self.puts().any(|put| {
            let group_and_resource = put.key.rsplit(|byte| *byte == b'/').skip(2).take(2);
            group_and_resource.eq([b"events".as_slice(), b"core"])
        })
    }

    /// Returns the keys of the puts and deletes. An unknown operation has none, and makes the transaction invalid.
    pub fn written_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.ops.iter().filter_map(|op| op.op.as_ref()).map(|op| match op {
            Op::Put(put) => &put.key,
            Op::Delete(key) => key,
        })
    }

    /// Returns the keys that are compared or written.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.compares.iter().map(|compare| &compare.key).chain(self.written_keys())
    }
}
