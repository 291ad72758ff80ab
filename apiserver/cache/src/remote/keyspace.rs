//! Maps between the keys of a front-end, which start with `/registry/`, and those in the store, which start with
//! `--etcd-prefix`. With the default prefix, nothing is copied.

use bytes::Bytes;
use kuorum_proto::Prefix;
use kuorum_proto::prefix::{INCOMPLETE_KEY, REGISTRY, RESTORED_KEY};
use kuorum_proto::v1;

use crate::key::prefix_end;
use crate::txn::Txn;

pub(crate) struct Keyspace {
    pub prefix: Prefix,
    /// The store's key that exists while the cluster is being restored or dropped.
    pub incomplete_key: Bytes,
    /// The store's key that the cluster's last restore wrote.
    pub restored_key: Bytes,
}

impl Keyspace {
    pub fn new(prefix: Prefix) -> Self {
        Self {
            incomplete_key: prefix.key(INCOMPLETE_KEY),
            restored_key: prefix.key(RESTORED_KEY),
            prefix,
        }
    }

    /// Returns the store's form of a key or key prefix.
    pub fn stored(&self, key: &[u8]) -> Bytes {
        key.strip_prefix(REGISTRY.as_bytes())
            .map_or_else(|| Bytes::copy_from_slice(key), |rest| self.prefix.key(rest))
    }

    /// Returns a request for the keys that a front-end knows under `prefix`.
    pub fn range(&self, prefix: &str) -> v1::RangeRequest {
        let start = self.stored(prefix.as_bytes());
        v1::RangeRequest {
            end: prefix_end(&start),
            start,
            ..v1::RangeRequest::default()
        }
    }

    pub fn map_to_store(&self, txn: &mut Txn) {
        if self.prefix.is_default() {
            return;
        }

        let written = txn.ops.iter_mut().filter_map(|op| op.op.as_mut()).map(|op| match op {
            v1::op::Op::Put(put) => &mut put.key,
            v1::op::Op::Delete(key) => key,
        });
        for key in txn.compares.iter_mut().map(|compare| &mut compare.key).chain(written) {
            *key = self.stored(key);
        }
    }

    pub fn map_kvs(&self, kvs: &mut [v1::KeyValue]) {
        self.map_from_store(kvs.iter_mut().map(|kv| &mut kv.key));
    }

    pub fn map_events(&self, events: &mut [v1::Event]) {
        self.map_from_store(events.iter_mut().map(|event| &mut event.key));
    }

    fn map_from_store<'a>(&self, keys: impl Iterator<Item = &'a mut Bytes>) {
        if self.prefix.is_default() {
            return;
        }

        for key in keys {
            if let Some(rest) = key.strip_prefix(self.prefix.as_bytes()) {
                *key = [REGISTRY.as_bytes(), rest].concat().into();
            }
        }
    }
}
