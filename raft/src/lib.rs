//! Raft consensus for kuorum's store, built on openraft: a replicated log of opaque commands, traits for log storage
//! and the state machine, the peer transport, and [`Node`], the handle of one member. No other crate depends on
//! openraft.
//!
//! A proposal goes from [`Node::propose`] to the Raft core, then concurrently to the log IO thread (group commit) and
//! to each follower's append stream. Once it is committed, the apply worker applies it in a batch and responds to the
//! proposer. Only the append waits for the fsync.
//!
//! The modules are listed in groups, and depend only on those of earlier groups.

// The interfaces to the host and its runtime.
pub mod invariant;
pub mod ports;
mod shutdown_log;
pub mod threads;

// Plain data, and its forms for openraft and the wire.
pub mod config;
mod damage;
mod ids;
mod status;
mod types;
pub mod wire;

// The errors, and the state that the later modules share.
mod core_state;
mod error;
mod fatal;
mod observed;
mod snapshot;

// The log, and the client side of the transport, which openraft calls.
mod log_store;
pub mod network;

// The state machine, which completes the type of the Raft core.
mod machine;

// Reads and background tasks, which call the Raft core, and the storage without a core.
pub mod adapters;
mod leadership;
mod monitor;
mod read;

// The server side of the transport.
mod service;

// The handle that assembles them all.
mod node;

pub use config::{ConfigError, NodeConfig};
pub use error::{AdminError, ProposeError, ReadError, StartError};
pub use ids::{cluster_id, member_id};
pub use monitor::lag::{Follower, Lag};
pub use node::{Node, PROPOSAL_BYTES_MAX, Proposal, Unavailable};
pub use observed::elections::Election;
pub use observed::latency::Latency;
pub use observed::subscribers::CommitSubscription;
pub use observed::transfer::{Direction, Transfer, TransferCount};
pub use service::{RaftService, WithProgress};
pub use shutdown_log::is_shutdown_noise;
pub use snapshot::last_snapshot_entry;
pub use status::{Leader, Status};
pub use threads::may_block;
