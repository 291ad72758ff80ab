//! Shares a port between a process and its successor, with `SO_REUSEPORT`.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};

use nix::libc;
use socket2::SockRef;

/// The state `TCP_LISTEN` in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Lets other processes of the same user bind the port that this socket is about to bind.
pub fn share_port(socket: impl AsFd) -> io::Result<()> {
    SockRef::from(&socket).set_reuse_port(true)
}

/// Whether a socket other than this one listens on its address.
pub fn has_other_listener(socket: impl AsFd) -> bool {
    let socket = SockRef::from(&socket);
    let own = usize::from(socket.is_listener().unwrap_or_default());
    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    address.is_some_and(|address| count_listeners(address) > own)
}

/// Counts the sockets that listen on exactly this address. Without `/proc`, it finds none.
fn count_listeners(address: SocketAddr) -> usize {
    let (table, octets) = match address.ip() {
        IpAddr::V4(ip) => ("/proc/net/tcp", ip.octets().to_vec()),
        IpAddr::V6(ip) => ("/proc/net/tcp6", ip.octets().to_vec()),
    };
    let words = Vec::from_iter(
        octets
            .as_chunks::<4>()
            .0
            .iter()
            .map(|word| format!("{:08X}", u32::from_ne_bytes(*word))),
    );
    let local = format!("{}:{:04X}", words.concat(), address.port());
    let Ok(table) = File::open(table) else { return 0 };

    let rows = BufReader::new(table).lines().skip(1).map_while(Result::ok);
    // Listeners come first, so the thousands of connections are not read.
    let listeners = rows.take_while(|row| row.split_whitespace().nth(3) == Some(LISTEN));
    listeners
        .filter(|row| row.split_whitespace().nth(1) == Some(local.as_str()))
        .count()
}

/// Directs all new connections to the second listener of a port, for as long as there is one.
///
/// The kernel resets the connections that are queued on a listener when it closes, so the first must have none by then.
#[expect(unsafe_code, reason = "socket2 does not have this option")]
pub fn prefer_second_listener(socket: impl AsFd) -> io::Result<()> {
    let mut return_one = libc::sock_filter {
        code: (libc::BPF_RET | libc::BPF_K) as u16,
        jt: 0,
        jf: 0,
        k: 1,
    };
    let program = libc::sock_fprog { len: 1, filter: &raw mut return_one };
    let value = (&raw const program).cast();
    let length = size_of_val(&program) as libc::socklen_t;
    let socket = socket.as_fd().as_raw_fd();

    // SAFETY: The option takes a `sock_fprog`. The kernel copies it and its instruction, which both outlive the call.
    let result = unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_ATTACH_REUSEPORT_CBPF, value, length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
