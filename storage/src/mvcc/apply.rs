//! Evaluates commands. The state in memory and the key cache change at once, but the engine is only read: the caller
//! writes the resulting batch and then publishes the events. The parent module describes the kinds of rows.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use kuorum_proto::CommandResult;
use kuorum_proto::release::REVISION_PER_CHANGE_LEVEL;
use kuorum_proto::v1::{self, command, event, op, txn_result};
use kuorum_raft::invariant::debit;

use super::charge::Charge;
use super::clients::{CLIENT_ID_BYTES, RecordedOutcome, SeqStatus};
use super::invariants::Baseline;
use super::key_cache::{KeyCache, Lookup};
use super::row::{EventRow, Meta, Object, Value};
use super::state::{Alarm, MvccState, encode_alarms};
use super::txn::{Space, holds, replaced_keys, validate_txn};
use super::{blob, key};
use crate::engine::{Batch, Engine, Error, Result};

/// Quota cost of a row of the change log in addition to its key and value.
pub(super) const ROW_OVERHEAD_BYTES: u64 = 48;

/// The events of one transaction, shared by all subscribers.
#[derive(Debug, Clone, PartialEq)]
pub struct TxnEvents {
    /// The revision of the last event.
    pub revision: u64,
    pub events: Vec<v1::Event>,
}

/// Applies commands on top of an engine's state and collects the resulting writes.
pub struct Applier<'a> {
    engine: &'a dyn Engine,
    state: &'a mut MvccState,
    cache: &'a mut KeyCache,
    batch: Batch,
    /// Keys read or changed in this batch, whose changes the engine does not have yet. `None` is an absent key.
    overlay: HashMap<Bytes, Option<Object>>,
    /// The last blob that this batch has read or written for each key. A failed compare returns the key's value, which
    /// the engine may not have yet.
    blobs: HashMap<Bytes, Bytes>,
    events: Vec<TxnEvents>,
    /// One for each change of this batch. A compaction in the same batch cannot read their event rows yet.
    change_log_marks: Vec<ChangeLogMark>,
    /// The leader's wall clock in the command that is being applied. It is only recorded in events. Expiry uses the
    /// store time, [`MvccState::time_ms`].
    wall_time_ms: u64,
    alarms_changed: bool,
    /// If set, it collects the charge of each change, with its key.
    pub charges: Option<Vec<(Bytes, Charge)>>,
    scratch: Vec<u8>,
}

/// The running total [`MvccState::change_log_bytes`] after a change.
struct ChangeLogMark {
    revision: u64,
    bytes: u64,
}

/// An operation whose conditions have held. An `expires_ms` of 0 means never.
enum Change {
    Put { key: Bytes, value: Bytes, expires_ms: u64 },
    Delete { key: Bytes },
}

impl Change {
    /// Returns the change that `operation` makes at the store time `time_ms`.
    fn of(operation: op::Op, time_ms: u64) -> Self {
        match operation {
            op::Op::Put(put) => {
                let ttl_ms = put.ttl_seconds.saturating_mul(1000);
                let expires_ms = if ttl_ms == 0 { 0 } else { time_ms.saturating_add(ttl_ms) };
                Self::Put { key: detach(&put.key), value: detach(&put.value), expires_ms }
            }
            op::Op::Delete(key) => Self::Delete { key: detach(&key) },
        }
    }
}

impl<'a> Applier<'a> {
    pub fn new(engine: &'a dyn Engine, state: &'a mut MvccState, cache: &'a mut KeyCache) -> Self {
        Self {
            batch: Batch::default(),
            engine,
            state,
            cache,
            overlay: HashMap::new(),
            blobs: HashMap::new(),
            events: Vec::new(),
            change_log_marks: Vec::new(),
            wall_time_ms: 0,
            alarms_changed: false,
            charges: None,
            scratch: Vec::new(),
        }
    }

    /// Adds the effects of one command to the batch.
    ///
    /// # Errors
    /// Storage failures and broken invariants. Neither the batch nor the state may be used afterwards.
    pub fn apply(&mut self, command: v1::Command) -> Result<CommandResult> {
        let baseline = Baseline::of(self.state);
        let result = self.evaluate(command)?;
        baseline.check(self.state)?;
        Ok(result)
    }

