//! Damages the files of a stopped member, and compares what is saved with what it held.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use kuorum_proto::release::BLOB_LEVEL;
use kuorum_proto::v1::{self, command};
use kuorum_raft::ports::{LogDisk, LogEntry, LogId, LogOp, Payload};
use kuorum_storage_testing::damage::{lose_row, tear_manifest};
use kuorum_storage_testing::{delete, put};
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::engine::data_dir::{DataDir, Identity};
use crate::engine::{LogTuning, RaftLog};
use crate::mvcc::BLOB_BYTES_MIN;
use crate::snapshot::Contents;

/// A step of the member's life: a transaction, a new feature level, or the flush of a table file.
enum Step {
    Commit(Vec<v1::Op>),
    RaiseLevel(u64),
    Flush,
}

/// The values of this seed and higher ones are large enough for blobs.
const LARGE: u64 = 20;

/// Returns an incompressible value that fills a block.
fn value(seed: u64) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(seed);
    let bytes = if seed < LARGE { 20_000 } else { BLOB_BYTES_MIN };
    (0..bytes).map(|_| random.random()).collect()
}

/// The keys `/0` to `/7` in one table file, each with the value of its number.
fn eight_keys() -> Vec<Step> {
    let puts = (0..8).map(|number| Step::Commit(vec![put(&format!("/{number}"), value(number))]));
    puts.chain([Step::Flush]).collect()
}

struct Stopped(tempfile::TempDir);

impl Stopped {
    /// The commits after the last flush are only in the log. With `is_purged`, it has no others.
    fn after(steps: impl IntoIterator<Item = Step>, is_purged: bool) -> Self {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDir::open(&root.path().join("data")).unwrap();
        directory.set_identity(&Identity::new("a", 1, 1)).unwrap();
        let mut log = RaftLog::open(&directory.raft_log(), LogTuning::default()).unwrap();
        log.load().unwrap();

        let (mut machine, store) = Machine::open(StateLocation::Disk(directory.state())).unwrap();
        let mut pending = Vec::new();
        let mut index = 0;

        for step in steps {
            let body = Some(match step {
                Step::Commit(ops) => {
                    let txn = Some(v1::Txn { seq: index + 1, ops, ..Default::default() });
                    let txns = vec![command::ClientTxn { client_id: vec![1; 16].into(), txn, ..Default::default() }];
                    command::Body::Batch(command::Batch { txns })
                }
                Step::RaiseLevel(level) => command::Body::FeatureLevel(command::FeatureLevel { level }),
                Step::Flush => {
                    machine.apply(&pending).unwrap();
                    store.checkpoint(&root.path().join(format!("flush-{index}"))).unwrap();
                    let last = pending.drain(..).next_back().map(|entry: LogEntry| LogOp::Purge(entry.id));
                    let purge = if is_purged { last } else { None };
                    log.write(purge.as_slice(), true).unwrap();
                    continue;
                }
            });

            let payload = Payload::Command(v1::Command { body, ..Default::default() }.encode_to_vec().into());
            let entry = LogEntry { id: LogId { term: 1, node_id: 1, index }, payload };
            log.write(&[LogOp::Append(vec![entry.clone()])], true).unwrap();
            pending.push(entry);
            index += 1;
        }
        Self(root)
    }

    fn files(&self, part_of_name: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.0.path().join("data/state/1")).unwrap().flatten();
        let named = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part_of_name));
        let mut files: Vec<_> = named.map(|entry| entry.path()).collect();
        files.sort();
        files
    }

    /// Flips a bit of the value with this seed.
    fn damage(&self, seed: u64) {
        for path in self.files(".sst") {
            let mut bytes = fs::read(&path).unwrap();
            if let Some(offset) = memchr::memmem::find(&bytes, &value(seed)[1000..1100]) {
                bytes[offset] ^= 1;
                return fs::write(path, bytes).unwrap();
            }
        }
        panic!("no file has value {seed}");
    }

    /// Returns the saved keys, each with the seed of its value, as in `/0=0 /1=1`.
    fn salvage(&self) -> (String, Option<Loss>) {
        let root = self.0.path();
        let file = self.0.path().join("snapshot");
        let plain = LocalSnapshot::of_directory(&root.join("data"), root, LogUse::Replay);
        let error = plain.map(drop).unwrap_err().to_string();
        assert!(error.contains("data directory is corrupt"), "{error}");

        let (mut snapshot, loss) = LocalSnapshot::salvage(&root.join("data"), root, LogUse::Replay).unwrap();
        std::io::copy(&mut snapshot, &mut fs::File::create(&file).unwrap()).unwrap();
        let seeds: BTreeMap<_, _> = (0..LARGE + 5).map(|seed| (value(seed), seed)).collect();
        let contents = Contents::open(&file, root).unwrap();
        let records = contents.records(b"").map(Result::unwrap);
        let saved = records.map(|record| format!("{}={}", record.key.escape_ascii(), seeds[&record.value[..]]));
        (saved.collect::<Vec<_>>().join(" "), loss)
    }
}

fn between(after: &str, before: &str) -> Gap {
    Gap { after: Some(after.into()), before: Some(before.into()) }
}

