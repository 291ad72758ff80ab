//! The steps of a front-end's start that can reject its settings, without those that listen, connect or write.
//!
//! The flags that name a store and a serving certificate may be missing, so that a part of a command line can be
//! checked.

use std::sync::Arc;

use kuorum_apiserver_access::auth;
use kuorum_apiserver_access::tls::{ClientCa, TlsAcceptors};
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_options::{AuditOptions, Config, ConfigError};
use kuorum_apiserver_state::audit_setup;
use kuorum_cache::{Cache, PlainText};
use kuorum_encryption::Reencryptor;

use super::{ServeError, assemble, controllers, load_certificates, store_config};

/// Checks what needs no file.
pub fn flags(config: &Config) -> Result<(), ServeError> {
    config.validate()?;
    controllers(config)?;
    if !config.storage_servers.is_empty() {
        store_config(config)?;
    }
    if config.admission_control_config_file.is_none() {
        Chain::from_config(config)?;
    }
    Ok(())
}

/// Loads the files that the flags name. It needs a runtime.
pub fn files(config: Config) -> Result<(), ServeError> {
    if let Some(path) = &config.backends.egress_selector_config_file {
        kuorum_outbound::egress::check_file(path).map_err(ConfigError::load("egress-selector-config-file"))?;
    }

    let client_ca = Arc::new(ClientCa::load(config.client_ca_file.as_deref())?);
    if config.tls_cert_file.is_some() {
        let certificates = Arc::new(load_certificates(&config)?);
        TlsAcceptors::new(certificates, vec![client_ca.clone()], &config)?;
    }

    // Opening the log would create it.
    audit_setup::open(&AuditOptions { audit_log_path: None, ..config.audit.clone() })?;
    if let Some(path) = &config.serving.encryption_provider_config {
        Reencryptor::load(path).map_err(ConfigError::load("encryption-provider-config"))?;
    }

    // A store connects only once it is started.
    let cache = Cache::connect(kuorum_cache::Config::new(Vec::new(), PlainText));
    let authenticator = auth::setup::authenticators(&config, &cache, client_ca)?.authenticator;
    assemble(config, cache, authenticator, String::new())?.drain.cancel();
    Ok(())
}