    fn evaluate(&mut self, command: v1::Command) -> Result<CommandResult> {
        self.state.time_ms = self.state.time_ms.max(command.time_ms);
        self.wall_time_ms = command.wall_time_ms;
        match command.body {
            Some(command::Body::Batch(batch)) => {
                self.read_ahead(&batch.txns)?;
                let space = self.space();
                let txns = batch.txns.into_iter();
                Ok(CommandResult::Txns(txns.map(|t| self.client_txn(t, space)).collect::<Result<_>>()?))
            }
            Some(command::Body::Compact(compact)) => self.compact(compact.revision),
            Some(command::Body::Expire(expire)) => self.expire(expire.keys).map(|()| CommandResult::Done),
            Some(command::Body::Alarm(alarm)) => Ok(CommandResult::Alarms(self.set_alarm(alarm))),
            Some(command::Body::ForgetClients(forget)) => {
                for id in &forget.client_ids {
                    self.state.clients.evict_if_idle(id, self.state.time_ms);
                }
                Ok(CommandResult::Done)
            }
            Some(command::Body::SetHistory(history)) => {
                self.state.set_history(history, &mut self.batch);
                Ok(CommandResult::Done)
            }
            Some(command::Body::RaiseRevision(raise)) => {
                self.state.raise_revision(raise.revision, &mut self.batch);
                Ok(CommandResult::Done)
            }
            Some(command::Body::FeatureLevel(raise)) => {
                self.state.feature_level = self.state.feature_level.max(raise.level);
                Ok(CommandResult::Done)
            }
            None => Err(Error::Unsupported("the command is unknown".into())),
        }
    }

    /// Returns the write batch and its events. `consensus` is the encoded Raft applied state, written in the same
    /// batch.
    pub fn finish(mut self, consensus: &[u8]) -> (Batch, Vec<TxnEvents>) {
        self.state.clients.save(&mut self.batch, &mut self.scratch);
        if self.alarms_changed {
            self.batch.put(key::ALARMS, &encode_alarms(&self.state.alarms));
        }
        self.batch.put(key::STATE, &self.state.encode());
        self.batch.put(key::CONSENSUS, consensus);
        (self.batch, self.events)
    }

    fn space(&self) -> Space {
        if self.state.has_alarm(Alarm::NO_SPACE) {
            Space::Exceeded
        } else {
            Space::Available
        }
    }

    /// Reads at once the objects that these transactions are going to replace or delete.
    fn read_ahead(&mut self, txns: &[v1::command::ClientTxn]) -> Result<()> {
        let replaced = txns.iter().flat_map(|request| &request.txn).flat_map(replaced_keys);
        let keys = Vec::from_iter(replaced.filter(|key| !self.overlay.contains_key(*key)));
        let row_keys = Vec::from_iter(keys.iter().map(|key| key::current(key)));
        let rows = self.engine.get_all(&row_keys)?;

        for ((key, row_key), row) in keys.into_iter().zip(&row_keys).zip(rows) {
            self.overlay.insert(key.clone(), decode_object(row_key, row)?);
        }
        Ok(())
    }

    fn client_txn(&mut self, request: v1::command::ClientTxn, space: Space) -> Result<v1::TxnResult> {
        let Some(txn) = request.txn else {
            return Ok(rejected(0, txn_result::rejected::Code::Unknown, "no transaction"));
        };

        let id = request.client_id;
        let seq = txn.seq;
        if id.len() != CLIENT_ID_BYTES {
            return Ok(rejected(seq, txn_result::rejected::Code::Unknown, "client_id must have 16 bytes"));
        }

        match self.state.clients.check(&id, request.acked_below, seq, self.state.time_ms) {
            SeqStatus::New => {}
            SeqStatus::Applied(outcome) => return self.replay_outcome(seq, outcome, &txn),
            SeqStatus::Stale => {
                return Ok(rejected(seq, txn_result::rejected::Code::StaleSequence, "the result was acknowledged"));
            }
            SeqStatus::Full => {
                let message = "too many clients, or too many unacknowledged results of this client";
                return Ok(rejected(seq, txn_result::rejected::Code::Overloaded, message));
            }
        }

        // A rejection is not recorded for the client, because it has no effect and a retry may succeed.
        if let Some((code, message)) = validate_txn(&txn, space) {
            return Ok(rejected(seq, code, message));
        }

        for (index, compare) in txn.compares.iter().enumerate() {
            if !holds(compare, self.meta(&compare.key)?) {
                let index = index as u32;
                let revision = self.state.revision;
                self.state
                    .clients
                    .record(&id, seq, RecordedOutcome::CompareFailed { index, revision });
                return self.compare_failed(seq, index, revision, &compare.key);
            }
        }

        let time_ms = self.state.time_ms;
        let changes = txn.ops.into_iter().filter_map(|op| op.op).map(|op| Change::of(op, time_ms));
        let revision = self.commit(changes.collect())?;
        self.state.clients.record(&id, seq, RecordedOutcome::Committed { revision });
        Ok(v1::TxnResult { seq, outcome: Some(txn_result::Outcome::Committed(revision)) })
    }

