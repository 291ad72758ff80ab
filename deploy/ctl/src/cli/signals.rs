//! Handles SIGTERM and SIGINT. The first signal starts a graceful shutdown and the second exits immediately.

use anyhow::{Context, Result};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The exit status of a process killed by SIGINT: 128 + 2.
const EXIT_INTERRUPTED: i32 = 130;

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
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM received; shutting down"),
            _ = interrupt.recv() => tracing::info!("SIGINT received; shutting down"),
        }
        cancel.cancel();
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::warn!("second signal received; exiting without draining");
        std::process::exit(EXIT_INTERRUPTED);
    });
    Ok(token)
}
