//! Finds the keys whose time to live has ended. Each expired key leaves a tombstone at the start of the expiry table,
//! which RocksDB may keep for days, so a scan skips the part that the last one has found empty.

use bytes::Bytes;
use kuorum_proto::v1::command::ExpiredKey;

use super::{MvccState, key, stat};
use crate::engine::{Cursor, Error, Read, Result};

/// Bounds the values that one expiry command copies into the change log, in one write batch.
const EXPIRE_BYTES_MAX: usize = 1 << 20;

/// What the last scan has seen. It holds for later views of the same database, whichever member has led meanwhile.
#[derive(Default)]
pub struct ExpiryScanner {
    /// No key expired before this time.
    empty_before_ms: u64,
    revision: u64,
    store_time_ms: u64,
}

impl ExpiryScanner {
    /// Returns up to `limit` keys that have expired at `now_ms`, oldest first, with their mod revisions. Their values
    /// have about [`EXPIRE_BYTES_MAX`] at most. A key is returned again until it is deleted.
    pub fn scan(&mut self, view: &dyn Read, now_ms: u64, limit: usize) -> Result<Vec<ExpiredKey>> {
        let state = MvccState::load_counters(view)?;
        let start_ms = self.start_ms(state.revision);
        if start_ms > now_ms {
            return Ok(Vec::new());
        }

        let (start, end) = key::expiry_range(start_ms, now_ms);
        let mut rows = view.cursor(&start, &end)?;
        self.empty_before_ms = current_row(rows.as_mut())?.map_or(now_ms.saturating_add(1), |(at_ms, _)| at_ms);
        self.revision = state.revision;
        self.store_time_ms = state.time_ms;

        read_keys(view, rows.as_mut(), limit)
    }

    /// A put since the last scan may expire in the part that was empty, if its commit was late or its leader's clock is
    /// behind. But its TTL counts from the replicated store time, which never goes back.
    fn start_ms(&self, revision: u64) -> u64 {
        if revision == self.revision {
            self.empty_before_ms
        } else {
            self.empty_before_ms.min(self.store_time_ms)
        }
    }
}

fn read_keys(view: &dyn Read, rows: &mut dyn Cursor, limit: usize) -> Result<Vec<ExpiredKey>> {
    let mut expired = Vec::new();
    let mut bytes = 0;
    while expired.len() < limit && bytes < EXPIRE_BYTES_MAX {
        let Some((_, user_key)) = current_row(rows)? else { break };
        if let Some((meta, size)) = stat(view, user_key)? {
            bytes += size;
            expired.push(ExpiredKey {
                key: Bytes::copy_from_slice(user_key),
                mod_revision: meta.mod_revision,
            });
        }
        rows.advance()?;
    }
    Ok(expired)
}

/// Returns the expiry time and the user key.
fn current_row(rows: &mut dyn Cursor) -> Result<Option<(u64, &[u8])>> {
    let Some((row_key, _)) = rows.current()? else { return Ok(None) };
    key::expiry_parts(row_key)
        .map(Some)
        .ok_or_else(|| Error::bad_row("expiry", row_key))
}
