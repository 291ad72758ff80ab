//! The sd_notify protocol, with which a server in a `Type=notify` unit reports readiness to systemd.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use tokio::task::JoinHandle;

/// The status of a member whose start is complete because too few others are running.
pub const NO_QUORUM: &str = "no quorum: waiting for other members to start";

const EXTEND_INTERVAL: Duration = Duration::from_secs(1);
/// How far each notification extends the start timeout.
const EXTENSION: Duration = Duration::from_secs(90);

/// A startup in progress. It may wait for other machines or a large snapshot, so the unit's start timeout is extended
/// until it completes.
pub struct StartupNotifier(JoinHandle<()>);

impl StartupNotifier {
    /// Begins the startup. `systemctl status` shows `status` until it completes.
    pub fn begin(status: &str) -> Self {
        notify(&format!("STATUS={status}"));
        StartupNotifier(tokio::spawn(async {
            while notify(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros())) {
                tokio::time::sleep(EXTEND_INTERVAL).await;
            }
        }))
    }

    /// Reports readiness. Can be called again to update the status.
    pub fn complete(&self, status: &str) {
        self.0.abort();
        notify(&format!("READY=1\nSTATUS={status}"));
    }

    /// Makes this process the main one of a service that is already running.
    pub fn take_over(&self, status: &str) {
        self.0.abort();
        notify(&format!("MAINPID={}\nSTATUS={status}", std::process::id()));
    }
}

/// Returns whether a service manager has received the message.
fn notify(message: &str) -> bool {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else {
        return false;
    };
    send(&socket, message)
        .inspect_err(|error| tracing::warn!(%error, ?socket, "failed to notify systemd"))
        .is_ok()
}

/// Sends a message to `socket`, which is a path or an abstract name prefixed with `@`.
fn send(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = kuorum_platform::unix_address(socket)?;
    let sender = UnixDatagram::unbound()?;
    // A service manager that has stopped reading must not block a server thread for long.
    sender.set_write_timeout(Some(EXTEND_INTERVAL))?;
    sender.send_to_addr(message.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_and_abstract_sockets_are_supported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify").display().to_string();
        for socket in [format!("@{path}"), path] {
            let manager = UnixDatagram::bind_addr(&kuorum_platform::unix_address(&socket).unwrap()).unwrap();
            send(socket.as_ref(), "READY=1").unwrap();
            let mut message = [0; 16];
            let length = manager.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1");
        }
    }
}