#[test]
fn only_the_keys_of_damaged_blocks_are_lost_and_the_log_is_applied() {
    let logged = [Step::Commit(vec![put("/8", value(8)), delete("/0")])];
    let member = Stopped::after(eight_keys().into_iter().chain(logged), true);
    member.damage(2);
    member.damage(4);
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/1=1 /3=3 /5=5 /6=6 /7=7 /8=8");

    let loss = loss.unwrap();
    assert_eq!(loss.ranges, [between("/1", "/3"), between("/3", "/5")]);
    assert_eq!((loss.saved_keys, loss.missing_keys, loss.skipped_entries), (6, Some(2), Some(0)));
}

#[test]
fn a_lost_value_is_not_replaced_by_an_older_one_and_the_keys_around_it_are_kept() {
    let later = [Step::Commit(vec![put("/0", value(10)), put("/6", value(16)), delete("/3")]), Step::Flush];
    let member = Stopped::after(eight_keys().into_iter().chain(later), true);
    member.damage(16);
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/0=10 /1=1 /2=2 /4=4 /5=5 /7=7");
    let loss = loss.unwrap();
    assert_eq!((loss.keys, loss.missing_keys), (vec![b"/3".to_vec(), b"/6".to_vec()], Some(1)));
}

#[test]
fn the_replay_stops_at_an_entry_that_needs_a_lost_key() {
    let logged = [("/8", 8), ("/4", 14), ("/9", 9)].map(|(key, seed)| Step::Commit(vec![put(key, value(seed))]));
    let member = Stopped::after(eight_keys().into_iter().chain(logged), true);
    member.damage(4);
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/0=0 /1=1 /2=2 /3=3 /5=5 /6=6 /7=7 /8=8");
    assert_eq!(loss.unwrap().skipped_entries, Some(2));
}

#[test]
fn nothing_is_lost_if_the_log_reaches_back_before_the_damaged_file() {
    for damaged in [4, 11, 12] {
        let later =
            [("/1", 11), ("/2", 12)].map(|(key, seed)| [Step::Commit(vec![put(key, value(seed))]), Step::Flush]);
        let member = Stopped::after(eight_keys().into_iter().chain(later.into_iter().flatten()), false);
        member.damage(damaged);
        let (saved, loss) = member.salvage();
        assert_eq!(saved, "/0=0 /1=11 /2=12 /3=3 /4=4 /5=5 /6=6 /7=7");
        assert!(loss.is_none(), "{loss:?}");
    }
}

#[test]
fn a_missing_or_truncated_table_file_loses_its_own_keys() {
    let damages: [fn(&Path); 2] = [|file| fs::remove_file(file).unwrap(), |file| fs::write(file, "cut").unwrap()];
    for damage in damages {
        let later = [Step::Commit(vec![put("/1", value(11)), put("/9", value(9))]), Step::Flush];
        let member = Stopped::after(eight_keys().into_iter().chain(later), true);
        damage(&member.files(".sst")[0]);
        let (saved, loss) = member.salvage();
        assert_eq!(saved, "/1=11 /9=9");
        assert_eq!(loss.unwrap().missing_keys, Some(7));
    }
}

#[test]
fn a_damaged_manifest_leaves_the_keys_but_no_proof_that_they_are_current() {
    let member = Stopped::after(eight_keys(), true);
    let manifest = member.files("MANIFEST").pop().unwrap();
    let mut bytes = fs::read(&manifest).unwrap();
    bytes[10] ^= 1;
    fs::write(manifest, bytes).unwrap();
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/0=0 /1=1 /2=2 /3=3 /4=4 /5=5 /6=6 /7=7");
    assert!(loss.unwrap().may_be_outdated);
}

#[test]
fn a_manifest_that_ends_early_does_not_pass_for_an_earlier_state() {
    let later = [Step::Commit(vec![put("/1", value(11)), put("/9", value(9))]), Step::Flush];
    let member = Stopped::after(eight_keys().into_iter().chain(later), true);
    tear_manifest(&member.0.path().join("data/state/1"));
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/0=0 /1=11 /2=2 /3=3 /4=4 /5=5 /6=6 /7=7 /9=9");
    assert!(loss.unwrap().may_be_outdated);
}

#[test]
fn a_key_that_has_vanished_is_counted_as_missing() {
    let member = Stopped::after(eight_keys(), true);
    lose_row(&member.0.path().join("data/state/1"), &key::current(b"/3"));
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/0=0 /1=1 /2=2 /4=4 /5=5 /6=6 /7=7");
    assert_eq!(loss.unwrap().missing_keys, Some(1));
}

#[test]
fn a_damaged_blob_loses_only_its_key_unless_the_log_replaces_it() {
    let puts = (0..4).map(|number| put(&format!("/{number}"), value(LARGE + number))).collect();
    let logged = Step::Commit(vec![put("/2", value(LARGE + 4))]);
    let member = Stopped::after([Step::RaiseLevel(BLOB_LEVEL), Step::Commit(puts), Step::Flush, logged], true);
    member.damage(LARGE + 1);
    member.damage(LARGE + 2);
    let (saved, loss) = member.salvage();
    assert_eq!(saved, "/0=20 /2=24 /3=23");

    let loss = loss.unwrap();
    assert_eq!((loss.keys, loss.missing_keys, loss.skipped_entries), (vec![b"/1".to_vec()], Some(1), Some(0)));
}
