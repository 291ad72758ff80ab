//! The peer transport: protobuf over gRPC, with one pipelined append stream per follower. Its server side is
//! [`crate::service`].

mod addresses;
pub(crate) mod client;
mod exchange;
mod pacing;
pub(crate) mod snapshot;

use std::time::Duration;

pub(crate) use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::v1;
use tonic::transport::Endpoint;

use crate::{
    ports,
    types::{Entry, LogId, Vote},
    wire::MissingField,
};

/// The highest term or index in a message. No cluster comes near it, and counting on from it does not overflow.
pub(crate) const TERM_OR_INDEX_MAX: u64 = i64::MAX as u64;

/// Maximum in-flight append requests per follower.
const APPEND_WINDOW: usize = 64;
/// Maximum in-flight payload bytes per follower. Bounds memory on the leader, and on a follower with a slow disk.
const APPEND_WINDOW_BYTES: usize = 8 << 20;

/// A member that does not accept a connection within this time counts as down. Raft retries.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval and the timeout of keepalive pings, which close the connections to a partitioned peer.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// HTTP/2 flow-control window, per stream and per connection: a few batches of entries in flight.
const WINDOW_BYTES: u32 = 4 << 20;

/// Applies the timeouts, keepalives and flow-control windows of a connection between members. Every
/// [`ports::Connector`] uses it.
pub fn tune(endpoint: Endpoint) -> Endpoint {
    let endpoint = tune_without_pings(endpoint);
    endpoint
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
}

/// Like [`tune`], for a snapshot, behind which a ping could wait for any time.
pub fn tune_without_pings(endpoint: Endpoint) -> Endpoint {
    endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
}

/// Request metadata: the cluster, sender and recipient ids. Member ids come with their data directory id, if known,
/// because the same id with a different directory is a different member.
pub mod header {
    /// The cluster's id.
    pub const CLUSTER: &str = "kuorum-cluster";
    /// The sender's id.
    pub const FROM: &str = "kuorum-from";
    /// The recipient's id.
    pub const TO: &str = "kuorum-to";
    /// The id of the sender's data directory.
    pub const FROM_DIRECTORY: &str = "kuorum-from-directory";
    /// The id of the recipient's data directory.
    pub const TO_DIRECTORY: &str = "kuorum-to-directory";
    /// Marks an append stream whose requests only ask whether the recipient has voted for a newer leader.
    pub const READS: &str = "kuorum-reads";
    /// Marks an append stream whose sender wants to be told while a request is still arriving.
    pub const PROGRESS: &str = "kuorum-progress";
}

pub(crate) fn id_to_wire(id: LogId) -> v1::LogId {
    ports::LogId::from(id).into()
}

pub(crate) fn id_from_wire(id: v1::LogId) -> LogId {
    ports::LogId::from(id).into()
}

pub(crate) fn vote_to_wire(vote: Vote) -> v1::VoteState {
    ports::Vote::from(vote).into()
}

pub(crate) fn vote_from_wire(vote: Option<v1::VoteState>) -> Result<Vote, InvalidVote> {
    let vote = vote.ok_or(MissingField("vote"))?;
    if vote.term > TERM_OR_INDEX_MAX {
        return Err(InvalidVote::Term(vote.term));
    }
    Ok(ports::Vote::from(vote).into())
}

/// Why the vote in a request or a response is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidVote {
    #[error(transparent)]
    Missing(#[from] MissingField),
    #[error("term {0} is out of range")]
    Term(u64),
}

fn entry_to_wire(entry: Entry) -> v1::LogEntry {
    ports::LogEntry::from(entry).into()
}
