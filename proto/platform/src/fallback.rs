//! The functions of `linux.rs` on other systems. What an operator has to ask for is an error, and tuning is left out.

use std::collections::HashMap;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::time::Duration;

pub(crate) const MEMORY_DIRECTORY: Option<&str> = None;

/// Returns no thread, because the scheduler's statistics cannot be read.
pub fn run_queue_waits() -> HashMap<u32, Duration> {
    HashMap::new()
}

/// Fails, because there is no `/proc`.
pub fn read_process_file(_pid: u32, _name: &str) -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns true, because the action for a signal cannot be read.
pub fn may_ignore_hangup() -> bool {
    true
}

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

/// Returns the names and values of the `process_*` metrics that the system has.
pub fn process_metrics() -> Vec<(&'static str, f64)> {
    let process = metrics_process::collector::collect();
    let integers = [
        ("process_max_fds", process.max_fds),
        ("process_open_fds", process.open_fds),
        ("process_resident_memory_bytes", process.resident_memory_bytes),
        ("process_start_time_seconds", process.start_time_seconds),
        ("process_threads", process.threads),
        ("process_virtual_memory_bytes", process.virtual_memory_bytes),
        ("process_virtual_memory_max_bytes", process.virtual_memory_max_bytes),
    ];

    let cpu_time = process.cpu_seconds_total.map(|seconds| ("process_cpu_seconds_total", seconds));
    integers
        .into_iter()
        .filter_map(|(name, value)| Some((name, value? as f64)))
        .chain(cpu_time)
        .collect()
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

/// Cannot be started, because the registers in a signal's context differ between systems.
pub struct Sampler(Infallible);

impl Sampler {
    pub fn start(_period: Duration) -> io::Result<Self> {
        needs_linux("a profile")
    }

    pub fn receive(&self) -> io::Result<Option<Vec<usize>>> {
        match self.0 {}
    }

    pub fn stop(self) -> u32 {
        match self.0 {}
    }
}

/// Fails, because the program is not an ELF file.
pub fn open_program() -> io::Result<File> {
    needs_linux("a profile")
}

/// Returns 0, because there is no ELF file to compare it with.
pub fn program_entry() -> usize {
    0
}

/// Finds none, because no profile is taken.
pub fn exported_name(_address: usize) -> Option<String> {
    None
}

pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    needs_linux("an abstract socket")
}

fn needs_linux<T>(feature: &str) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, format!("{feature} needs Linux")))
}
