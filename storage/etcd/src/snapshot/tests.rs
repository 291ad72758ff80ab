//! Round trips, histories as etcd writes them, and damaged files. The end-to-end tests use a real etcd.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use kuorum_proto::Record;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;
use tempfile::{NamedTempFile, TempDir};

use super::*;
use crate::api::{KeyValue, StoredLease};
use crate::{Error, Result, Source};

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

fn record(key: &str, mod_revision: u64) -> Record {
    Record {
        key: key.to_owned().into(),
        value: key.repeat(100).into(),
        create_revision: 2,
        mod_revision,
        version: 1,
        ttl_seconds: 0,
    }
}

fn snapshot(records: &[Record], revision: u64) -> Result<Vec<u8>> {
    let directory = TempDir::new()?;
    let path = directory.path().join("snapshot.db");
    let mut writer = Writer::create(&path)?;
    records.iter().try_for_each(|record| writer.put(record))?;
    writer.finish(revision)?;
    Ok(fs::read(path)?)
}

fn sample() -> Vec<u8> {
    snapshot(&(2..20).map(|index| record(&format!("/k/{index}"), index)).collect::<Vec<_>>(), 20).unwrap()
}

/// Builds a database without a hash. The buckets `key` and `meta` are empty unless they are given.
fn database(buckets: &[(&[u8], Entries)]) -> Vec<u8> {
    let required = [(KEY_BUCKET, Entries::new()), (META_BUCKET, Entries::new())];
    let buckets: std::collections::BTreeMap<_, _> = required.into_iter().chain(buckets.iter().cloned()).collect();
    let mut bytes = Vec::new();
    let mut writer = bolt::Writer::new(io::Cursor::new(&mut bytes), 4096).unwrap();
    for (name, entries) in buckets {
        entries.into_iter().for_each(|(key, value)| writer.put(key, value).unwrap());
        writer.end_bucket(name).unwrap();
    }

    writer.finish().unwrap();
    bytes
}

fn put(revision: i64, key: &'static str, lease: i64) -> (Vec<u8>, Vec<u8>) {
    let stored = KeyValue {
        key: key.into(),
        mod_revision: revision,
        lease,
        ..KeyValue::default()
    };
    (RowKey { revision, ..RowKey::default() }.encode(), stored.encode_to_vec())
}

fn delete(revision: i64, key: &'static str) -> (Vec<u8>, Vec<u8>) {
    let stored = KeyValue { key: key.into(), ..KeyValue::default() };
    (RowKey { revision, index: 0, is_tombstone: true }.encode(), stored.encode_to_vec())
}

fn file(bytes: &[u8]) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    file.as_file().write_all_at(bytes, 0).unwrap();
    file
}

fn open(bytes: &[u8]) -> Result<Reader> {
    Reader::open(file(bytes).path())
}

/// Returns whether the contents are blamed, and not the reading of the file.
fn is_refused(bytes: &[u8]) -> bool {
    matches!(open(bytes), Err(Error::NotEtcd(_) | Error::Truncated { .. } | Error::Damaged(_)))
}

fn records(reader: &Reader, prefix: &[u8]) -> Vec<Record> {
    reader.records(prefix).collect::<Result<_>>().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn records_survive_a_round_trip(
        keys in btree_map(vec(253..=255u8, 1..6), (0..9000usize, 1..20u64, 1..5u64, 0..3u64), 0..60),
        base in prop_oneof![Just(0u64), Just(1 << 52)],
        prefix in vec(253..=255u8, 0..3),
    ) {
        let mut written: Vec<_> = keys.into_iter().map(|(key, (length, revision, version, minutes))| Record {
            key: key.into(),
            value: vec![length as u8; length].into(),
            create_revision: base + 1,
            mod_revision: base + revision,
            version,
            ttl_seconds: minutes * 60,
        }).collect();
        let reader = open(&snapshot(&written, base + 19)?)?;
        prop_assert!(reader.is_hash_verified() && !reader.has_auth());
        prop_assert_eq!((reader.revision(), reader.key_count()), (base + 19, written.len() as u64));
        prop_assert_eq!(&records(&reader, b""), &written);
        written.retain(|record| record.key.starts_with(&prefix));
        prop_assert_eq!(records(&reader, &prefix), written);
    }
}

