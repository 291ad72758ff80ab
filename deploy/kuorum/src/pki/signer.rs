//! The keys that a cluster's trust rests on: its three CAs, and the key that signs service account tokens.

use std::fmt;

use anyhow::Result;
use clap::ValueEnum;

use super::ca::{self, CertificateAuthority, IssuedCertificate};
use super::layout::{CertKeyPaths, Layout};

/// Ten years, as in kubeadm.
pub const CA_DAYS: u32 = 3650;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Signer {
    /// ca.crt, for front-ends and their clients
    ClusterCa,
    /// front-proxy-ca.crt, for front-ends as clients of extension API servers
    FrontProxyCa,
    /// store/ca.crt, for members and their clients
    StoreCa,
    /// sa.key, which signs service account tokens
    ServiceAccountKey,
}

impl Signer {
    pub fn is_ca(self) -> bool {
        self != Self::ServiceAccountKey
    }

    /// Returns its files. The service account key has a public key in place of a certificate.
    pub fn paths(self, layout: &Layout) -> CertKeyPaths {
        match self {
            Self::ClusterCa => layout.ca(),
            Self::FrontProxyCa => layout.front_proxy_ca(),
            Self::StoreCa => layout.store_ca(),
            Self::ServiceAccountKey => CertKeyPaths {
                cert: layout.service_account_public_key(),
                key: layout.service_account_key(),
            },
        }
    }

    /// Generates the content of its files.
    pub fn create(self) -> Result<IssuedCertificate> {
        match self {
            Self::ClusterCa => CertificateAuthority::create("kubernetes", CA_DAYS),
            Self::FrontProxyCa => CertificateAuthority::create("front-proxy-ca", CA_DAYS),
            Self::StoreCa => CertificateAuthority::create("kuorum-store-ca", CA_DAYS),
            Self::ServiceAccountKey => {
                ca::generate_token_key_pair().map(|(key_pem, cert_pem)| IssuedCertificate { cert_pem, key_pem })
            }
        }
    }
}

impl fmt::Display for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}
