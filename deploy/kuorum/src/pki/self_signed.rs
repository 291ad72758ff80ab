//! Generates a self-signed serving certificate in `--cert-dir` for a front-end that has none configured.

use std::path::Path;

use anyhow::{Context, Result};
use kuorum_apiserver_options::Config;
use kuorum_platform::files::{MODE_PUBLIC, MODE_SECRET, replace};

use super::ca::{CertificateAuthority, Leaf, Usage};
use super::layout::Layout;
use crate::files::create_private_dir;

/// The same validity as in kube-apiserver.
const DAYS: u32 = 365;
const NAMES: [&str; 6] =
    ["localhost", "127.0.0.1", "::1", "kubernetes", "kubernetes.default", "kubernetes.default.svc"];

/// Configures `config` to serve with the certificate in `dir`, generating it if absent. A generated file also contains
/// the CA certificate, for clients to trust.
pub fn serve_from(dir: &Path, config: &mut Config) -> Result<()> {
    let pair = Layout::new(dir.to_owned()).apiserver();
    if !pair.cert.exists() && !pair.key.exists() {
        let root = CertificateAuthority::create("kuorum-self-signed", DAYS)?;
        let issued = CertificateAuthority::load(&root.cert_pem, &root.key_pem)?.issue(&leaf(config), DAYS)?;
        create_private_dir(dir)
            .and_then(|()| replace(&pair.key, issued.key_pem.as_bytes(), MODE_SECRET))
            .and_then(|()| replace(&pair.cert, (issued.cert_pem + &root.cert_pem).as_bytes(), MODE_PUBLIC))
            .with_context(|| format!("--cert-dir: write to {}", dir.display()))?;
        tracing::info!(path = %pair.cert.display(), "serving certificate was missing; generated a self-signed one");
    }

    config.tls_cert_file = Some(pair.cert);
    config.tls_private_key_file = Some(pair.key);
    Ok(())
}

fn leaf(config: &Config) -> Leaf {
    let addresses = config.advertise_address.into_iter().chain([config.bind_address]);
    let addresses = addresses
        .filter(|address| !address.is_unspecified())
        .map(|address| address.to_string());
    let hosts = NAMES.into_iter().map(str::to_owned).chain(addresses).collect();
    Leaf {
        common_name: "kube-apiserver".to_owned(),
        organization: None,
        hosts,
        usage: Usage::Server,
    }
}
