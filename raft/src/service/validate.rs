//! Refuses messages that no correct member sends. openraft relies on these properties: without them it panics, or
//! stores a log that it cannot open again.

use tonic::Status;

use crate::{
    network::TERM_OR_INDEX_MAX,
    types::{LogId, Vote},
};

/// Checks that `vote` is that of an elected leader, whose log can hold `ids` in this order.
pub(super) fn check_leader_log(vote: Vote, ids: impl IntoIterator<Item = LogId>) -> Result<(), Status> {
    if !vote.committed {
        return Err(Status::invalid_argument("the sender was not elected"));
    }

    let mut previous = None;
    for id in ids {
        if id.index > TERM_OR_INDEX_MAX {
            return Err(Status::invalid_argument(format!("index {} is out of range", id.index)));
        }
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
