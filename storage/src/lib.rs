//! A replicated MVCC key-value store. It has no knowledge of Kubernetes kinds.
//!
//! `engine` persists data, `mvcc` evaluates transactions, `machine` combines them into the Raft state machine, `watch`
//! fans out events, `service` implements gRPC, and `member` wires everything together. [`run`] runs a cluster member
//! and [`Embedded`] runs one inside another process.

mod bootstrap;
mod bootstrap_server;
mod clock;
pub mod config;
pub mod confinement;
mod connect;
mod corruption_check;
mod data_dir;
mod disk;
mod embedded;
pub mod engine;
mod error;
mod expiry;
mod feature_level;
mod fence;
mod history;
mod housekeeping;
mod listen;
pub mod local_snapshot;
mod lone_founder;
pub mod machine;
mod member;
mod metrics;
pub mod mvcc;
mod peer_report;
pub mod platform;
mod propose;
mod quota;
mod readiness;
mod scratch;
mod service;
pub mod snapshot;
mod snapshot_check;
pub mod suite;
#[cfg(test)]
mod tests;
mod throttle;
mod tls;
pub mod watch;

pub use self::metrics::METRICS_TABLE;
pub use clock::wall_clock_ms;
pub use config::Config;
pub use data_dir::DataDir;
pub use embedded::{Connector, Embedded};
pub use error::{Error, Result};
pub use kuorum_raft::is_shutdown_noise;
pub use member::{MESSAGE_BYTES_MAX, run, run_on};
pub use readiness::Readiness;
pub use service::ETCD_VERSION;
