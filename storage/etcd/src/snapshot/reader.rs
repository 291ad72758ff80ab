//! Reads the current keys of an etcd snapshot or database.
//!
//! Opening replays the history to find the last row of each key. Afterwards only the positions of these rows stay in
//! memory, 16 bytes a key, and each record takes one read.

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, TryLockError};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use kuorum_proto::Record;
use prost::Message;

use super::{
    AUTH_BUCKET, COMPACTION_KEYS, HASH_BYTES, KEY_BUCKET, LEASE_BUCKET, META_BUCKET, RowKey, USERS_BUCKET, sha256,
    starts_with_magic,
};
use crate::api::{KeyValue, StoredLease};
use crate::source::{to_record, unsigned, until_error};
use crate::{Error, Records, Result, Source, bolt};

/// An etcd snapshot, or a copy of `member/snap/db`. The file is only read.
#[derive(Debug)]
pub struct Reader {
    file: File,
    /// The last row of each key that exists, in key order.
    rows: Vec<Row>,
    ttl_by_lease: HashMap<i64, u64>,
    revision: i64,
    is_hash_verified: bool,
    has_auth: bool,
}

/// The location of an encoded [`KeyValue`] in the file.
#[derive(Debug, Clone, Copy)]
struct Row {
    offset: u64,
    length: u32,
    /// Shows if the file was overwritten after it was verified.
    crc: u32,
}

impl Reader {
    /// Verifies the hash if there is one, and the structure of every bucket.
    pub fn open(path: &Path) -> Result<Self> {
        let file = File::open(path)?;
        // etcd locks its database, and reuses pages at any time. A file system without locks is no reason to fail.
        if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
            return Err(Error::InUse);
        }
        if !starts_with_magic(&file)? {
            return Err(Error::NotEtcd("it does not start as a bbolt file does".into()));
        }

        let file_length = file.metadata()?.len();
        // Upstream: `hasChecksum`.
        let has_hash = file_length % 512 == HASH_BYTES as u64;
        let length = file_length - if has_hash { HASH_BYTES as u64 } else { 0 };
        let database = bolt::Reader::open(&file, length)?;
        let Replay { rows, ttl_by_lease, revision, has_auth } = std::thread::scope(|scope| {
            let replay = scope.spawn(|| Replay::run(database));
            if has_hash {
                verify_hash(&file, length)?;
            }
            replay.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;

        Ok(Self {
            file,
            rows: rows.into_values().collect(),
            ttl_by_lease,
            // An etcd without any writes is at revision 1.
            revision: revision.max(1),
            is_hash_verified: has_hash,
            has_auth,
        })
    }

    /// Returns whether the file is a snapshot with the right SHA-256. A copied database has no hash: damage within one
    /// of its values goes unnoticed, and it may lack the last writes in etcd's log.
    pub fn is_hash_verified(&self) -> bool {
        self.is_hash_verified
    }

    /// Returns whether etcd's own authentication is enabled or has users. They are not among the records.
    pub fn has_auth(&self) -> bool {
        self.has_auth
    }

    fn read(&self, row: Row) -> Result<Record> {
        let mut bytes = vec![0; row.length as usize];
        self.file.read_exact_at(&mut bytes, row.offset)?;
        if crc32fast::hash(&bytes) != row.crc {
            return Err(Error::Changed);
        }

        let stored = KeyValue::decode(Bytes::from(bytes)).map_err(|_| Error::Changed)?;
        // etcd, too, keeps a key forever if its lease is missing.
        let ttl_seconds = self.ttl_by_lease.get(&stored.lease).copied().unwrap_or(0);
        Ok(to_record(stored, ttl_seconds))
    }

    /// Returns the rows from the first key that is not less than `key`.
    fn rows_from(&self, key: &[u8]) -> Result<&[Row]> {
        let mut low = 0;
        let mut high = self.rows.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.read(self.rows[middle])?.key < key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(&self.rows[low..])
    }
}

impl Source for Reader {
    fn revision(&self) -> u64 {
        unsigned(self.revision)
    }

