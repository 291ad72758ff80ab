//! Finds the memory limit of this process.

use nix::sys::resource::{Resource, getrlimit};

/// A memory limit.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The limit's name, for messages.
    pub source: &'static str,
    pub bytes: u64,
}

impl Limit {
    /// Returns the lowest limit. One that is not set has a value of exbibytes.
    pub fn lowest(flag: Option<u64>) -> Self {
        // These also count stacks, and the address space that the allocator keeps after it has released the memory.
        let rlimit = |resource| getrlimit(resource).ok().map(|(soft, _)| soft / 3 * 2);
        let limits = [
            ("--memory-limit", flag),
            ("the cgroup's memory limit", kuorum_platform::cgroup_memory_limit()),
            ("two thirds of RLIMIT_DATA", rlimit(Resource::RLIMIT_DATA)),
            ("two thirds of RLIMIT_AS", rlimit(Resource::RLIMIT_AS)),
            ("the machine's memory", kuorum_platform::physical_memory()),
        ];
        let limits = limits.map(|(source, bytes)| Limit { source, bytes: bytes.unwrap_or(u64::MAX) });
        limits
            .into_iter()
            .fold(limits[0], |lowest, limit| if limit.bytes < lowest.bytes { limit } else { lowest })
    }
}