#[test]
fn the_last_row_of_a_key_wins() {
    let history = vec![
        put(2, "deleted", 0),
        put(3, "overwritten", 0),
        put(4, "recreated", 0),
        delete(5, "recreated"),
        put(6, "recreated", 0),
        put(7, "overwritten", 0),
        delete(8, "deleted"),
        delete(9, "compacted"),
        (RowKey { revision: 1000, ..RowKey::default() }.encode(), Vec::new()),
    ];

    let reader = open(&database(&[(KEY_BUCKET, history)])).unwrap();
    let found: Vec<_> = records(&reader, b"")
        .into_iter()
        .map(|record| (record.key, record.mod_revision))
        .collect();
    assert_eq!(found, [("overwritten".into(), 7), ("recreated".into(), 6)]);
    assert_eq!(reader.revision(), 1000);
    assert!(!reader.is_hash_verified());
}

#[test]
fn the_revision_is_the_greatest_of_the_last_row_and_the_compactions() {
    for (finished, scheduled, expected) in [(3, 4, 5), (6, 7, 7), (8, 7, 8)] {
        let revisions = [finished, scheduled].map(|revision| RowKey { revision, ..RowKey::default() }.encode());
        let meta = COMPACTION_KEYS.map(<[u8]>::to_vec).into_iter().zip(revisions).collect();
        let reader = open(&database(&[(KEY_BUCKET, vec![put(5, "a", 0)]), (META_BUCKET, meta)])).unwrap();
        assert_eq!(reader.revision(), expected);
    }
    assert_eq!(open(&database(&[])).unwrap().revision(), 1);
}

#[test]
fn a_key_has_the_granted_ttl_unless_its_lease_is_missing() {
    let lease = (7i64.to_be_bytes().to_vec(), StoredLease { id: 7, ttl: 3660, remaining_ttl: 9 }.encode_to_vec());
    let bytes = database(&[(KEY_BUCKET, vec![put(2, "a", 7), put(3, "b", 8)]), (LEASE_BUCKET, vec![lease])]);
    let ttls: Vec<_> = records(&open(&bytes).unwrap(), b"")
        .iter()
        .map(|record| record.ttl_seconds)
        .collect();
    assert_eq!(ttls, [3660, 0]);
}

#[test]
fn authentication_is_reported() {
    let has_auth = |bucket, key: &str, value| {
        open(&database(&[(bucket, vec![(key.into(), vec![value])])]))
            .unwrap()
            .has_auth()
    };
    assert!(has_auth(AUTH_BUCKET, "authEnabled", 1) && has_auth(USERS_BUCKET, "root", 0));
    assert!(!has_auth(AUTH_BUCKET, "authEnabled", 0) && !has_auth(AUTH_BUCKET, "authRevision", 1));
}

#[test]
fn malformed_rows_are_refused() {
    let (key, value) = put(2, "a", 0);
    for row in [(key[..16].to_vec(), value), (key.clone(), vec![0xff]), (key, put(3, "a", 0).1), put(2, "", 0)] {
        assert_matches!(open(&database(&[(KEY_BUCKET, vec![row])])), Err(Error::Damaged(_)));
    }
}

#[test]
fn other_files_are_told_apart() {
    assert!(is_etcd_file(file(&sample()).path()).unwrap());
    for bytes in [&b""[..], b"short", &[0; 8192]] {
        assert!(!is_etcd_file(file(bytes).path()).unwrap());
        assert_matches!(open(bytes), Err(Error::NotEtcd(_)));
    }

    let mut other = Vec::new();
    bolt::Writer::new(io::Cursor::new(&mut other), 4096).unwrap().finish().unwrap();
    assert!(open(&other).unwrap_err().to_string().ends_with("it has no bucket `key`"));
}

