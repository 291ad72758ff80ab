//! At-most-once semantics through client sessions, as in the Raft dissertation. The outcomes of each client's recent
//! transactions are recorded, so that a retry returns the original result. The table is replicated, and bounded in
//! clients and in results.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint};

use super::key;
use crate::engine::{Batch, Error, Read, Result};

/// Maximum tracked front-ends. Further clients are rejected until idle ones are evicted.
pub const CLIENTS_MAX: usize = 4_096;
/// Maximum results kept per client. A client releases them with `acked_below`, and is rejected at this limit.
pub const RESULTS_PER_CLIENT_MAX: usize = 8_192;
/// A client idle for this long is evicted. Far longer than any request, so that no retry can still be in flight.
pub const CLIENT_IDLE_MS: u64 = 15 * 60 * 1000;
/// Bytes of a client id: a UUID.
pub const CLIENT_ID_BYTES: usize = 16;

/// The recorded outcome of a transaction. Rejections are not recorded, because they had no effect and a retry may
/// succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordedOutcome {
    Committed { revision: u64 },
    CompareFailed { index: u32, revision: u64 },
}

#[derive(Debug, Default, PartialEq, Eq)]
struct ClientSession {
    last_ms: u64,
    acked_below: u64,
    /// By sequence number; all are at or above `acked_below`.
    results: BTreeMap<u64, RecordedOutcome>,
}

/// The result of looking up a sequence number.
#[derive(Debug, PartialEq, Eq)]
pub enum SeqStatus {
    /// Never seen: apply it.
    New,
    /// Applied before, with this outcome.
    Applied(RecordedOutcome),
    /// Below the client's `acked_below`.
    Stale,
    /// The limit on clients, or on this client's results, is reached.
    Full,
}

/// Ids of the clients that are idle at `time_ms`.
pub fn idle_clients(engine: &dyn Read, time_ms: u64) -> Result<Vec<Bytes>> {
    let table = ClientTable::load(engine)?;
    let idle = table.clients.into_iter().filter(|(_, client)| client.is_idle(time_ms));
    Ok(idle.map(|(id, _)| id).collect())
}

/// All clients' results.
#[derive(Debug, Default)]
pub struct ClientTable {
    clients: HashMap<Bytes, ClientSession>,
    /// Changed since the last [`ClientTable::save`].
    dirty: BTreeSet<Bytes>,
}

impl ClientTable {
    pub(super) fn load(engine: &dyn Read) -> Result<Self> {
        let mut table = Self::default();
        let (start, end) = key::client_table();
        let mut cursor = engine.cursor(&start, &end)?;
        while let Some((row_key, row)) = cursor.current()? {
            let client = ClientSession::decode(row).ok_or_else(|| Error::bad_row("client", row_key))?;
            table.clients.insert(Bytes::copy_from_slice(&row_key[1..]), client);
            cursor.advance()?;
        }
        Ok(table)
    }

    /// Discards the results that the client has acknowledged, and looks up a sequence number.
    pub fn check(&mut self, id: &Bytes, acked_below: u64, seq: u64, time_ms: u64) -> SeqStatus {
        if !self.clients.contains_key(id) {
            if self.clients.len() >= CLIENTS_MAX {
                return SeqStatus::Full;
            }
            // A copy: a slice of a log entry would keep the whole entry in memory.
            self.clients.insert(Bytes::copy_from_slice(id), ClientSession::default());
        }

        let Some(client) = self.clients.get_mut(id) else {
            return SeqStatus::Full;
        };

        client.last_ms = time_ms;
        if acked_below > client.acked_below {
            client.acked_below = acked_below;
            client.results = client.results.split_off(&acked_below);
        }

        let status = match client.results.get(&seq) {
            Some(outcome) => SeqStatus::Applied(*outcome),
            None if seq < client.acked_below => SeqStatus::Stale,
            None if client.results.len() >= RESULTS_PER_CLIENT_MAX => SeqStatus::Full,
            None => SeqStatus::New,
        };
        if !self.dirty.contains(id) {
            self.dirty.insert(Bytes::copy_from_slice(id));
        }
        status
    }

    pub fn record(&mut self, id: &Bytes, seq: u64, outcome: RecordedOutcome) {
        if let Some(client) = self.clients.get_mut(id) {
            client.results.insert(seq, outcome);
        }
    }

