//! Maps errors to gRPC statuses. The caller gets a summary and the details are logged.

use kuorum_raft::{AdminError, ProposeError, ReadError};
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::{engine, mvcc};

/// Metadata key of an error whose request has reached no leader, and is therefore safe to repeat.
const NO_LEADER_KEY: &str = "kuorum-no-leader";
pub const NO_LEADER: &str = "no leader";

pub fn no_leader() -> Status {
    leader_not_reached(NO_LEADER)
}

pub fn leadership_changing() -> Status {
    leader_not_reached("leadership is changing")
}

fn leader_not_reached(message: &str) -> Status {
    let mut status = Status::unavailable(message);
    status.metadata_mut().insert(NO_LEADER_KEY, MetadataValue::from_static("1"));
    status
}

/// Returns whether a request has failed before it reached a leader, here or at the member that it was forwarded to.
pub fn has_reached_no_leader(status: &Status) -> bool {
    status.metadata().contains_key(NO_LEADER_KEY)
}

pub fn from_mvcc(error: mvcc::Error) -> Status {
    match error {
        mvcc::Error::Compacted { .. } => Status::out_of_range(error.to_string()),
        mvcc::Error::Future { .. } => Status::unavailable(error.to_string()),
        mvcc::Error::Engine(error) => from_engine(error),
    }
}

pub fn from_engine(error: engine::Error) -> Status {
    if let engine::Error::Corrupt(_) = error {
        // The member stops, and logs the cause once.
        return Status::data_loss("the member's data is corrupt");
    }

    tracing::error!(%error, "storage engine failed; returning an error to the client");
    match error {
        engine::Error::NotFound(_) => Status::not_found(error.to_string()),
        _ => Status::internal("the member's storage failed"),
    }
}

pub fn from_read(error: ReadError) -> Status {
    Status::unavailable(error.to_string())
}

pub fn from_propose(error: ProposeError) -> Status {
    match error {
        ProposeError::NotLeader(leader) => not_leader(leader.map(|l| l.member.name)),
        // The outcome is unknown, so avoid codes that clients retry automatically.
        ProposeError::OutcomeUnknown => Status::unknown(error.to_string()),
        ProposeError::TooLarge(_) => Status::invalid_argument(error.to_string()),
        ProposeError::FeatureLevel(message) => Status::failed_precondition(message),
        ProposeError::Stopped => Status::unknown(error.to_string()),
    }
}

pub fn from_admin(error: AdminError) -> Status {
    match error {
        AdminError::NotLeader(leader) => not_leader(leader.map(|l| l.member.name)),
        AdminError::NotAMember(_) => Status::not_found(error.to_string()),
        AdminError::Exists(message) => Status::already_exists(message),
        AdminError::Rejected(message) => Status::failed_precondition(message),
        AdminError::Stopped => Status::unavailable(error.to_string()),
    }
}

fn not_leader(leader: Option<String>) -> Status {
    match leader {
        Some(name) => Status::unavailable(format!("not the leader; the leader is {name}")),
        None => no_leader(),
    }
}

/// Maps a panicked request task to INTERNAL. The panic is a bug, but is not fatal to the member.
pub fn from_join(error: tokio::task::JoinError) -> Status {
    tracing::error!(%error, "request task failed; returning an error to the client");
    Status::internal("internal error")
}
