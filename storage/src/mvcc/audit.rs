//! The invariants whose check reads the whole state. The simulation and the model tests run it, and members do not.

use kuorum_raft::invariant::Violation;

use super::{Bounds, ChangeLogReader, EventQuery, MvccState, PrefixEnds, Result, footprints};
use crate::engine::{Error as EngineError, Read};

/// Checks that the counters equal a recount, and that the change log and the keys' rows describe the same changes.
///
/// # Errors
/// The first difference, or a value that an event refers to and that is missing.
pub fn audit(view: &dyn Read) -> Result<()> {
    let mut live_keys = 0;
    let mut live_bytes = 0;
    let mut change_log_bytes = 0;
    let mut changes = 0;
    let state = footprints(view, &Bounds::everything(), 0, &PrefixEnds::default(), |_, footprint| {
        live_keys += u64::from(footprint.exists);
        live_bytes += footprint.bytes;
        change_log_bytes += footprint.change_log_bytes;
        changes += footprint.writes;
        true
    })?;

    check_count("live_keys", state.live_keys, live_keys)?;
    check_count("live_bytes", state.live_bytes, live_bytes)?;
    check_count("the size of the change log", state.change_log_bytes - state.change_log_floor, change_log_bytes)?;
    check_count("the number of events", count_events(view, &state)?, changes)
}

/// Reads each event with its value and the previous one.
fn count_events(view: &dyn Read, state: &MvccState) -> Result<u64> {
    let MvccState { revision, compact_revision, .. } = *state;
    let query = EventQuery::new(b"", compact_revision, revision).with_previous();
    let mut reader = ChangeLogReader::new(view, query, revision, compact_revision)?;

    let mut events = 0;
    while let Some(txn) = reader.next_txn()? {
        events += txn.events.len() as u64;
    }
    Ok(events)
}

fn check_count(name: &str, stored: u64, recounted: u64) -> Result<()> {
    if stored == recounted {
        return Ok(());
    }
    let values = format!("{name} is {stored}, and the rows add up to {recounted}");
    Err(EngineError::from(Violation::new("accounts match the rows", values)).into())
}
