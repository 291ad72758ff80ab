//! Logs failed TLS handshakes. Anyone can cause them, so the warnings are rate-limited.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kuorum_platform::log_throttle::Throttle;
use kuorum_platform::problems::{self, Kind, Problem, Severity};

static WARNINGS: Throttle = Throttle::new(Duration::from_secs(5));

/// Logs TLS errors and rejected PROXY headers as warnings. A connection that merely closes, such as a TCP probe, is not
/// worth one.
pub fn failed(from: SocketAddr, error: &io::Error) {
    let is_tls_error = error.kind() == io::ErrorKind::InvalidData;
    match is_tls_error.then(|| WARNINGS.admit()).flatten() {
        Some(suppressed) => {
            tracing::warn!(%from, %error, suppressed, "TLS handshake failed");
            // A port scanner causes the same, so it must not page anybody.
            let note = Problem::new(Kind::Access, "TLS handshakes fail")
                .severity(Severity::Note)
                .naming_clients();
            problems::record(note.detail(format!("last error, from {}: {error}", from.ip())));
        }
        None => tracing::debug!(%from, %error, "TLS handshake failed"),
    }
}
