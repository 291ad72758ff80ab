//! Receives a listening socket by systemd's socket activation. The counterpart is `sd_listen_fds`.

use std::os::fd::{BorrowedFd, RawFd};
use std::{env, io, process};

use socket2::Socket;

const FIRST_DESCRIPTOR: RawFd = 3;

/// Returns the socket that was passed to this process, if there is one.
#[expect(unsafe_code, reason = "an inherited descriptor is only a number")]
pub fn passed_socket() -> io::Result<Option<Socket>> {
    if env::var("LISTEN_PID") != Ok(process::id().to_string()) {
        return Ok(None);
    }
    if env::var("LISTEN_FDS").as_deref() != Ok("1") {
        return Err(io::Error::other("exactly one socket must be passed"));
    }

    // SAFETY: The variables state that this process has inherited the descriptor, and nothing in it closes that.
    let socket = Socket::from(unsafe { BorrowedFd::borrow_raw(FIRST_DESCRIPTOR) }.try_clone_to_owned()?);
    if !crate::is_tcp_listener(&socket)? {
        return Err(io::Error::other("the socket must be a listening TCP socket"));
    }
    socket.set_nonblocking(true)?;
    Ok(Some(socket))
}
