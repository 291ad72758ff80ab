//! The gRPC services: `Store` for front-ends, `Cluster` and `Bootstrap` for operators and members, and the operational
//! part of etcd's API. They translate requests and contain no storage logic.

mod backup;
mod bootstrap;
mod changes;
mod clock_skew;
mod cluster;
mod defragment;
mod etcd;
mod feature_level;
mod front_ends;
mod inspect;
mod kubernetes_version;
mod prefixes;
mod progress;
mod range;
mod reports;
mod session;
mod slowness;
mod snapshot;
mod status;
mod store;
mod subscriber;
mod version_guard;
mod write;

pub use backup::Backups;
pub use bootstrap::{authorize_meet, is_forwarded};
pub use cluster::ClusterService;
pub use etcd::{ETCD_API_VERSION, ETCD_VERSION, etcd_routes};
pub use progress::{full_disk, stalled_disk, stalled_replication};
pub use reports::Reports;
pub use slowness::Slowness;
pub use store::StoreService;
pub use write::{Peering, observe_arrivals};
