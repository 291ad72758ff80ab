//! Logs failed TLS handshakes. Anyone can cause them, so the warnings are rate-limited.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum interval between warnings.
const INTERVAL: Duration = Duration::from_secs(5);

/// When the last warning was logged, and how many were suppressed since.
static LAST_WARNING: Mutex<(Option<Instant>, u64)> = Mutex::new((None, 0));

/// Logs TLS errors and rejected PROXY headers as warnings. A connection that merely closes, such as a TCP probe, is not
/// worth one.
pub fn failed(from: SocketAddr, error: &io::Error) {
    let is_tls_error = error.kind() == io::ErrorKind::InvalidData;
    match is_tls_error.then(admit).flatten() {
        Some(suppressed) => tracing::warn!(%from, %error, suppressed, "TLS handshake failed"),
        None => tracing::debug!(%from, %error, "TLS handshake failed"),
    }
}

/// If a warning is due, returns how many were suppressed before it.
fn admit() -> Option<u64> {
    let (last, suppressed) = &mut *LAST_WARNING.lock();
    if last.is_some_and(|last| last.elapsed() < INTERVAL) {
        *suppressed += 1;
        return None;
    }
    *last = Some(Instant::now());
    Some(std::mem::take(suppressed))
}