    pub fn evict_if_idle(&mut self, id: &Bytes, time_ms: u64) {
        // Check again, because the client may have become active since the proposal.
        if self.clients.get(id).is_some_and(|client| client.is_idle(time_ms)) {
            self.clients.remove(id);
            self.dirty.insert(id.clone());
        }
    }

    /// Writes one row per changed client, regardless of how many transactions it had in the batch.
    pub(super) fn save(&mut self, batch: &mut Batch, scratch: &mut Vec<u8>) {
        while let Some(id) = self.dirty.pop_first() {
            match self.clients.get(&id) {
                Some(client) => {
                    client.encode(scratch);
                    batch.put(&key::client(&id), scratch);
                }
                None => batch.delete(&key::client(&id)),
            }
        }
    }
}

impl ClientSession {
    fn is_idle(&self, time_ms: u64) -> bool {
        self.last_ms.saturating_add(CLIENT_IDLE_MS) <= time_ms
    }

    /// Varints, sequence numbers relative to `acked_below`: some 9 bytes per result, written once per batch.
    fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        encode_varint(self.last_ms, out);
        encode_varint(self.acked_below, out);

        for (seq, outcome) in &self.results {
            encode_varint(seq - self.acked_below, out);

            // The tag is 0 for a commit, and otherwise one more than the index of the compare that failed.
            let (tag, revision) = match outcome {
                RecordedOutcome::Committed { revision } => (0, revision),
                RecordedOutcome::CompareFailed { index, revision } => (u64::from(*index) + 1, revision),
            };
            encode_varint(tag, out);
            encode_varint(*revision, out);
        }
    }

    fn decode(mut row: &[u8]) -> Option<Self> {
        let next = |row: &mut &[u8]| decode_varint(row).ok();
        let mut client = Self {
            last_ms: next(&mut row)?,
            acked_below: next(&mut row)?,
            results: BTreeMap::new(),
        };

        while row.has_remaining() {
            let seq = client.acked_below.checked_add(next(&mut row)?)?;
            let tag = next(&mut row)?;
            let revision = next(&mut row)?;
            let outcome = match tag {
                0 => RecordedOutcome::Committed { revision },
                _ => RecordedOutcome::CompareFailed { index: u32::try_from(tag - 1).ok()?, revision },
            };
            client.results.insert(seq, outcome);
        }
        Some(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Bytes = Bytes::from_static(b"0123456789abcdef");

    #[test]
    fn result_is_kept_until_acknowledged() {
        let mut table = ClientTable::default();
        assert_eq!(table.check(&ID, 0, 5, 1), SeqStatus::New);
        table.record(&ID, 5, RecordedOutcome::Committed { revision: 9 });
        assert_eq!(table.check(&ID, 5, 5, 2), SeqStatus::Applied(RecordedOutcome::Committed { revision: 9 }));
        assert_eq!(table.check(&ID, 6, 6, 3), SeqStatus::New);
        assert_eq!(table.check(&ID, 0, 5, 4), SeqStatus::Stale, "acked_below never goes back");
    }

    #[test]
    fn client_without_acknowledgements_hits_result_limit() {
        let mut table = ClientTable::default();
        for seq in 0..RESULTS_PER_CLIENT_MAX as u64 {
            assert_eq!(table.check(&ID, 0, seq, 1), SeqStatus::New);
            table.record(&ID, seq, RecordedOutcome::CompareFailed { index: 0, revision: seq });
        }
        assert_eq!(table.check(&ID, 0, 1 << 40, 1), SeqStatus::Full);
        assert_eq!(table.check(&ID, 1, 1 << 40, 1), SeqStatus::New);
    }

    #[test]
    fn only_idle_clients_are_evicted() {
        let mut table = ClientTable::default();
        table.check(&ID, 0, 1, 1_000);
        table.evict_if_idle(&ID, CLIENT_IDLE_MS);
        assert_eq!(table.clients.len(), 1);
        table.evict_if_idle(&ID, 1_000 + CLIENT_IDLE_MS);
        assert_eq!(table.clients.len(), 0);
    }

    #[test]
    fn rows_round_trip() {
        let mut client = ClientSession { last_ms: 7, acked_below: 100, results: BTreeMap::new() };
        client.results.insert(100, RecordedOutcome::Committed { revision: 1 << 50 });
        client
            .results
            .insert(4_000, RecordedOutcome::CompareFailed { index: 3, revision: 2 });

        let mut row = Vec::new();
        client.encode(&mut row);
        assert_eq!(ClientSession::decode(&row), Some(client));
        assert_eq!(ClientSession::decode(&row[..row.len() - 1]), None);
    }
}
