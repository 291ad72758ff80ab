//! A replicated MVCC key-value store. It has no knowledge of Kubernetes kinds. [`run`] runs a cluster member, and
//! [`Embedded`] runs one inside another process.
//!
//! Each module depends only on those above it, and on [`engine`], the crate that owns the member's files.

// Clocks and timers.
mod timing;

// Settings: certificates, flags, and the errors that stop a member.
pub mod tls;

pub mod config;

mod error;

// The state: transactions, their events, and Raft's state machine over both.
pub mod mvcc;

mod watch;

mod machine;

// Callers: their connections, and the limits of those that are confined to a prefix.
mod transport;

mod tenant;

// The cluster: writes and reads through Raft, its lineage of revisions, and its snapshot files.
mod consensus;

mod history;

pub mod snapshot;

// The member: what it serves, how it first starts, what it does in the background, and the assembly of it all.
mod service;

mod metrics;

mod bootstrap;

mod tasks;

mod member;

#[cfg(test)]
mod tests;

pub use kuorum_raft::is_shutdown_noise;
pub use kuorum_raft::ports::NO_DIRECTORY;
pub use kuorum_storage_engine as engine;
pub use kuorum_storage_engine::data_dir::DataDir;

pub use self::config::Config;
pub use self::error::{Error, Result};
pub use self::member::embedded::{Connector, Embedded};
pub use self::member::{Readiness, run, run_on};
pub use self::metrics::{METRICS_TABLE, recorder as metrics_recorder};
pub use self::service::ETCD_VERSION;
pub use self::timing::wall_clock_ms;
pub use self::tls::subject;
pub use self::transport::platform;