#[test]
fn a_truncated_snapshot_is_refused_unless_it_lost_exactly_its_hash() {
    let mut bytes = sample();
    let database_length = bytes.len() - HASH_BYTES;
    for length in (0..database_length)
        .step_by(1024)
        .flat_map(|start| [start, start + 32, start + 100])
    {
        assert!(is_refused(&bytes[..length]), "{length} bytes");
    }
    assert_matches!(open(&bytes[..bytes.len() - 1]), Err(Error::Truncated { .. }));

    // The database of a restored etcd is just that, and later grows by preallocated pages.
    bytes.truncate(database_length);
    for spare_pages in [0, 3] {
        bytes.resize(database_length + spare_pages * 4096, 0);
        let reader = open(&bytes).unwrap();
        assert_eq!((reader.key_count(), reader.is_hash_verified()), (18, false));
    }
}

#[test]
fn a_changed_byte_in_a_snapshot_is_refused() {
    let mut bytes = sample();
    for offset in (0..bytes.len()).rev().step_by(499) {
        bytes[offset] ^= 1;
        assert!(is_refused(&bytes), "byte {offset}");
        bytes[offset] ^= 1;
    }
}

#[test]
fn a_changed_byte_in_a_database_is_refused_or_loses_no_key() {
    let bytes = sample();
    let bytes = &bytes[..bytes.len() - HASH_BYTES];
    let file = file(bytes);
    // The start of a page has its header, its elements and the first key.
    for offset in (0..bytes.len()).filter(|offset| offset % 4096 < 200) {
        file.as_file().write_all_at(&[!bytes[offset]], offset as u64).unwrap();
        if let Ok(reader) = Reader::open(file.path()) {
            assert_eq!(records(&reader, b"").len(), 18, "byte {offset}");
        }
        file.as_file().write_all_at(&[bytes[offset]], offset as u64).unwrap();
    }
}

#[test]
fn a_file_that_is_in_use_or_changes_is_refused() {
    let file = file(&sample());
    file.as_file().lock().unwrap();
    assert_matches!(Reader::open(file.path()), Err(Error::InUse));
    file.as_file().unlock().unwrap();

    let reader = Reader::open(file.path()).unwrap();
    file.as_file().write_all_at(b"overwritten", 2 * 4096 + 1000).unwrap();
    assert_matches!(reader.records(b"").last(), Some(Err(Error::Changed)));
}

#[test]
fn keys_with_similar_ttls_share_leases() {
    let ttls = [1, 15, 60, 61, 119, u64::MAX].into_iter().chain([3601; 1001]);
    let with_ttl = |(index, ttl_seconds)| Record { ttl_seconds, ..record(&format!("{index:04}"), 2) };
    let bytes = snapshot(&ttls.enumerate().map(with_ttl).collect::<Vec<_>>(), 2).unwrap();
    let read: Vec<_> = records(&open(&bytes).unwrap(), b"")
        .iter()
        .map(|record| record.ttl_seconds)
        .collect();
    assert_eq!(read[..7], [1, 15, 60, 120, 120, 9_000_000_000, 3660]);

    let file = file(&bytes);
    let mut database = bolt::Reader::open(file.as_file(), (bytes.len() - HASH_BYTES) as u64).unwrap();
    let buckets = database.buckets().unwrap();
    let mut leases = Vec::new();
    let collect = |entry: bolt::Entry| {
        leases.push(StoredLease::decode(entry.value).unwrap().ttl);
        Ok(())
    };
    database.for_each(&buckets[LEASE_BUCKET], collect).unwrap();
    assert_eq!(leases, [1, 15, 60, 120, 9_000_000_000, 3660, 3660]);
}

#[test]
fn records_that_etcd_cannot_store_are_rejected() {
    for (record, revision) in [(record("", 2), 2), (record("a", 0), 2), (record("a", 3), 2), (record("a", 2), 1 << 63)]
    {
        assert_matches!(snapshot(&[record], revision), Err(Error::Unrepresentable(_)));
    }
}

#[test]
fn a_snapshot_is_private_and_replaces_nothing() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("snapshot.db");
    let first = Writer::create(&path).unwrap();
    let second = Writer::create(&path).unwrap();
    assert!(!path.exists());

    first.finish(5).unwrap();
    assert_matches!(second.finish(6), Err(Error::Exists));
    assert_matches!(Writer::create(&path), Err(Error::Exists));

    assert_eq!(Reader::open(&path).unwrap().revision(), 5);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}
