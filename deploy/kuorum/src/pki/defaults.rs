//! Takes the certificates, keys and revocation lists that a server's flags do not name from a PKI directory.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use kuorum_apiserver_options::Config;
use kuorum_platform::shell;
use kuorum_tls::RevocationFile;

use super::layout::{CertKeyPaths, FRONT_PROXY_CLIENT, Layout};

/// Sets a front-end's files for its clients and its backends.
pub fn front_end(layout: &Layout, config: &mut Config) {
    set_pair(&mut config.tls_cert_file, &mut config.tls_private_key_file, layout.apiserver());
    config.client_ca_file.get_or_insert(layout.ca().cert);
    // The directory's list also applies if a flag names a bundle of client CAs elsewhere.
    let list = &mut config.authentication.client_ca_crl_file;
    *list = list.take().or_else(|| RevocationFile::beside(&layout.ca().cert).needed_path());

    let backends = &mut config.backends;
    backends.kubelet_client_certificate.get_or_insert(layout.kubelet_client().cert);
    backends.kubelet_client_key.get_or_insert(layout.kubelet_client().key);
    front_proxy(layout, config);
}

/// Signs service account tokens with the directory's key, unless a flag names a signer. `verifying_key` verifies them,
/// in addition to the keys that a rotation adds.
pub fn token_signer(layout: &Layout, config: &mut Config, verifying_key: PathBuf) {
    let signs_locally = config.authentication.service_account_signing_endpoint.is_none();
    if signs_locally && config.service_account_signing_key_file.is_none() {
        config.service_account_signing_key_file = Some(layout.service_account_key());
        config.service_account_key_file.push(verifying_key);
    }
}

/// Sets a front-end's files for the store.
pub fn store_client(layout: &Layout, config: &mut Config) {
    set_pair(&mut config.storage_certfile, &mut config.storage_keyfile, layout.front_end());
    config.storage_cafile.get_or_insert(layout.store_ca().cert);
}

/// Returns the values of those flags of a front-end that this module may have set.
pub fn front_end_files(config: &Config) -> Vec<PathBuf> {
    let Config { authentication, backends, .. } = config;
    let for_clients = [&config.tls_cert_file, &config.tls_private_key_file, &config.client_ca_file];
    let for_store = [&config.storage_certfile, &config.storage_keyfile, &config.storage_cafile];
    let for_kubelets = [&backends.kubelet_client_certificate, &backends.kubelet_client_key];
    let for_proxy = [
        &backends.proxy_client_cert_file,
        &backends.proxy_client_key_file,
        &authentication.requestheader_client_ca_file,
    ];

    let all = for_clients.into_iter().chain(for_store).chain(for_kubelets).chain(for_proxy);
    all.chain([&config.service_account_signing_key_file])
        .flatten()
        .cloned()
        .collect()
}

/// Sets a member's files for its clients and its peers.
///
/// # Errors
///
/// Fails if the member needs a certificate that has not been issued.
pub fn member(layout: &Layout, config: &mut kuorum_storage::Config) -> Result<()> {
    let pair = layout.member(&config.name);
    let has_flags = config.cert_file.is_some() && config.peer_cert_file.is_some();
    // The member reports any other problem with the file.
    ensure!(
        has_flags || pair.cert.try_exists().unwrap_or(true),
        "{} does not exist: check --name and --pki-dir, or create it with `{}`",
        pair.cert.display(),
        shell::command(&["kuorum", "pki", "init", "--dir", &layout.dir().to_string_lossy(), "--member", &config.name])
    );

    set_pair(&mut config.cert_file, &mut config.key_file, pair.clone());
    set_pair(&mut config.peer_cert_file, &mut config.peer_key_file, pair);
    config.trusted_ca_file.get_or_insert(layout.store_ca().cert);
    config.peer_trusted_ca_file.get_or_insert(layout.store_ca().cert);
    Ok(())
}

/// Leaves half a pair as it is, for the server to reject.
fn set_pair(cert: &mut Option<PathBuf>, key: &mut Option<PathBuf>, default: CertKeyPaths) {
    if cert.is_none() && key.is_none() {
        *cert = Some(default.cert);
        *key = Some(default.key);
    }
}

/// Sets the certificate and the headers for extension API servers, unless flags configure the front proxy.
fn front_proxy(layout: &Layout, config: &mut Config) {
    let backends = &mut config.backends;
    let proxy = &mut config.authentication;
    if backends.proxy_client_cert_file.is_some() || proxy.requestheader_client_ca_file.is_some() {
        return;
    }

    set_pair(&mut backends.proxy_client_cert_file, &mut backends.proxy_client_key_file, layout.front_proxy_client());
    proxy.requestheader_client_ca_file = Some(layout.front_proxy_ca().cert);
    for (list, default_value) in [
        (&mut proxy.requestheader_allowed_names, FRONT_PROXY_CLIENT),
        (&mut proxy.requestheader_username_headers, "X-Remote-User"),
        (&mut proxy.requestheader_uid_headers, "X-Remote-Uid"),
        (&mut proxy.requestheader_group_headers, "X-Remote-Group"),
        (&mut proxy.requestheader_extra_headers_prefix, "X-Remote-Extra-"),
    ] {
        if list.is_empty() {
            list.push(default_value.to_owned());
        }
    }
}
