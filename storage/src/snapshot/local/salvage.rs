//! Makes a snapshot of what a damaged data directory still holds.
//!
//! If the Raft log reaches back to a state from before the damaged files, replaying it loses nothing. Otherwise the
//! snapshot has the keys whose current value can be read. An older value never takes the place of a lost one, because
//! it could be that of a deleted object or a withdrawn permission.

use std::path::Path;
use std::sync::Arc;

use kuorum_raft::ports::{LogRead, StateMachine};

use super::{DirectoryCopy, LocalSnapshot, LogUse, entries_after};
use crate::engine::{
    Batch, Cursor, DamagedDatabase, Engine, Gap, Read, Result, StateLocation, Unreadable, decode_applied,
};
use crate::machine::{Machine, load_applied};
use crate::mvcc::{MvccState, delete_keys_without_blob, hash_at, key};
use crate::snapshot::contents::records;
use crate::snapshot::scratch::Scratch;
use crate::snapshot::{Builder, Lineage};

/// What a snapshot of a damaged directory lacks.
#[derive(Debug, Default)]
pub struct Loss {
    pub saved_keys: u64,
    /// `None` if the store's count of its keys is lost too.
    pub missing_keys: Option<u64>,
    /// Every missing key is in one of these ranges, or among `keys`.
    pub ranges: Vec<Gap>,
    /// The missing keys whose names are known. Some of them may have been deleted.
    pub keys: Vec<Vec<u8>>,
    /// The entries at the end of the log that were not applied, or `None` if it is unknown where the state ends.
    pub skipped_entries: Option<u64>,
    /// The database's manifest is lost, so a saved key may be outdated or deleted.
    pub may_be_outdated: bool,
}

impl Loss {
    fn is_empty(&self) -> bool {
        self.missing_keys == Some(0) && self.skipped_entries == Some(0) && !self.may_be_outdated
    }
}

impl LocalSnapshot {
    /// Like [`Self::of_directory`], but passes over damaged parts of the database. Returns what is lost, if anything.
    ///
    /// # Errors
    /// If the directory is in use or holds no data, or its log is damaged and not skipped.
    pub fn salvage(data_dir: &Path, temporary: &Path, log_use: LogUse) -> Result<(Self, Option<Loss>)> {
        let scratch = Scratch::create(temporary)?;
        let copy = DirectoryCopy::create(data_dir, &scratch, log_use)?;
        let log = copy.log.as_deref();
        let member_id = copy.member_id;
        let is_outdated =
            |row: Option<&[u8]>| copy.lacks_entries(row.and_then(decode_applied).and_then(|at| at.log_id));
        let damaged = DamagedDatabase::open(&copy.directory.state(), scratch.path(), key::CONSENSUS, is_outdated)?;
        let damaged = Arc::new(damaged);

        let earlier = StateLocation::Disk(scratch.subdirectory("replayed")?);
        let engine = earlier.open()?;
        let is_current = damaged.copy_last_sound_state(engine.as_ref())?;
        let is_usable = is_current || copy.continues(load_applied(engine.as_ref())?.log_id)?;
        if is_usable && has_all_keys(engine.as_ref())? {
            engine.flush()?;
            drop((engine, damaged));
            return Ok((Self::replay(earlier, log, member_id, scratch)?, None));
        }
        drop(engine);

        let location = StateLocation::Disk(scratch.subdirectory("readable")?);
        let state = PartialState { rows: Arc::from(location.open()?), location, damaged };
        let unreadable = state.damaged.copy_readable(state.rows.as_ref())?;
        let (snapshot, loss) = state.save(log, unreadable, temporary)?;
        Ok((snapshot, Some(loss).filter(|loss| !loss.is_empty())))
    }
}

fn has_all_keys(view: &dyn Read) -> Result<bool> {
    let MvccState { revision, compact_revision, .. } = MvccState::load_counters(view)?;
    Ok(hash_at(view, revision, revision, compact_revision).is_ok())
}

/// The readable rows, as an engine in which a lost object is an error. It must not pass for absent: a transaction would
/// then fail that had succeeded, and all later revisions would differ.
#[derive(Clone)]
struct PartialState {
    rows: Arc<dyn Engine>,
    location: StateLocation,
    damaged: Arc<DamagedDatabase>,
}

