//! The tasks that keep certificates, keys and configuration files current.

use std::sync::Arc;

use kuorum_apiserver_access::auth::client_cas;
use kuorum_apiserver_access::auth::setup::run_reload_loop;
use kuorum_apiserver_access::tls::Certificates;
use kuorum_apiserver_state::app::background::Background;
use kuorum_apiserver_state::{census, encryption};
use kuorum_auth::authn::service_account::Issuer;
use kuorum_encryption::Encryption;

/// Reloads certificates, keys and configuration files when they change.
pub fn watch_files(tasks: &Background, certificates: Arc<Certificates>) {
    let app = &tasks.app;
    let authenticator = &tasks.app.authenticator;
    tasks.spawn_blocking("certificate-expiry", app, move |app| {
        let certificates = certificates.clone();
        async move { app.expiries.monitor(&app.config, &certificates).await }
    });
    tasks.spawn_blocking("client-ca", app, |app| async move { client_cas::watch_files(&app.authenticator).await });
    tasks.spawn_blocking("revocation-list", app, |app| async move {
        if let Some(revocations) = &app.authenticator.revocations {
            revocations.watch_file().await;
        }
    });

    if let Some(signer) = authenticator.issuer.as_ref().and_then(Issuer::external_signer) {
        tasks.spawn_supervised("signer-keys", signer, |signer| async move { signer.run_key_refresh().await });
    }

    if let Some(keys) = app.encryption.get() {
        let cache = app.cache.clone();
        tasks.spawn_blocking("encryption-keys", keys, Encryption::run);
        tasks
            .spawn_supervised("unreadable-values", keys, move |keys| encryption::retry_unreadable(keys, cache.clone()));

        let app = app.clone();
        tasks.spawn_supervised("lacking-keys", keys, move |keys| census::watch_lacking_keys(app.clone(), keys));
    }

    tasks.spawn_blocking("authentication-config", app, |app| async move {
        run_reload_loop(&app.config, &app.authenticator).await
    });
    tasks.spawn_blocking("authorization-config", app, |app| async move {
        app.authorization.watch_file(&app.config.authorization).await
    });
}
