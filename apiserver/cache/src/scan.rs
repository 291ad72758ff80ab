//! Reads the values of all resources as the store has them, whether or not a resource is registered.

use bytes::Bytes;
use kuorum_proto::prefix::REGISTRY;
use tokio::time::Instant;

use crate::cache::Cache;
use crate::error::StoreError;
use crate::key::{prefix_end, resource_prefix};
use crate::read_through::transient;

const BATCH_VALUES_MAX: usize = 1000;

/// A value that has not been decrypted. The key material for that has been fetched.
pub struct StoredValue {
    /// The prefix of its resource.
    pub prefix: String,
    pub key: Bytes,
    pub value: Bytes,
}

/// The next values of a scan, in key order.
pub struct ScanBatch {
    pub values: Vec<StoredValue>,
    /// Where the scan continues, unless it is complete.
    pub next: Option<Bytes>,
}

impl Cache {
    /// Reads a batch of current values, from the key `from` on, of the resources whose prefix `is_wanted`. The rest of
    /// any other resource is skipped without being read.
    ///
    /// # Errors
    /// A transient error if the store does not respond.
    pub async fn scan(
        &self,
        from: &[u8],
        is_wanted: impl Fn(&str) -> bool,
        deadline: Instant,
    ) -> Result<ScanBatch, StoreError> {
        // Keys are text, so none has this byte. The end needs the prefix too, which a backend replaces with its own.
        let end = Bytes::from([REGISTRY.as_bytes(), &[u8::MAX]].concat());
        let start = Bytes::copy_from_slice(from.max(REGISTRY.as_bytes()));
        if start >= end {
            return Ok(ScanBatch { values: Vec::new(), next: None });
        }

        let context = &self.inner.context;
        let _turn = context.reads.for_lists.acquire().await;
        let revision = self.fence(deadline).await?;
        let read = context.range_at(start..end, revision, BATCH_VALUES_MAX, deadline).await;
        let read = read.map_err(transient)?;

        let next = match read.kvs.last() {
            Some(last) if read.is_cut => Some(match resource_prefix(&last.key) {
                Some(prefix) if !is_wanted(prefix) => prefix_end(prefix.as_bytes()),
                _ => [&last.key[..], b"\0"].concat().into(),
            }),
            _ => None,
        };
        let values = read.kvs.into_iter().filter_map(|kv| {
            let prefix = resource_prefix(&kv.key).filter(|prefix| is_wanted(prefix))?.to_owned();
            Some(StoredValue { prefix, key: kv.key, value: kv.value })
        });
        Ok(ScanBatch { values: values.collect(), next })
    }
}
