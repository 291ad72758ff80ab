//! Reports failed TLS handshakes. Anyone can cause them, so the warnings are rate-limited.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use kuorum_diagnostics::{Accounts, Failure, KeyParts};
use kuorum_platform::log_throttle::Throttle;
use kuorum_schema::request::Cause;
use tokio_rustls::rustls::{AlertDescription, Error};

static WARNINGS: Throttle = Throttle::new(Duration::from_secs(5));

/// Logs TLS errors and rejected PROXY headers as warnings. A connection that merely closes, such as a TCP probe, is not
/// worth one.
pub fn failed(accounts: &Accounts, from: SocketAddr, error: &io::Error) {
    let is_tls_error = error.kind() == io::ErrorKind::InvalidData;
    match is_tls_error.then(|| WARNINGS.admit()).flatten() {
        Some(suppressed) => tracing::warn!(%from, %error, suppressed, "TLS handshake failed"),
        None => tracing::debug!(%from, %error, "TLS handshake failed"),
    }

    // Such a client never gets as far as a request.
    if rejects_certificate(error) {
        let user = &format!("unauthenticated at {}", from.ip().to_canonical());
        let key = KeyParts {
            user,
            user_agent: b"",
            verb: "connect",
            group: "",
            resource: "with TLS",
            subresource: "",
        };
        let (cause, message) = (&Cause::ServingCertificate, &error.to_string());
        let failure = Failure {
            cause,
            code: None,
            message,
            path: "",
            namespace: "",
            duration: Duration::ZERO,
        };
        accounts.add_failure(&accounts.account(key), &failure);
    }
}

fn rejects_certificate(error: &io::Error) -> bool {
    use AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, DecryptError, UnknownCA};

    matches!(
        error.get_ref().and_then(|error| error.downcast_ref()),
        Some(Error::AlertReceived(BadCertificate | CertificateExpired | CertificateUnknown | DecryptError | UnknownCA))
    )
}
