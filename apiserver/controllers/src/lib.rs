//! The controllers that run inside a front-end, and the bootstrap of a cluster.
//!
//! Read [`runtime`] first, and then [`service_account`], which is the smallest controller. [`selection`] lists those
//! that run on the leader only, and [`background`] those that run on every front-end.

pub mod address_repair;
pub mod api_services;
mod background;
pub mod bootstrap;
mod ca_file;
mod caches;
mod changes;
mod cluster_role_aggregation;
mod context;
mod coordinated_election;
pub mod crds;
mod error;
mod events;
mod expiry;
mod extension_objects;
pub mod extension_servers;
pub mod extension_trust;
pub mod flow_control;
mod garbage_collector;
mod leader;
pub mod legacy_tokens;
mod namespace;
mod pod_collector;
mod policy_status;
mod protection;
mod requests;
mod resource_quota;
mod root_ca;
mod runtime;
mod secret_tokens;
mod selection;
mod service_account;
mod service_cidr;
pub mod service_ranges;
mod storage_migration;
mod storage_versions;

pub use background::start;
use error::ControllerError;
pub use selection::{Controllers, LEASE, Selection};
