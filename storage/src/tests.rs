//! In-process tests of whole members: the contract on every backend, roles, crashes, membership and benchmarks.

mod bootstrap;
mod builder;
mod catch_up;
mod clock;
mod cluster;
mod contract;
mod corrupt;
mod crash;
mod damaged_files;
mod etcd_api;
mod feature_levels;
mod format;
mod fuzz;
mod history;
mod inspect;
mod monitoring;
mod prefixes;
mod quota;
mod roles;
mod snapshots;
mod speed;
mod version_guard;
