//! The Unix socket through which `kuorum ctl` reaches the store of `kuorum dev`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kuorum_ctl::STORE_SOCKET;
use kuorum_platform::files::MODE_SECRET;
use kuorum_platform::log_throttle::Throttle;
use kuorum_storage::Connector;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;

/// The delay after a failed accept, so that the loop does not spin while file descriptors are short.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Accepts connections until it is dropped.
pub(super) struct StoreSocket {
    path: PathBuf,
    task: JoinHandle<()>,
}

impl StoreSocket {
    /// The caller must hold the lock of the data directory, since this replaces the socket that a crash has left.
    pub fn bind(data_dir: &Path, store: Connector) -> io::Result<Self> {
        let path = data_dir.join(STORE_SOCKET);
        // `bind` reports a file that cannot be removed.
        let _ = fs::remove_file(&path);
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(MODE_SECRET))?;

        let task = tokio::spawn(accept(listener, store));
        Ok(Self { path, task })
    }
}

impl Drop for StoreSocket {
    fn drop(&mut self) {
        self.task.abort();
        // The next start replaces a socket that remains.
        let _ = fs::remove_file(&self.path);
    }
}

async fn accept(listener: UnixListener, store: Connector) {
    let warnings = Throttle::new(WARNING_INTERVAL);
    loop {
        match listener.accept().await {
            // `kuorum ctl` reports a connection that fails.
            Ok((client, _)) => drop(tokio::spawn(forward(client, store.clone()))),
            Err(error) => {
                if let Some(suppressed) = warnings.admit() {
                    tracing::warn!(%error, suppressed, "the store's socket failed to accept a connection");
                }
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Gives the client full access to the store, if it is this process's user. The socket's mode is not enough, since it
/// is set only after the socket exists.
async fn forward(mut client: UnixStream, store: Connector) -> io::Result<()> {
    if client.peer_cred()?.uid() != nix::unistd::geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    tokio::io::copy_bidirectional(&mut client, &mut store.connect().await?)
        .await
        .map(drop)
}