    /// Returns the recorded outcome of a retried transaction. Values are not recorded, so a failed compare reports the
    /// key's current value, with the current revision.
    fn replay_outcome(&mut self, seq: u64, outcome: RecordedOutcome, txn: &v1::Txn) -> Result<v1::TxnResult> {
        match outcome {
            RecordedOutcome::Committed { revision } => {
                Ok(v1::TxnResult { seq, outcome: Some(txn_result::Outcome::Committed(revision)) })
            }
            RecordedOutcome::CompareFailed { index, .. } => match txn.compares.get(index as usize) {
                Some(compare) => self.compare_failed(seq, index, self.state.revision, &compare.key.clone()),
                None => {
                    Ok(rejected(seq, txn_result::rejected::Code::StaleSequence, "another transaction had this seq"))
                }
            },
        }
    }

    fn compare_failed(&mut self, seq: u64, index: u32, revision: u64, key: &Bytes) -> Result<v1::TxnResult> {
        let current = self.key_value(key)?;
        let failed = txn_result::CompareFailed { index, current, revision };
        Ok(v1::TxnResult { seq, outcome: Some(txn_result::Outcome::Failed(failed)) })
    }

    /// Applies the changes under new revisions, and returns the last one. If they change nothing, that is the current
    /// revision.
    fn commit(&mut self, changes: Vec<Change>) -> Result<u64> {
        // Each change gets a revision of its own, so that a watch can resume between any two. At earlier feature levels
        // the changes of a transaction share one, and entries of that time must still be applied in that way.
        let first_revision = self.state.revision + 1;
        let has_revision_per_change = self.state.feature_level >= REVISION_PER_CHANGE_LEVEL;
        let mut events = Vec::with_capacity(changes.len());

        for change in changes {
            let index = events.len() as u32;
            let revision = if has_revision_per_change {
                first_revision + u64::from(index)
            } else {
                first_revision
            };

            let event = match change {
                Change::Put { key, value, expires_ms } => self.put(revision, index, key, value, expires_ms)?,
                Change::Delete { key } => match self.object(&key)? {
                    Some(previous) => self.delete(revision, index, key, previous)?,
                    None => continue,
                },
            };
            events.push(v1::Event { time_ms: self.wall_time_ms, ..event });
            self.change_log_marks
                .push(ChangeLogMark { revision, bytes: self.state.change_log_bytes });
        }

        let Some(revision) = events.last().map(|last| last.revision) else {
            return Ok(self.state.revision);
        };

        // The delete of an absent key has no event. The watch ring counts only events against its limit, so it must
        // not be given spare capacity.
        events.shrink_to_fit();
        self.state.revision = revision;
        self.events.push(TxnEvents { revision, events });
        Ok(revision)
    }

    fn put(&mut self, revision: u64, index: u32, key: Bytes, value: Bytes, expires_ms: u64) -> Result<v1::Event> {
        let previous = self.object(&key)?;
        let meta = Meta {
            create_revision: previous.as_ref().map_or(revision, |p| p.meta.create_revision),
            mod_revision: revision,
            version: previous.as_ref().map_or(1, |p| p.meta.version + 1),
            expires_ms,
        };

        self.charge(revision, &key, previous.as_ref(), Some(value.len()));
        self.log_change(revision, index, &key, previous, Some(meta))?;
        self.state.live_keys += u64::from(meta.version == 1);
        self.state.live_bytes += (key.len() + value.len()) as u64;
        if expires_ms != 0 {
            self.batch.put(&key::expiry(expires_ms, &key), b"");
        }

        let object = Object { meta, value: self.store_value(revision, &key, &value) };
        object.encode(&mut self.scratch);
        self.batch.put(&key::current(&key), &self.scratch);
        self.cache.insert(&key, Some(meta));
        self.overlay.insert(key.clone(), Some(object));
        Ok(v1::Event {
            kind: event::Kind::Put as i32,
            key,
            value,
            revision,
            create_revision: meta.create_revision,
            version: meta.version,
            expires_ms,
            ..Default::default()
        })
    }

