//! Creates the data directory of a new cluster's member from a snapshot.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use kuorum_proto::release::SUPPORTED_LEVEL;
use kuorum_raft::ports::{Applied, LogDisk, LogId, LogOp, Member, Membership, StoredMembership, Vote};

use super::SnapshotInfo;
use super::decode::unpack;
use super::scratch::Scratch;
use crate::engine::data_dir::{DataDir, Identity};
use crate::engine::{Batch, Engine, Error, LogTuning, RaftLog, Result, StateLocation, encode_applied};
use crate::mvcc::{Bounds, HistoryRow, MvccState, ObjectCursor, delete_change_log, key};
use crate::timing::wall_clock_us;

/// The highest revision or log index that is restored. etcd's are signed, and counting on from it does not overflow.
pub(super) const REVISION_MAX: u64 = i64::MAX as u64;

/// Options for restoring one member. All members are restored from the same file, each with its own name and directory.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    pub data_dir: PathBuf,
    pub name: String,
    /// Name to peer URLs of all members.
    pub initial_cluster: BTreeMap<String, Vec<String>>,
    pub initial_cluster_token: String,
}

impl RestoreOptions {
    /// Checks what a restore needs, so that a long conversion does not fail at its end.
    ///
    /// # Errors
    /// If the directory already holds data, or the member is not in the initial cluster.
    pub fn check(&self) -> Result<()> {
        DataDir::check_vacant(&self.data_dir)?;
        match self.initial_cluster.contains_key(&self.name) {
            true => Ok(()),
            false => Err(Error::NotFound(format!("member {:?} in the initial cluster", self.name))),
        }
    }
}

/// Creates the data directory of a new cluster's member. It serves nothing until the first leader has begun a new
/// history, whose revisions all members then agree on.
///
/// # Errors
/// If the file is corrupt, and those of [`RestoreOptions::check`].
pub fn restore(file: &Path, options: &RestoreOptions) -> Result<SnapshotInfo> {
    options.check()?;
    let scratch = Scratch::beside(&options.data_dir)?;
    let database = scratch.subdirectory("database")?;
    let info = unpack(file, Some(&database))?;
    install(&database, &info, "", &scratch, options)?;
    Ok(info)
}

/// Builds a member around the closed database that `info` describes. It is moved to its place only when it is complete.
pub(super) fn install(
    database: &Path,
    info: &SnapshotInfo,
    source: &str,
    scratch: &Scratch,
    options: &RestoreOptions,
) -> Result<()> {
    let directory = DataDir::open(&scratch.path().join("member"))?;
    directory.format_file().require(SUPPORTED_LEVEL)?;
    let cluster_id = kuorum_raft::cluster_id(&options.initial_cluster_token);
    let id_of = |name: &str| kuorum_raft::member_id(cluster_id, name, 0);
    let directory_of = |name: &str| restored_directory_id(cluster_id, name, info, source);

    let members = options.initial_cluster.iter().map(|(name, urls)| {
        let directory_id = directory_of(name);
        (
            id_of(name),
            Member {
                name: name.clone(),
                peer_urls: urls.clone(),
                directory_id,
                ..Member::default()
            },
        )
    });

    write_state_and_log(&directory, database, members.collect(), info.applied_index.max(1))?;
    directory.set_id(directory_of(&options.name))?;
    directory.set_identity(&Identity::new(&options.name, id_of(&options.name), cluster_id))?;
    directory.restore_mark().write(wall_clock_us())?;
    directory.move_to(&options.data_dir)
}

/// Directory ids are deterministic, so that every member has the others' ids and a wiped directory matches none. They
/// depend on the snapshot, so that members restored from different files reject each other.
pub(super) fn restored_directory_id(cluster_id: u64, name: &str, info: &SnapshotInfo, source: &str) -> u64 {
    let origin = format!("{name}, restored from {:016x} at index {}{source}", info.hash, info.applied_index);
    kuorum_raft::member_id(cluster_id, &origin, 0)
}

