//! The calls that only Linux has.

mod cgroup;
mod port_sharing;
mod process;
mod program;
mod sampler;

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;

pub use cgroup::cgroup_memory_limit;
use nix::fcntl::{FallocateFlags, fallocate};
pub use port_sharing::{has_other_listener, prefer_second_listener, share_port};
pub use process::{process_metrics, run_queue_waits};
pub use program::{exported_name, open_program, program_entry};
pub use sampler::Sampler;
use socket2::{Protocol, SockRef};

/// A directory that is writable even in a container with a read-only root file system.
pub(crate) const MEMORY_DIRECTORY: Option<&str> = Some("/dev/shm");

/// Returns the size of the machine's memory in bytes.
pub fn physical_memory() -> Option<u64> {
    nix::sys::sysinfo::sysinfo().ok().map(|info| info.ram_total())
}

/// Reads the `cmdline` or `environ` of a process.
pub fn read_process_file(pid: u32, name: &str) -> io::Result<Vec<u8>> {
    std::fs::read(format!("/proc/{pid}/{name}"))
}

/// Whether this process may run under `nohup`, whose effect a handler of SIGHUP would undo.
pub fn may_ignore_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // SIGHUP is signal 1, and has the lowest bit.
    mask.is_none_or(|mask| mask & 1 != 0)
}

/// Turns transparent huge pages off for this process. Older kernels cannot, which only costs memory.
pub fn disable_huge_pages() {
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// Allocates disk space for the first `bytes` of a file. The error is [`io::ErrorKind::Unsupported`] if the file system
/// cannot do that.
pub fn preallocate(file: &File, bytes: u64) -> io::Result<()> {
    let length = bytes.try_into().map_err(|_| io::ErrorKind::FileTooLarge)?;
    // On tmpfs, a signal makes the call fail and undo its work.
    sampler::without_samples(|| fallocate(file, FallocateFlags::empty(), 0, length)).map_err(|error| match error {
        nix::Error::EOPNOTSUPP => io::ErrorKind::Unsupported.into(),
        error => error.into(),
    })
}

/// Whether an inherited socket listens for TCP connections.
pub fn is_tcp_listener(socket: impl AsFd) -> io::Result<bool> {
    let socket = SockRef::from(&socket);
    Ok(socket.protocol()? == Some(Protocol::TCP) && socket.is_listener()?)
}

pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn only_a_leading_at_sign_makes_an_address_abstract() {
        assert_eq!(crate::unix_address("@kms").unwrap().as_abstract_name(), Some(b"kms".as_slice()));
        assert_eq!(crate::unix_address("./@kms").unwrap().as_pathname(), Some("./@kms".as_ref()));
    }

    #[test]
    fn connections_and_unix_sockets_are_not_tcp_listeners() {
        let directory = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(is_tcp_listener(&listener).unwrap());
        assert!(!is_tcp_listener(TcpStream::connect(listener.local_addr().unwrap()).unwrap()).unwrap());
        assert!(!is_tcp_listener(UnixListener::bind(directory.path().join("s")).unwrap()).unwrap());
    }
}