    /// Writes a large value as a blob. Returns what the current row is to hold.
    fn store_value(&mut self, revision: u64, key: &Bytes, value: &Bytes) -> Value {
        if !blob::is_blob(value, self.state.feature_level) {
            return Value::Inline(value.clone());
        }
        self.batch.put_shared(&key::blob(key, revision), value.clone());
        self.blobs.insert(key.clone(), value.clone());
        Value::Blob { size: value.len() }
    }

    fn delete(&mut self, revision: u64, index: u32, key: Bytes, previous: Object) -> Result<v1::Event> {
        let create_revision = previous.meta.create_revision;
        self.charge(revision, &key, Some(&previous), None);
        self.log_change(revision, index, &key, Some(previous), None)?;
        self.state.live_keys = debit("live_keys", self.state.live_keys, 1)?;
        self.batch.delete(&key::current(&key));
        self.cache.insert(&key, None);
        self.overlay.insert(key.clone(), None);
        Ok(v1::Event {
            kind: event::Kind::Delete as i32,
            key,
            revision,
            create_revision,
            ..Default::default()
        })
    }

    fn charge(&mut self, revision: u64, key: &Bytes, previous: Option<&Object>, value_bytes: Option<usize>) {
        if let Some(charges) = &mut self.charges {
            charges.push((key.clone(), Charge::new(key, revision, previous.map(|p| p.value.size()), value_bytes)));
        }
    }

    /// Writes the undo and event rows of one change. The previous value leaves `live_bytes`, and loses its expiry row.
    fn log_change(
        &mut self,
        revision: u64,
        index: u32,
        key: &Bytes,
        previous: Option<Object>,
        new_meta: Option<Meta>,
    ) -> Result<()> {
        let mut added_bytes = ROW_OVERHEAD_BYTES + key.len() as u64;
        let prev_revision = previous.as_ref().map_or(0, |p| p.meta.mod_revision);
        let create_revision = new_meta
            .or(previous.as_ref().map(|p| p.meta))
            .map_or(revision, |m| m.create_revision);

        let replaces_blob = previous.as_ref().is_some_and(Object::has_blob);
        if let Some(previous) = previous {
            let bytes = (key.len() + previous.value.size()) as u64;
            added_bytes += ROW_OVERHEAD_BYTES + bytes;
            self.state.live_bytes = debit("live_bytes", self.state.live_bytes, bytes)?;
            if previous.meta.expires_ms != 0 {
                self.batch.delete(&key::expiry(previous.meta.expires_ms, key));
            }

            previous.encode(&mut self.scratch);
            self.batch.put(&key::undo(key, revision), &self.scratch);
        }

        self.state.change_log_bytes += added_bytes;
        let row = EventRow {
            delete: new_meta.is_none(),
            create_revision,
            version: new_meta.map_or(0, |m| m.version),
            prev_revision,
            replaces_blob,
            change_log_bytes: self.state.change_log_bytes,
            time_ms: self.wall_time_ms,
            key: key.to_vec(),
        };
        row.encode(&mut self.scratch);
        self.batch.put(&key::event(revision, index), &self.scratch);
        Ok(())
    }

    /// Deletes expired keys in one transaction. Keys written since the leader's scan are kept.
    fn expire(&mut self, keys: Vec<v1::command::ExpiredKey>) -> Result<()> {
        let mut changes: Vec<Change> = Vec::with_capacity(keys.len());
        let mut seen = std::collections::HashSet::new();
        for expired in keys {
            let due = self.meta(&expired.key)?.is_some_and(|m| {
                m.mod_revision == expired.mod_revision && m.expires_ms != 0 && m.expires_ms <= self.state.time_ms
            });
            if due && seen.insert(expired.key.clone()) {
                changes.push(Change::Delete { key: detach(&expired.key) });
            }
        }
        self.commit(changes).map(|_| ())
    }

    /// The quota is freed now, and the rows are deleted later, by [`super::clean`].
    fn compact(&mut self, revision: u64) -> Result<CommandResult> {
        if revision > self.state.revision {
            return Ok(CommandResult::FutureRevision { current: self.state.revision });
        }

        if revision > self.state.compact_revision {
            self.state.change_log_floor = self.change_log_bytes_at(revision)?.max(self.state.change_log_floor);
            self.state.compact_revision = revision;
        }
        Ok(CommandResult::Compacted(self.state.compact_revision))
    }