/// Acts as if the first member had led term 1, and its log up to `index` were applied and purged. A member that joins
/// later with an empty directory then receives this state as a snapshot.
fn write_state_and_log(directory: &DataDir, database: &Path, members: BTreeMap<u64, Member>, index: u64) -> Result<()> {
    let node_id = members.keys().next().copied().unwrap_or_default();
    let log_id = LogId { term: 1, node_id, index };
    let membership = Membership { voters: vec![members.keys().copied().collect()], members };
    let applied = Applied {
        log_id: Some(log_id),
        membership: StoredMembership { log_id: Some(log_id), membership },
        removed: Vec::new(),
    };
    let engine = StateLocation::Disk(directory.state()).install(database)?;
    rewrite(engine.as_ref(), &applied)?;

    let mut log = RaftLog::open(&directory.raft_log(), LogTuning::default())?;
    let failed = |e: io::Error| Error::Database { operation: "write raft log", message: e.to_string() };
    log.load().map_err(failed)?;
    let vote = Vote { term: 1, node_id, committed: false };
    log.write(&[LogOp::SaveVote(vote), LogOp::Purge(log_id)], true).map_err(failed)
}

/// Converts the old cluster's state into the new cluster's initial state.
fn rewrite(engine: &dyn Engine, applied: &Applied) -> Result<()> {
    let mut state = MvccState::load(engine)?;
    check_range("revision", state.revision)?;
    check_range("log index", applied.log_id.map_or(0, |id| id.index))?;
    raise_live_counters(engine, &mut state)?;

    state.feature_level = SUPPORTED_LEVEL;
    state.compact_revision = state.revision;
    state.change_log_floor = state.change_log_bytes;
    let mut batch = Batch::default();
    delete_change_log(engine, &mut batch)?;

    let (start, end) = key::client_table();
    batch.delete_range(&start, &end);
    batch.delete(key::ALARMS);
    batch.delete(key::SKIPS);
    HistoryRow::restored(state.revision).save(&mut batch);
    batch.put(key::STATE, &state.encode());
    batch.put(key::CLEANED, &state.revision.to_le_bytes());
    batch.put(key::CONSENSUS, &encode_applied(applied));
    engine.write(batch)?;
    engine.flush()
}

/// Makes the counters cover the objects. A corrupt member's snapshot may have more than it has counted, and deleting
/// them would stop all restored members at once. A count that is too high stays, because it reveals lost keys.
fn raise_live_counters(engine: &dyn Engine, state: &mut MvccState) -> Result<()> {
    let mut keys = 0;
    let mut bytes = 0;
    let mut objects = ObjectCursor::new(engine, &Bounds::everything())?;
    while let Some(stat) = objects.current_stat()? {
        keys += 1;
        bytes += (stat.key.len() + stat.value_bytes) as u64;
        objects.advance()?;
    }

    state.live_keys = state.live_keys.max(keys);
    state.live_bytes = state.live_bytes.max(bytes);
    Ok(())
}

fn check_range(name: &str, number: u64) -> Result<()> {
    if number > REVISION_MAX {
        return Err(Error::Corrupt(format!("the snapshot's {name} {number} is out of range")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kuorum_storage_testing::MemoryEngine;

    use super::*;
    use crate::mvcc::row::{Meta, Object, Value};

    #[test]
    fn objects_that_the_source_had_not_counted_are_counted() {
        let meta = Meta {
            create_revision: 1,
            mod_revision: 1,
            version: 1,
            expires_ms: 0,
        };
        let mut row = Vec::new();
        Object {
            meta,
            value: Value::Inline(bytes::Bytes::from_static(b"value")),
        }
        .encode(&mut row);

        let engine = MemoryEngine::new();
        let mut batch = Batch::default();
        batch.put(&key::current(b"/key"), &row);
        engine.write(batch).unwrap();

        rewrite(&engine, &Applied::default()).unwrap();
        let state = MvccState::load_counters(&engine).unwrap();
        assert_eq!(state.live_keys, 1);
        assert_eq!(state.live_bytes, 9);
    }

    #[test]
    fn a_state_whose_next_revision_would_overflow_is_refused() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::default();
        batch.put(key::STATE, &MvccState { revision: u64::MAX, ..MvccState::default() }.encode());
        engine.write(batch).unwrap();

        let error = rewrite(&engine, &Applied::default()).unwrap_err().to_string();
        assert!(error.ends_with("revision 18446744073709551615 is out of range"), "{error}");
    }
}
