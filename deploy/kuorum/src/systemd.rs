//! The sd_notify protocol, by which a server in a unit of `Type=notify` tells systemd that its start is complete.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::task::JoinHandle;

const EXTEND_INTERVAL: Duration = Duration::from_secs(1);
/// How long a start may go without a sign of life.
const EXTENSION: Duration = Duration::from_secs(90);

/// A server's start. It may wait for other machines or for a large snapshot, so the unit's start timeout is extended
/// until it is complete.
pub struct Start(JoinHandle<()>);

impl Start {
    /// `status` is what `systemctl status` shows meanwhile.
    pub fn begin(status: &str) -> Self {
        notify(&format!("STATUS={status}"));
        Start(tokio::spawn(async {
            while notify(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros())) {
                tokio::time::sleep(EXTEND_INTERVAL).await;
            }
        }))
    }

    /// May be repeated with another status.
    pub fn complete(&self, status: &str) {
        self.0.abort();
        notify(&format!("READY=1\nSTATUS={status}"));
    }
}

/// Returns whether a service manager has received the message.
fn notify(message: &str) -> bool {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return false };
    send(&socket, message).inspect_err(|error| tracing::warn!(%error, ?socket, "failed to notify systemd")).is_ok()
}

/// `socket` is a path, or an abstract name behind `@`.
fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    // A manager that has stopped reading must not hold a thread of the server for long.
    sender.set_write_timeout(Some(EXTEND_INTERVAL))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_abstract_names_are_reached() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify").display().to_string();
        let by_name = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&path).unwrap()).unwrap();
        for (socket, manager) in [(format!("@{path}"), by_name), (path.clone(), UnixDatagram::bind(&path).unwrap())] {
            send(socket.as_ref(), "READY=1").unwrap();
            let mut message = [0; 16];
            let length = manager.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1");
        }
    }
}