    /// Returns the running total [`MvccState::change_log_bytes`] immediately after `revision`. Each event row has it.
    fn change_log_bytes_at(&self, revision: u64) -> Result<u64> {
        if revision == self.state.revision {
            return Ok(self.state.change_log_bytes);
        }
        if let Some(mark) = self.change_log_marks.iter().rfind(|mark| mark.revision <= revision) {
            return Ok(mark.bytes);
        }

        let revision = self.last_change_up_to(revision)?;
        let mut bytes = self.state.change_log_floor;
        // The rows of the compact revision must not be read. Each member deletes them at its own time, so members
        // would get different results.
        if revision == self.state.compact_revision {
            return Ok(bytes);
        }

        let mut cursor = self.engine.cursor(&key::event(revision, 0), &key::event(revision + 1, 0))?;
        while let Some((row_key, row)) = cursor.current()? {
            bytes = EventRow::decode(row)
                .ok_or_else(|| Error::bad_row("event", row_key))?
                .change_log_bytes;
            cursor.advance()?;
        }
        Ok(bytes)
    }

    /// Returns the last revision up to `revision` that has events, or else the compact revision. That is `revision`
    /// itself, unless a `RaiseRevision` command has skipped it.
    fn last_change_up_to(&self, revision: u64) -> Result<u64> {
        // A cursor only moves forward, so the last row is found by a binary search.
        let mut low = self.state.compact_revision;
        let mut high = revision;
        while low < high {
            let middle = low.midpoint(high + 1);
            match self.engine.first(&key::event(middle, 0), &key::event(high + 1, 0))? {
                Some(_) => low = middle,
                None => high = middle - 1,
            }
        }
        Ok(low)
    }

    fn set_alarm(&mut self, set: v1::command::SetAlarm) -> Vec<v1::ActiveAlarm> {
        let before = self.state.alarms.len();
        if set.active {
            self.state.alarms.insert(Alarm { member_id: set.member_id, kind: set.kind });
        } else {
            self.state.alarms.retain(|alarm| !clears(&set, alarm));
        }

        self.alarms_changed |= before != self.state.alarms.len();
        self.state.alarms.iter().cloned().map(Into::into).collect()
    }

    /// Returns a key's metadata, from the cache if possible.
    fn meta(&mut self, key: &Bytes) -> Result<Option<Meta>> {
        if let Some(object) = self.overlay.get(key) {
            return Ok(object.as_ref().map(|o| o.meta));
        }
        if let Lookup::Hit(meta) = self.cache.get(key) {
            return Ok(meta);
        }

        let meta = self.object(key)?.map(|o| o.meta);
        self.cache.insert(key, meta);
        Ok(meta)
    }

    fn key_value(&mut self, key: &Bytes) -> Result<Option<v1::KeyValue>> {
        let Some(Object { meta, value }) = self.object(key)? else {
            return Ok(None);
        };

        let value = match value {
            Value::Inline(value) => value,
            Value::Blob { .. } => match self.blobs.entry(key.clone()) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(unknown) => unknown.insert(blob::read(self.engine, key, meta)?.into()).clone(),
            },
        };
        Ok(Some(meta.key_value(detach(key), value)))
    }

    fn object(&mut self, key: &Bytes) -> Result<Option<Object>> {
        if let Some(object) = self.overlay.get(key) {
            return Ok(object.clone());
        }

        let row_key = key::current(key);
        let object = decode_object(&row_key, self.engine.get(&row_key)?)?;
        self.overlay.insert(key.clone(), object.clone());
        Ok(object)
    }
}

fn decode_object(row_key: &[u8], row: Option<Vec<u8>>) -> Result<Option<Object>> {
    row.map(|row| Object::decode(row).ok_or_else(|| Error::bad_row("object", row_key)))
        .transpose()
}

/// Returns whether a command that clears alarms selects `alarm`. Member id 0 and an empty kind are wildcards.
fn clears(set: &command::SetAlarm, alarm: &Alarm) -> bool {
    let matches_member = set.member_id == 0 || set.member_id == alarm.member_id;
    let matches_kind = set.kind.is_empty() || set.kind == alarm.kind;
    matches_member && matches_kind
}

/// Copies a part of a command for an event or a result, which outlive it. A slice would keep the whole log entry in
/// memory, and on a follower the whole message that has carried it.
fn detach(slice: &[u8]) -> Bytes {
    Bytes::copy_from_slice(slice)
}

fn rejected(seq: u64, code: txn_result::rejected::Code, message: &str) -> v1::TxnResult {
    let rejected = txn_result::Rejected {
        code: code as i32,
        message: message.into(),
        is_prefix_quota: false,
    };
    v1::TxnResult { seq, outcome: Some(txn_result::Outcome::Rejected(rejected)) }
}
