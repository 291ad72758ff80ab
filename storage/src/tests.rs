//! Tests of whole members, in one process.
//!
//! Nearly all run on tokio's paused clock and a network in memory. The clock moves only while no member has work, so a
//! timeout takes no time, and a busy machine cannot cause one. Files and RocksDB are real.

mod bootstrap;
mod builder;
mod catch_up;
mod clock;
mod cluster;
mod contract;
mod corrupt;
mod crash;
mod damaged_files;
mod embedded;
mod etcd_api;
mod fair_share;
mod feature_levels;
mod format;
mod forwarding;
mod fuzz;
mod history;
mod incomplete_copies;
mod inspect;
mod monitoring;
mod network;
mod pki;
mod plaintext;
mod prefix_ends;
mod prefix_quota;
mod prefixes;
mod quota;
mod resumed_sessions;
mod roles;
mod skips;
mod snapshots;
mod tenants;
mod version_guard;
