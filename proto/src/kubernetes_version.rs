//! The keys that a raise of a cluster's Kubernetes version changes, relative to its prefix.

pub use crate::prefix::VERSION_GUARD_KEY;

/// The version that the cluster serves.
pub const VERSION_KEY: &str = "kuorum/cluster/version";
/// Exists if a restore has lowered the version. `--emulated-version` then does not raise it again.
pub const ROLLBACK_KEY: &str = "kuorum/cluster/rollback";
/// A precondition of writes, so that a front-end that has missed the raise cannot write.
pub const ADMISSION_EPOCH_KEY: &str = "kuorum/admission/epoch";
