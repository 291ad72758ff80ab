//! Reads one range page by page, and adapts the number of keys in a page to the size of their values.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use kuorum_proto::Record;
use prost::Message;

use super::Reader;
use super::client::{KeyRange, RESPONSE_BYTES_MAX, is_too_large};
use crate::api::{KeyValue, RangeResponse};
use crate::source::to_record;
use crate::{Error, Result};

/// The first page fits into a response even if all values have etcd's default maximum of 1.5 MiB.
const FIRST_PAGE_KEYS: i64 = 32;
/// etcd counts all remaining keys for each page, so pages should be large. kube-apiserver has the same maximum.
const PAGE_KEYS_MAX: i64 = 10_000;
/// Pages grow while they are smaller than this.
const SMALL_PAGE_BYTES: usize = RESPONSE_BYTES_MAX / 8;

/// The keys that kine keeps for itself.
const KINE_KEYS: [&[u8]; 2] = [b"/registry/health", b"compact_rev_key"];

pub struct Scan<'a> {
    reader: &'a Reader,
    /// The keys that follow `page`, if there are any.
    remaining: Option<KeyRange>,
    page: std::vec::IntoIter<KeyValue>,
    page_keys: i64,
    received: u64,
    /// The possible numbers of keys. An endpoint that pages wrongly must neither lose keys nor repeat them forever.
    expected: RangeInclusive<u64>,
    ttl_by_lease: HashMap<i64, u64>,
}

impl<'a> Scan<'a> {
    pub fn new(reader: &'a Reader, range: KeyRange, expected: RangeInclusive<u64>) -> Self {
        Self {
            reader,
            remaining: Some(range),
            page: Vec::new().into_iter(),
            page_keys: FIRST_PAGE_KEYS,
            received: 0,
            expected,
            ttl_by_lease: HashMap::new(),
        }
    }

    fn next_record(&mut self) -> Result<Option<Record>> {
        loop {
            let is_kine = self.reader.is_kine();
            if let Some(stored) = self.page.find(|stored| !(is_kine && KINE_KEYS.contains(&&*stored.key))) {
                let ttl_seconds = self.ttl_seconds(stored.lease)?;
                return Ok(Some(to_record(stored, ttl_seconds)));
            }
            let Some(range) = self.remaining.take() else { return Ok(None) };
            self.load_page(range)?;
        }
    }

    fn load_page(&mut self, range: KeyRange) -> Result<()> {
        let RangeResponse { kvs, more, .. } = self.fetch(&range)?;
        self.received += kvs.len() as u64;
        if more {
            let last = kvs
                .last()
                .ok_or_else(|| Error::Inconsistent("a page is empty, but not the last".into()))?;
            // Every version of kine understands this continuation, because kube-apiserver uses it.
            self.remaining = Some(KeyRange {
                start: [&last.key[..], b"\0"].concat().into(),
                end: range.end,
            });
        }

        let received = self.received;
        let counted = *self.expected.end();
        if received > counted || (!more && received < *self.expected.start()) {
            return Err(Error::Inconsistent(format!("it counted {counted} keys, and sent {received}")));
        }
        self.page = kvs.into_iter();
        Ok(())
    }

    fn fetch(&mut self, range: &KeyRange) -> Result<RangeResponse> {
        let Reader { client, runtime, revision, .. } = self.reader;
        let mut may_grow = true;
        loop {
            match runtime.block_on(client.page(range, *revision, self.page_keys)) {
                Err(Error::Request(status)) if is_too_large(&status) && self.page_keys > 1 => {
                    self.page_keys /= 2;
                    may_grow = false;
                }
                Ok(page) if may_grow && page.encoded_len() < SMALL_PAGE_BYTES => {
                    self.page_keys = (self.page_keys * 2).min(PAGE_KEYS_MAX);
                    return Ok(page);
                }
                result => return result,
            }
        }
    }

    fn ttl_seconds(&mut self, lease: i64) -> Result<u64> {
        if lease == 0 {
            return Ok(0);
        }
        if let Some(&ttl_seconds) = self.ttl_by_lease.get(&lease) {
            return Ok(ttl_seconds);
        }

        let ttl_seconds = self.reader.runtime.block_on(self.reader.client.ttl_seconds(lease))?;
        self.ttl_by_lease.insert(lease, ttl_seconds);
        Ok(ttl_seconds)
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_record().transpose()
    }
}
