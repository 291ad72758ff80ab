//! Refuses messages that no correct member sends. openraft relies on these properties: without them it panics, or
//! stores a log that it cannot open again.

use tonic::Status;

use crate::types::{LogId, Vote};

/// The highest term or index. No cluster comes near it, and counting on from it does not overflow.
const NUMBER_MAX: u64 = i64::MAX as u64;

pub(super) fn check_range(name: &str, number: u64) -> Result<(), Status> {
    if number > NUMBER_MAX {
        return Err(Status::invalid_argument(format!("{name} {number} is out of range")));
    }
    Ok(())
}

/// Checks that `vote` is that of an elected leader, whose log can hold `ids` in this order.
pub(super) fn check_leader_log(vote: Vote, ids: impl IntoIterator<Item = LogId>) -> Result<(), Status> {
    if !vote.committed {
        return Err(Status::invalid_argument("the sender was not elected"));
    }

    let mut previous = None;
    for id in ids {
        check_range("index", id.index)?;
        if id.leader_id > vote.leader_id {
            return Err(Status::invalid_argument("an entry is newer than its sender's vote"));
        }
        if Some(id) < previous {
            return Err(Status::invalid_argument("entry terms do not ascend"));
        }
        previous = Some(id);
    }
    Ok(())
}
