//! Raft consensus for kuorum's store, built on openraft: a replicated log of opaque commands, traits for log storage
//! and the state machine, the peer transport, and [`Node`], the handle of one member. No other crate depends on
//! openraft.
//!
//! A proposal goes from [`Node::propose`] to the Raft core, then concurrently to the log IO thread (group commit) and
//! to each follower's append stream. Once it is committed, the apply worker applies it in a batch and responds to the
//! proposer. Only the append waits for the fsync.

mod admin;
mod announcements;
pub mod config;
mod disk_stall;
mod failover;
mod ids;
mod lag;
mod leader_link;
mod log_io;
mod log_store;
mod machine;
pub mod memory;
mod monitor;
pub mod network;
pub mod node;
mod peers;
pub mod ports;
mod read;
mod runtime;
mod saved_vote;
mod shutdown_log;
mod snapshot;
pub mod suite;
mod tail;
pub mod threads;
mod transfer;
mod types;
pub mod wire;

pub use admin::Unavailable;
pub use config::{ConfigError, NodeConfig};
pub use lag::{Follower, Lag};
pub use node::{AdminError, Leader, Node, Proposal, ProposeError, ReadError, StartError, Status};
pub use shutdown_log::is_shutdown_noise;
pub use transfer::{Direction, Transfer, TransferCount};

use ports::NodeId;
use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
};

/// Derives the cluster id from `--initial-cluster-token`. Never 0.
pub fn cluster_id(token: &str) -> u64 {
    ids::hash(&[token.as_bytes()])
}

/// Derives a member id, identically on every machine. Initial members pass a `salt` of 0. A member added later needs an
/// id that was never used, and passes a unique `salt` (a random number or the time). Never 0.
pub fn member_id(cluster_id: u64, name: &str, salt: u64) -> NodeId {
    ids::hash(&[&cluster_id.to_be_bytes(), name.as_bytes(), &salt.to_be_bytes()])
}

/// Runs a call that may block on disk IO without starving this thread's other tasks. See [`catch_panic`].
fn blocking<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    may_block(|| catch_panic(call))
}

/// Moves this thread's other tasks to another worker while `call` runs.
pub fn may_block<T>(call: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        _ => call(),
    }
}

/// Calls the log storage or state machine and converts a panic into an error. Their errors are fatal and make the
/// process exit, whereas a panic would end only one task and leave a leader that never applies. The callee is not used
/// again afterwards.
fn catch_panic<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str));
        Err(io::Error::other(format!("panic: {}", message.unwrap_or("unknown cause"))))
    })
}
