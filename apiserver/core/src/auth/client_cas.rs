//! Keeps the CAs of clients and of the front proxy apart, at startup and whenever either file is reloaded.

use std::path::Path;

use kuorum_certificates::Roots;

use super::Authenticator;
use crate::tls::{ClientCa, RELOAD_INTERVAL, TlsError};

/// Fails if an ordinary client certificate would pass as the front proxy's.
pub(super) fn validate(authenticator: &Authenticator) -> Result<(), TlsError> {
    let [clients, proxy] = cas(authenticator).map(|ca| ca.and_then(ClientCa::roots));
    check_separate(authenticator, clients.as_deref(), proxy.as_deref())
}

/// Reloads both files whenever they change. One task does both, so that each is checked against the other's CAs in use.
pub async fn watch_files(authenticator: &Authenticator) {
    let mut last_rejections = [None, None];
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let contents = cas(authenticator).map(|ca| std::fs::read(ca?.file()?).ok());
        for ((result, content), last) in reload(authenticator).into_iter().zip(contents).zip(&mut last_rejections) {
            let rejection = result.as_ref().err().map(|error| (content, error.to_string()));
            match result {
                Ok(Some(path)) => tracing::info!(path = %path.display(), "client CA reloaded"),
                Err(error) if rejection != *last => {
                    tracing::error!(%error, "client CA failed to reload; keeping the old one")
                }
                _ => {}
            }
            *last = rejection;
        }
    }
}

/// Reloads each file that differs from the CAs in use. A rejected file is thus tried again, and is accepted once the
/// other file has dropped the shared CA.
pub(super) fn reload(authenticator: &Authenticator) -> [Result<Option<&Path>, TlsError>; 2] {
    let [clients, proxy] = cas(authenticator);
    let roots = |ca: Option<&ClientCa>| ca.and_then(ClientCa::roots);
    let check_clients = |new: &Roots| check_separate(authenticator, Some(new), roots(proxy).as_deref());
    let check_proxy = |new: &Roots| check_separate(authenticator, roots(clients).as_deref(), Some(new));
    [clients.map_or(Ok(None), |ca| ca.reload(check_clients)), proxy.map_or(Ok(None), |ca| ca.reload(check_proxy))]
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
    let allows_any_name = authenticator.front_proxy.as_ref().is_some_and(|proxy| proxy.allowed_names.is_empty());
    match clients.zip(proxy).filter(|_| allows_any_name).and_then(|(clients, proxy)| proxy.trusted_ca_in(clients)) {
        Some(subject) => Err(TlsError::SharedCa { subject: subject.to_owned() }),
        None => Ok(()),
    }
}