impl PartialState {
    /// Applies the log as far as possible, and builds a snapshot of the objects below `temporary`.
    fn save(
        self,
        log: Option<&dyn LogRead>,
        unreadable: Unreadable,
        temporary: &Path,
    ) -> Result<(LocalSnapshot, Loss)> {
        let has_counters = self.rows.get(key::STATE)?.is_some() && self.rows.get(key::CONSENSUS)?.is_some();
        let (replayed_entries, skipped_entries) = match has_counters {
            true => self.replay(log).map(|(replayed, skipped)| (replayed, Some(skipped)))?,
            false => (0, None),
        };

        let counters = MvccState::load_counters(self.rows.as_ref())?;
        // Without the store's time, the keys that have a time to live expire at once.
        let time_ms = if has_counters { counters.time_ms } else { u64::MAX };
        let without_blob = delete_keys_without_blob(self.rows.as_ref())?;
        let mut builder = Builder::beside(temporary)?;
        records(self.rows.as_ref(), b"", time_ms).try_for_each(|record| builder.put(&record?))?;
        let (encoder, info, scratch) = builder.encode(counters.revision)?;

        let may_be_outdated = !self.damaged.has_manifest();
        let gaps = if may_be_outdated { vec![Gap::default()] } else { unreadable.gaps };
        let loss = Loss {
            saved_keys: info.keys,
            missing_keys: has_counters.then(|| counters.live_keys.saturating_sub(info.keys)),
            ranges: gaps.into_iter().filter_map(user_range).collect(),
            keys: unreadable
                .keys
                .iter()
                .filter_map(|row_key| user_key(row_key))
                .chain(without_blob)
                .collect(),
            skipped_entries,
            may_be_outdated,
        };

        let last_entry = load_applied(self.rows.as_ref())?.log_id.unwrap_or_default();
        let snapshot = LocalSnapshot {
            encoder,
            last_entry,
            replayed_entries,
            is_corrupt: false,
            lineage: Lineage { revision: info.revision, ..Lineage::default() },
            _scratch: scratch,
        };
        Ok((snapshot, loss))
    }

    /// Applies the log up to the first entry that needs a lost object. Returns the entries before it, and the others.
    fn replay(&self, log: Option<&dyn LogRead>) -> Result<(u64, u64)> {
        let Some(log) = log else { return Ok((0, 0)) };
        let entries = entries_after(log, load_applied(self)?.log_id)?;
        let (mut machine, _) = Machine::on_engine(Box::new(self.clone()), self.location.clone())?;
        let replayed = entries.chunks(1).take_while(|entry| machine.apply(entry).is_ok()).count();
        Ok((replayed as u64, (entries.len() - replayed) as u64))
    }
}

/// Returns the user key, if the row is that of a current object.
fn user_key(row_key: &[u8]) -> Option<Vec<u8>> {
    row_key.strip_prefix(key::current(b"").as_slice()).map(<[u8]>::to_vec)
}

/// Returns the part of a gap that concerns current objects, in user keys.
fn user_range(Gap { after, before }: Gap) -> Option<Gap> {
    let table = key::current(b"");
    let begins_later = after.as_ref().is_some_and(|after| *after > table && !after.starts_with(&table));
    let ends_earlier = before.as_ref().is_some_and(|before| *before <= table);
    let in_user_keys = |bound: Option<Vec<u8>>| user_key(&bound?);
    (!begins_later && !ends_earlier).then(|| Gap { after: in_user_keys(after), before: in_user_keys(before) })
}

impl Read for PartialState {
    fn get(&self, row_key: &[u8]) -> Result<Option<Vec<u8>>> {
        match self.rows.get(row_key)? {
            None if user_key(row_key).is_some() => self.damaged.check(row_key).map(|()| None),
            row => Ok(row),
        }
    }

    fn cursor<'a>(&'a self, start: &[u8], end: &[u8]) -> Result<Box<dyn Cursor + 'a>> {
        self.rows.cursor(start, end)
    }
}

impl Engine for PartialState {
    fn write(&self, batch: Batch) -> Result<()> {
        self.rows.write(batch)
    }

    /// Nothing reads concurrently with the replay.
    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(self.clone())
    }

    fn flush(&self) -> Result<()> {
        self.rows.flush()
    }

    fn checkpoint(&self, directory: &Path) -> Result<()> {
        self.rows.checkpoint(directory)
    }

    fn size_bytes(&self) -> u64 {
        self.rows.size_bytes()
    }
}

#[cfg(test)]
mod tests;
