//! The functions of `linux.rs` on other systems. What an operator has to ask for is an error, and tuning is left out.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;

/// Does nothing, because there are no transparent huge pages.
pub fn disable_huge_pages() {}

/// Returns no limit, because there are no cgroups.
pub fn cgroup_memory_limit() -> Option<u64> {
    None
}

/// Returns no size.
pub fn physical_memory() -> Option<u64> {
    None
}

/// Returns no metrics.
pub fn process_metrics() -> Vec<(&'static str, f64)> {
    Vec::new()
}

/// Fails as on a file system that cannot preallocate.
pub fn preallocate(_file: &File, _bytes: u64) -> io::Result<()> {
    needs_linux("preallocation")
}

/// Fails, because a socket does not report its protocol.
pub fn is_tcp_listener(_socket: impl AsFd) -> io::Result<bool> {
    needs_linux("socket activation")
}

/// Fails, because `SO_REUSEPORT` alone does not direct connections to a successor.
pub fn share_port(_socket: impl AsFd) -> io::Result<()> {
    needs_linux("port sharing")
}

/// Finds none, because no port is shared.
pub fn has_other_listener(_socket: impl AsFd) -> bool {
    false
}

/// Fails like [`share_port`].
pub fn prefer_second_listener(_socket: impl AsFd) -> io::Result<()> {
    needs_linux("port sharing")
}

pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    needs_linux("an abstract socket")
}

fn needs_linux<T>(feature: &str) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, format!("{feature} needs Linux")))
}
