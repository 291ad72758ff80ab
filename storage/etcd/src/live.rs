//! Reads the keys of a running etcd or kine, in pages at one revision.
//!
//! kine, the store of k3s, has only what kube-apiserver needs. Before v0.16.3 it derives a directory from the end of a
//! range, and lists that. It has no end that means "all keys", no serializable reads, and no leases other than an ID
//! that is the TTL. The order of its keys is that of its SQL database.

mod client;
mod scan;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use tokio::runtime::Handle;
use tonic::transport::Channel;

use self::client::{Client, KeyRange};
use self::scan::Scan;
use crate::source::{unsigned, until_error};
use crate::{Records, Result, Source};

/// Ranges that together have all keys. To etcd, an end of `\0` means that there is none.
const ETCD_RANGES: &[(&str, &str)] = &[("\0", "\0")];
/// The bounds are ASCII, as kine's column is in MySQL. Before v0.16.3, kine finds nothing in the second and the third.
const KINE_RANGES: &[(&str, &str)] = &[("/", "0"), ("\x01", "/"), ("0", "\x7f")];

/// A running etcd or kine, at the revision that it had on connecting. It is only read.
#[derive(Debug)]
pub struct Reader {
    client: Client,
    runtime: Handle,
    revision: i64,
    /// Ranges that together have all keys, each with the number of its keys.
    keyspace: Vec<(KeyRange, u64)>,
}

impl Reader {
    /// Counts the keys, and fixes the revision. The current runtime must keep running while records are read.
    pub async fn connect(channel: Channel) -> Result<Self> {
        let client = Client::connect(channel).await?;
        let mut revision = 0;
        let mut keyspace = Vec::new();
        for &(start, end) in if client.is_kine() { KINE_RANGES } else { ETCD_RANGES } {
            let range = KeyRange { start: start.into(), end: end.into() };
            let count = client.count(&range, revision).await?;
            if revision == 0 {
                revision = count.current_revision;
            }
            keyspace.push((range, count.keys));
        }
        Ok(Self { client, runtime: Handle::current(), revision, keyspace })
    }

    /// Returns whether the endpoint is kine. Its own keys are counted, but are not among the records.
    pub fn is_kine(&self) -> bool {
        self.client.is_kine()
    }

    /// Returns a range that the endpoint accepts and that has all keys with `prefix`, unless that takes all keys.
    fn range_around(&self, prefix: &[u8]) -> Option<KeyRange> {
        let is_last = |&byte: &u8| if self.is_kine() { byte == b'/' } else { byte < u8::MAX };
        let start = &prefix[..=prefix.iter().rposition(is_last)?];
        let mut end = start.to_vec();
        *end.last_mut()? += 1;
        Some(KeyRange { start: Bytes::copy_from_slice(start), end: end.into() })
    }
}

impl Source for Reader {
    fn revision(&self) -> u64 {
        unsigned(self.revision)
    }

    fn key_count(&self) -> u64 {
        self.keyspace.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    fn records(&self, prefix: &[u8]) -> Records<'_> {
        let scans = match self.range_around(prefix) {
            Some(range) => vec![Scan::new(self, range, 0..=self.key_count())],
            None => self
                .keyspace
                .iter()
                .map(|(range, count)| Scan::new(self, range.clone(), *count..=*count))
                .collect(),
        };

        let prefix = prefix.to_vec();
        let records = scans.into_iter().flatten();
        until_error(records.filter(move |record| !matches!(record, Ok(record) if !record.key.starts_with(&prefix))))
    }
}