    fn key_count(&self) -> u64 {
        self.rows.len() as u64
    }

    fn records(&self, prefix: &[u8]) -> Records<'_> {
        let records = match self.rows_from(prefix) {
            Ok(rows) => rows.iter().map(|&row| self.read(row)),
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let prefix = prefix.to_vec();
        until_error(records.take_while(move |record| !matches!(record, Ok(record) if !record.key.starts_with(&prefix))))
    }
}

fn verify_hash(file: &File, length: u64) -> Result<()> {
    let mut expected = [0; HASH_BYTES];
    file.read_exact_at(&mut expected, length)?;
    if sha256(file, length)?.as_ref() != expected {
        return Err(Error::Damaged("its contents do not match the SHA-256 at its end".into()));
    }
    Ok(())
}

/// The state that etcd rebuilds from its database when it starts. Upstream: `mvcc.store.restore`.
#[derive(Default)]
struct Replay {
    rows: BTreeMap<Box<[u8]>, Row>,
    ttl_by_lease: HashMap<i64, u64>,
    /// The greatest revision of a row or a compaction: a compaction removes the last row if that is a tombstone.
    revision: i64,
    has_auth: bool,
}

impl Replay {
    fn run(mut database: bolt::Reader) -> Result<Self> {
        let buckets = database.buckets()?;
        if let Some(name) = [KEY_BUCKET, META_BUCKET].into_iter().find(|&name| !buckets.contains_key(name)) {
            return Err(Error::NotEtcd(format!("it has no bucket `{}`", name.escape_ascii())));
        }

        let mut replay = Self::default();
        for (name, bucket) in &buckets {
            database.for_each(bucket, |entry| {
                replay.apply(name, &entry).ok_or_else(|| {
                    let name = name.escape_ascii();
                    let offset = entry.offset;
                    Error::Damaged(format!("the entry of bucket `{name}` at byte {offset} is not valid"))
                })
            })?;
        }
        Ok(replay)
    }

    /// Returns `None` if the entry is malformed.
    fn apply(&mut self, bucket: &[u8], entry: &bolt::Entry) -> Option<()> {
        match bucket {
            KEY_BUCKET => self.apply_row(entry)?,
            META_BUCKET if COMPACTION_KEYS.contains(&entry.key) => {
                self.revision = self.revision.max(RowKey::decode(entry.value)?.revision);
            }
            LEASE_BUCKET => {
                let lease = StoredLease::decode(entry.value).ok()?;
                if lease.id == 0 || entry.key != lease.id.to_be_bytes() {
                    return None;
                }
                self.ttl_by_lease.insert(lease.id, unsigned(lease.ttl).max(1));
            }
            AUTH_BUCKET if entry.key == b"authEnabled" => self.has_auth |= entry.value == [1],
            USERS_BUCKET => self.has_auth = true,
            _ => {}
        }
        Some(())
    }

    fn apply_row(&mut self, entry: &bolt::Entry) -> Option<()> {
        let row_key = RowKey::decode(entry.key)?;
        self.revision = self.revision.max(row_key.revision);
        // `etcdutl snapshot restore --bump-revision` adds an empty row.
        if entry.value.is_empty() {
            return Some(());
        }

        let stored = KeyValue::decode(entry.value).ok().filter(|stored| !stored.key.is_empty())?;
        if row_key.is_tombstone {
            self.rows.remove(&*stored.key);
            return Some(());
        }

        if stored.mod_revision != row_key.revision {
            return None;
        }

        let row = Row {
            offset: entry.offset,
            length: entry.value.len().try_into().ok()?,
            crc: crc32fast::hash(entry.value),
        };
        self.rows.insert((*stored.key).into(), row);
        Some(())
    }
}
