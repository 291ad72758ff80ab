//! Issues client certificates with the server's client CA.

use std::path::Path;

use anyhow::{Context as _, Result};
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustls_pki_types::PrivatePkcs8KeyDer;

use super::kubeconfig::Identity;

pub struct ClientCa(Issuer<'static, KeyPair>);

impl ClientCa {
    pub fn read(cert: &Path, key: &Path) -> Result<Self> {
        let read =
            |path: &Path| std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
        let key = KeyPair::from_pem(&read(key)?).context("--ca-key")?;
        Ok(ClientCa(Issuer::from_ca_cert_pem(&read(cert)?, key).context("--ca-cert")?))
    }

    /// Returns a certificate with a new P-256 key, which never leaves this process.
    pub fn issue(&self, name: &str, group: Option<&str>) -> Result<Identity> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        if let Some(group) = group {
            params.distinguished_name.push(DnType::OrganizationName, group);
        }

        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.0)?;
        Ok((vec![certificate.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }
}
