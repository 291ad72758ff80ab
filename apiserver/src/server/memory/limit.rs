//! Finds the memory limit of this process, from its cgroups and resource limits.

use nix::sys::resource::{Resource, getrlimit};

/// Values from here up mean that there is no limit: `RLIM_INFINITY`, and cgroup v1's page-aligned `i64::MAX`.
const UNLIMITED: u64 = 1 << 62;

/// A memory limit.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The limit's name, for messages.
    pub source: &'static str,
    pub bytes: u64,
}

impl Limit {
    /// Returns the lowest limit, if there is any.
    pub fn lowest() -> Option<Self> {
        let rlimit = |resource| getrlimit(resource).ok().map(|(soft, _)| soft);
        let limits = [
            ("the cgroup's memory limit", kuorum_platform::cgroup_memory_limit()),
            ("RLIMIT_DATA", rlimit(Resource::RLIMIT_DATA)),
            ("RLIMIT_AS", rlimit(Resource::RLIMIT_AS)),
        ];
        let limits = limits.into_iter().filter_map(|(source, bytes)| Some(Limit { source, bytes: bytes? }));
        limits.filter(|limit| limit.bytes < UNLIMITED).min_by_key(|limit| limit.bytes)
    }
}
