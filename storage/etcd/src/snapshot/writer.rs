//! Writes a snapshot that etcd 3.4 and later restore.
//!
//! etcd's rows are in revision order, so records wait in a scratch file until all are known. The snapshot has no
//! members, consistent index, term or storage version: a restore and the first start add what their version needs.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufWriter, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kuorum_platform::files::{AtomicFile, MODE_SECRET, parent_of};
use kuorum_proto::Record;
use prost::Message;

use super::{AUTH_BUCKET, COMPACTION_KEYS, KEY_BUCKET, LEASE_BUCKET, META_BUCKET, RowKey, USERS_BUCKET, sha256};
use crate::api::{KeyValue, StoredLease};
use crate::{Error, Result, bolt};

/// bbolt reads a file with any page size, on any machine.
const PAGE_SIZE: usize = 4096;
/// Some versions of etcd's tools fail if one of these is missing.
const EMPTY_BUCKETS: [&[u8]; 7] =
    [b"alarm", AUTH_BUCKET, b"authRoles", USERS_BUCKET, b"cluster", b"members", b"members_removed"];

/// Keys share a lease as kube-apiserver's do: if they expire within the same minute, and up to a number that etcd can
/// delete in one transaction without stalling.
const LEASE_STEP_SECONDS: u64 = 60;
const LEASE_KEYS_MAX: usize = 1000;
/// Upstream: `MaxLeaseTTL`.
const LEASE_TTL_SECONDS_MAX: u64 = 9_000_000_000;

/// A snapshot in the making. Nothing exists under its name before [`Self::finish`] succeeds.
#[derive(Debug)]
pub struct Writer {
    path: PathBuf,
    scratch: BufWriter<File>,
    scratch_length: u64,
    rows: Vec<Row>,
    leases: Leases,
}

/// The location of an encoded [`KeyValue`] in the scratch file.
#[derive(Debug)]
struct Row {
    revision: i64,
    offset: u64,
    length: usize,
}

impl Writer {
    /// Fails if `path` exists. Its directory needs room for twice the data.
    pub fn create(path: &Path) -> Result<Self> {
        if path.symlink_metadata().is_ok() {
            return Err(Error::Exists);
        }

        let scratch = BufWriter::with_capacity(1 << 20, tempfile::tempfile_in(parent_of(path))?);
        Ok(Self {
            path: path.to_owned(),
            scratch,
            scratch_length: 0,
            rows: Vec::new(),
            leases: Leases::default(),
        })
    }

    /// Adds a record, in any order. A TTL above a minute is rounded up to whole minutes, and starts when etcd does.
    pub fn put(&mut self, record: &Record) -> Result<()> {
        let key = record.key.escape_ascii();
        if record.key.is_empty() {
            return Err(Error::Unrepresentable("an empty key".into()));
        }

        let stored = KeyValue {
            key: record.key.clone(),
            create_revision: positive(record.create_revision, format_args!("the create revision of {key}"))?,
            mod_revision: positive(record.mod_revision, format_args!("the mod revision of {key}"))?,
            version: positive(record.version, format_args!("the version of {key}"))?,
            value: record.value.clone(),
            lease: self.leases.attach(record.ttl_seconds),
        };

        let bytes = stored.encode_to_vec();
        self.scratch.write_all(&bytes)?;
        self.rows.push(Row {
            revision: stored.mod_revision,
            offset: self.scratch_length,
            length: bytes.len(),
        });
        self.scratch_length += bytes.len() as u64;
        Ok(())
    }

    /// Writes the snapshot durably, with mode 0600. etcd will be at `revision`, with all earlier history compacted.
    pub fn finish(mut self, revision: u64) -> Result<()> {
        let revision = positive(revision, format_args!("the revision"))?;
        self.rows.sort_unstable_by_key(|row| (row.revision, row.offset));
        if let Some(Row { revision: last, .. }) = self.rows.last().filter(|row| row.revision > revision) {
            return Err(Error::Unrepresentable(format!(
                "a key of revision {last} in a snapshot of revision {revision}"
            )));
        }
        self.scratch.flush()?;

        let output = AtomicFile::create(&self.path, MODE_SECRET)?;
        let file = output.as_file();
        self.write_database(file, revision)?;

        let length = file.metadata()?.len();
        file.write_all_at(sha256(file, length)?.as_ref(), length)?;
        output.commit_new().map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => Error::Exists,
            _ => error.into(),
        })
    }

    fn write_database(&self, file: &File, revision: i64) -> Result<()> {
        let mut database = bolt::Writer::new(file, PAGE_SIZE)?;
        for transaction in self.rows.chunk_by(|a, b| a.revision == b.revision) {
            for (index, row) in (0..).zip(transaction) {
                let mut value = vec![0; row.length];
                self.scratch.get_ref().read_exact_at(&mut value, row.offset)?;
                database.put(RowKey { revision: row.revision, index, is_tombstone: false }.encode(), value)?;
            }
        }

        // `snapshot status` and `--bump-revision` take the revision from the last row. This one deletes the empty key,
        // which no client can write.
        if self.rows.last().is_none_or(|row| row.revision < revision) {
            database.put(RowKey { revision, index: 0, is_tombstone: true }.encode(), Vec::new())?;
        }
        database.end_bucket(KEY_BUCKET)?;

        for key in COMPACTION_KEYS {
            database.put(key.to_vec(), RowKey { revision, ..RowKey::default() }.encode())?;
        }
        database.end_bucket(META_BUCKET)?;

        for lease in &self.leases.granted {
            database.put(lease.id.to_be_bytes().to_vec(), lease.encode_to_vec())?;
        }
        database.end_bucket(LEASE_BUCKET)?;

        for name in EMPTY_BUCKETS {
            database.end_bucket(name)?;
        }
        Ok(database.finish()?)
    }
}

#[derive(Debug, Default)]
struct Leases {
    /// In the order of their IDs.
    granted: Vec<StoredLease>,
    latest_by_ttl: HashMap<u64, LatestLease>,
}

#[derive(Debug, Default)]
struct LatestLease {
    id: i64,
    /// The number of keys with this TTL, including those of earlier leases.
    keys: usize,
}

impl Leases {
    /// Returns the ID of the lease for one more key, or 0 if the key does not expire.
    fn attach(&mut self, ttl_seconds: u64) -> i64 {
        let ttl = match ttl_seconds {
            0 => return 0,
            1..LEASE_STEP_SECONDS => ttl_seconds,
            _ => ttl_seconds.min(LEASE_TTL_SECONDS_MAX).next_multiple_of(LEASE_STEP_SECONDS),
        };
        let LatestLease { id, keys } = self.latest_by_ttl.entry(ttl).or_default();
        if keys.is_multiple_of(LEASE_KEYS_MAX) {
            *id = self.granted.len() as i64 + 1;
            self.granted.push(StoredLease { id: *id, ttl: ttl as i64, remaining_ttl: 0 });
        }

        *keys += 1;
        *id
    }
}

/// Converts a revision or a version, which etcd counts from 1 in a signed number.
fn positive(number: u64, name: std::fmt::Arguments) -> Result<i64> {
    let converted = i64::try_from(number).ok().filter(|&number| number > 0);
    converted.ok_or_else(|| Error::Unrepresentable(format!("{name} is {number}")))
}
