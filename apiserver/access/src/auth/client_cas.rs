//! Keeps the CAs of clients and of the front proxy apart, at startup and whenever either file is reloaded.

use std::future::ready;

use kuorum_certificates::Roots;
use kuorum_platform::reloading::ReloadError;

use super::Authenticator;
use crate::tls::{ClientCa, TlsError};

/// Fails if an ordinary client certificate would pass as the front proxy's.
pub(super) fn validate(authenticator: &Authenticator) -> Result<(), TlsError> {
    let [clients, proxy] = cas(authenticator).map(|ca| ca.and_then(ClientCa::roots));
    check_separate(authenticator, clients.as_deref(), proxy.as_deref())
}

/// Reloads both files whenever they change. One task does both, so that each is checked against the other's CAs in use.
pub async fn watch_files(authenticator: &Authenticator) {
    let [clients, proxy] = cas(authenticator);
    let roots = |ca: Option<&ClientCa>| ca.and_then(ClientCa::roots);
    tokio::join!(
        watch_file(clients, |new| check_separate(authenticator, Some(new), roots(proxy).as_deref())),
        watch_file(proxy, |new| check_separate(authenticator, roots(clients).as_deref(), Some(new))),
    );
}

/// A rejected file is tried again, and is accepted once the other file has dropped the shared CA.
async fn watch_file(ca: Option<&ClientCa>, check: impl Fn(&Roots) -> Result<(), TlsError>) {
    if let Some(ca) = ca {
        ca.file
            .watch(|contents| ready(ca.apply(&contents, &check).map_err(ReloadError::transient)))
            .await;
    }
}

fn cas(authenticator: &Authenticator) -> [Option<&ClientCa>; 2] {
    [authenticator.client_ca.as_deref(), authenticator.front_proxy.as_ref().map(|proxy| proxy.ca.as_ref())]
}

/// Upstream: `certificatesOverlap`, which finds only identical certificates.
fn check_separate(
    authenticator: &Authenticator,
    clients: Option<&Roots>,
    proxy: Option<&Roots>,
) -> Result<(), TlsError> {
    let allows_any_name = authenticator
        .front_proxy
        .as_ref()
        .is_some_and(|proxy| proxy.allowed_names.is_empty());
    if !allows_any_name {
        return Ok(());
    }

    match clients.zip(proxy).and_then(|(clients, proxy)| proxy.trusted_ca_in(clients)) {
        Some(subject) => Err(TlsError::SharedCa { subject: subject.to_owned() }),
        None => Ok(()),
    }
}
