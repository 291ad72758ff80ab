//! Replicated state other than keys and values: counters, alarms and client sessions. Loaded once, updated by apply,
//! and written with every batch.

use std::collections::BTreeSet;

use kuorum_proto::release::BASE_LEVEL;
use kuorum_proto::v1::Skips;
use kuorum_raft::invariant::{Violation, debit};
use prost::Message;

use super::clients::ClientTable;
use super::history_row::HistoryRow;
use super::key;
use crate::engine::{Error, Read, Result};

/// An alarm. `NOSPACE` on any member blocks puts cluster-wide. `CORRUPT` stops only the affected member from serving.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub member_id: u64,
    pub kind: String,
}

impl Alarm {
    pub const NO_SPACE: &str = "NOSPACE";
    pub const CORRUPT: &str = "CORRUPT";

    /// Whether the member's data is known to differ from the others'.
    pub fn is_corrupt(alarms: &BTreeSet<Alarm>, member_id: u64) -> bool {
        alarms
            .iter()
            .any(|alarm| alarm.kind == Self::CORRUPT && alarm.member_id == member_id)
    }
}

impl From<Alarm> for kuorum_proto::v1::ActiveAlarm {
    fn from(alarm: Alarm) -> Self {
        Self { member_id: alarm.member_id, kind: alarm.kind }
    }
}

/// The state that apply keeps in memory. Its invariants are checked for each command, before anything is written.
#[derive(Debug, Default)]
pub struct MvccState {
    /// The revision of the last change. An empty store is at 1, as in etcd, so that 0 can mean "none".
    /// Invariant: it only grows.
    pub revision: u64,
    /// Reads below this revision are rejected. The change log up to and including it is gone.
    /// Invariant: it only grows, and never passes `revision`.
    pub compact_revision: u64,
    /// The latest store time from a leader. Invariant: it only grows.
    pub time_ms: u64,
    /// The number of keys that exist. Invariant: it never goes below zero.
    pub live_keys: u64,
    /// The bytes of those keys and their values. Invariant: it never goes below zero.
    pub live_bytes: u64,
    /// The bytes that were ever added to the change log. Invariant: it only grows.
    pub change_log_bytes: u64,
    /// The part of `change_log_bytes` that was compacted. Invariant: it only grows, and never passes the whole.
    pub change_log_floor: u64,
    /// The feature level that the cluster has committed. Invariant: it only grows.
    pub feature_level: u64,
    pub history: HistoryRow,
    pub skips: Skips,
    pub alarms: BTreeSet<Alarm>,
    pub clients: ClientTable,
}

const STATE_NUMBERS: usize = 8;

impl MvccState {
    /// Loads the state from an engine. A new engine yields the state of an empty store.
    pub fn load(engine: &dyn Read) -> Result<Self> {
        let mut state = Self::load_counters(engine)?;
        if let Some(row) = engine.get(key::ALARMS)? {
            state.alarms = decode_alarms(&row).ok_or_else(|| Error::bad_row("alarm", key::ALARMS))?;
        }
        if let Some(row) = engine.get(key::SKIPS)? {
            state.skips = Skips::decode(&row[..]).map_err(|_| Error::bad_row("skips", key::SKIPS))?;
        }
        state.history = HistoryRow::load(engine)?;
        state.clients = ClientTable::load(engine)?;
        Ok(state)
    }

    /// Reads the counters alone, without alarms and clients.
    pub fn load_counters(engine: &dyn Read) -> Result<Self> {
        let mut state = Self { revision: 1, feature_level: BASE_LEVEL, ..Self::default() };
        if let Some(row) = engine.get(key::STATE)? {
            if row.len() < STATE_NUMBERS * 8 {
                return Err(Error::bad_row("state", key::STATE));
            }

            let mut numbers = row.as_chunks().0.iter().copied().map(u64::from_le_bytes);
            let mut next = || numbers.next().unwrap_or_default();
            state.revision = next();
            state.compact_revision = next();
            state.time_ms = next();
            state.live_keys = next();
            state.live_bytes = next();
            state.change_log_bytes = next();
            state.change_log_floor = next();
            state.feature_level = next().max(BASE_LEVEL);
        }

        // This invariant was checked before the row was written, so a row that breaks it was damaged on the disk.
        state
            .check_compaction()
            .map_err(|violation| Error::Corrupt(violation.to_string()))?;
        Ok(state)
    }

    /// Checks that no more was compacted than written.
    pub(super) fn check_compaction(&self) -> Result<(), Violation> {
        if self.compact_revision > self.revision {
            let values = format!("compact revision {} is above revision {}", self.compact_revision, self.revision);
            return Err(Violation::new("compacted never passes current", values));
        }
        debit("the size of the change log", self.change_log_bytes, self.change_log_floor).map(drop)
    }

    pub(crate) fn encode(&self) -> [u8; STATE_NUMBERS * 8] {
        let mut row = [0; STATE_NUMBERS * 8];
        let numbers = [
            self.revision,
            self.compact_revision,
            self.time_ms,
            self.live_keys,
            self.live_bytes,
            self.change_log_bytes,
            self.change_log_floor,
            self.feature_level,
        ];

        for (slot, number) in row.as_chunks_mut().0.iter_mut().zip(numbers) {
            *slot = number.to_le_bytes();
        }
        row
    }

    /// Returns the bytes counted against the quota: live objects and the change log.
    pub fn used_bytes(&self) -> u64 {
        self.live_bytes + (self.change_log_bytes - self.change_log_floor)
    }

    /// Compares the number of keys that a read of all current ones has found with the number that were written.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if keys are missing.
    pub fn check_keys_found(&self, found: u64) -> Result<()> {
        if found < self.live_keys {
            return Err(Error::Corrupt(format!("the state machine has only {found} of its {} keys", self.live_keys)));
        }
        Ok(())
    }

    pub fn has_alarm(&self, kind: &str) -> bool {
        self.alarms.iter().any(|a| a.kind == kind)
    }
}

pub(crate) fn encode_alarms(alarms: &BTreeSet<Alarm>) -> Vec<u8> {
    let mut row = Vec::new();
    for alarm in alarms {
        row.extend_from_slice(&alarm.member_id.to_le_bytes());
        row.extend_from_slice(&(alarm.kind.len() as u32).to_le_bytes());
        row.extend_from_slice(alarm.kind.as_bytes());
    }
    row
}

fn decode_alarms(mut row: &[u8]) -> Option<BTreeSet<Alarm>> {
    let mut alarms = BTreeSet::new();
    while !row.is_empty() {
        let member_id = u64::from_le_bytes(row.get(..8)?.try_into().ok()?);
        let length = u32::from_le_bytes(row.get(8..12)?.try_into().ok()?) as usize;
        let kind = String::from_utf8(row.get(12..12usize.checked_add(length)?)?.to_vec()).ok()?;
        row = &row[12 + length..];
        alarms.insert(Alarm { member_id, kind });
    }
    Some(alarms)
}
