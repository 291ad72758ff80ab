//! Adds replication lag, snapshot transfers, elections and disk space to a member's status.

use kuorum_proto::v1::{self, Follower, SnapshotTransfer, StatusResponse};
use kuorum_raft::ports::{DiskSpace, DiskStatus};
use kuorum_raft::{Direction, Election, Node, Transfer};

use crate::mvcc::Alarm;

/// Describes the problem if a write to the log hangs.
pub fn stalled_disk(node: &Node) -> Option<String> {
    node.is_disk_stalled()
        .then(|| "the disk is stalled: an fsync of the raft log hangs".to_owned())
}

/// Describes the problem if this member is behind the commit index and makes no progress, or leads a majority that
/// makes none.
pub fn stalled_replication(node: &Node) -> Option<String> {
    let lag = node.lag();
    let is_stalled = |id| {
        lag.followers
            .iter()
            .any(|follower| follower.id == id && follower.error.is_some())
    };
    let stored = node.status().borrow().membership.clone();
    if !lag.followers.is_empty() && !stored.membership.is_quorum(|id| !is_stalled(id)) {
        return Some("this leader cannot commit: replication to too many members is stalled".to_owned());
    }

    let problem = if node.is_leader() {
        "this leader cannot apply entries"
    } else {
        "cannot catch up with the leader"
    };
    lag.error.map(|error| format!("{problem}: {error}"))
}

/// Describes the problem if the disk's reserve is in use, or a write has found no space.
pub fn full_disk(node: &Node) -> Option<String> {
    let (free, reserve) = node.disk().bytes();
    (node.disk().get() != DiskSpace::Sufficient).then(|| {
        let inodes = node
            .disk()
            .free_inodes()
            .map(|free| format!("; {free} inodes are free"))
            .unwrap_or_default();
        format!("the disk is full: {free} bytes are free, the reserve is {reserve}{inodes}")
    })
}

/// Fills in the replication lag, snapshot transfers, disk space, and the errors and alarms that follow from them.
pub(super) fn fill_status(node: &Node, status: &mut StatusResponse) {
    let lag = node.lag();
    status.behind_entries = lag.entries;
    status.transfers = node.transfers().into_iter().map(transfer_to_wire).collect();

    let follower = |follower: kuorum_raft::Follower| Follower {
        member_id: follower.id,
        name: follower.name,
        behind_entries: follower.entries,
        error: follower.error.unwrap_or_default(),
        ..Follower::default()
    };
    status.followers = lag.followers.into_iter().map(follower).collect();

    let (free, reserve) = node.disk().bytes();
    let is_measured = free != DiskStatus::UNLIMITED;
    if is_measured {
        status.disk_free_bytes = free;
        status.disk_reserve_bytes = reserve;
    }

    let problems = [stalled_disk(node), stalled_replication(node), full_disk(node)];
    status.errors.extend(problems.into_iter().flatten());

    let full = format!("{}:{}", node.id(), Alarm::NO_SPACE);
    if node.disk().get() != DiskSpace::Sufficient && !status.alarms.contains(&full) {
        status.alarms.push(full);
    }
}

pub(super) fn election_to_wire(election: Election) -> v1::Election {
    let Election { term, leader, previous_leader, cause, at } = election;
    v1::Election {
        term,
        leader,
        previous_leader,
        cause,
        age_ms: at.elapsed().as_millis() as u64,
    }
}

fn transfer_to_wire(transfer: Transfer) -> SnapshotTransfer {
    SnapshotTransfer {
        sending: transfer.direction == Direction::Sending,
        member_id: transfer.peer,
        name: transfer.name,
        bytes_done: transfer.bytes_done,
        bytes_total: transfer.bytes_total,
        last_index: transfer.last_index,
        error: transfer.error.unwrap_or_default(),
    }
}
