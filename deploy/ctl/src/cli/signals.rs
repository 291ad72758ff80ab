//! Handles SIGTERM, SIGINT and SIGHUP. The first signal starts a graceful shutdown, and a further SIGTERM or SIGINT
//! exits immediately.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use kuorum_platform::may_ignore_hangup;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The exit status of a process killed by SIGINT: 128 + 2.
const EXIT_INTERRUPTED: i32 = 130;

static REMOVED_ON_FORCED_EXIT: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Returns a token that is cancelled by the first signal.
///
/// # Errors
///
/// Fails if the signal handlers cannot be installed.
pub fn shutdown() -> Result<CancellationToken> {
    let token = CancellationToken::new();
    let cancel = token.clone();
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
    let hangup = (!may_ignore_hangup())
        .then(|| signal(SignalKind::hangup()))
        .transpose()
        .context("SIGHUP")?;

    tokio::spawn(async move {
        let hung_up = async move { hangup?.recv().await };
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM received; shutting down"),
            _ = interrupt.recv() => tracing::info!("SIGINT received; shutting down"),
            Some(()) = hung_up => tracing::info!("SIGHUP received; shutting down"),
        }
        cancel.cancel();

        // A second SIGHUP does not count, because a closed terminal and its shell each send one.
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        force_exit();
    });
    Ok(token)
}

/// Has a second signal remove `directory`, since that exit runs no destructor.
pub fn remove_on_forced_exit(directory: PathBuf) {
    REMOVED_ON_FORCED_EXIT
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push(directory);
}

fn force_exit() {
    tracing::warn!("second signal received; exiting without draining");
    // The lock keeps the task of another token from exiting in the middle of a removal.
    let directories = REMOVED_ON_FORCED_EXIT.lock().unwrap_or_else(PoisonError::into_inner);
    for directory in directories.iter().filter(|directory| directory.exists()) {
        if let Err(error) = std::fs::remove_dir_all(directory) {
            tracing::warn!(%error, "cannot remove {}", directory.display());
        }
    }
    std::process::exit(EXIT_INTERRUPTED);
}
