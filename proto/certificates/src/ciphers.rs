//! Maps the Go names in a front-end's `--tls-cipher-suites` and a member's `--cipher-suites` to TLS settings.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::cipher_suite::{
    TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, TLS13_AES_128_GCM_SHA256,
    TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256,
};
use rustls::{ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion};

use crate::provider::provider;

/// TLS 1.2 suites. Names without a hash suffix are legacy aliases.
const TLS12: &[(&str, SupportedCipherSuite)] = &[
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
];

/// TLS 1.3 suites are always enabled, as in Go. Their names are accepted but have no effect.
const TLS13: &[(&str, SupportedCipherSuite)] = &[
    ("TLS_AES_128_GCM_SHA256", TLS13_AES_128_GCM_SHA256),
    ("TLS_AES_256_GCM_SHA384", TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", TLS13_CHACHA20_POLY1305_SHA256),
];

/// Suites that Go supports but this server never offers: no forward secrecy, CBC, RC4 or 3DES. The names are accepted
/// so that existing configurations keep working.
const WEAK: &[&str] = &[
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The TLS versions and cipher suites that a server or client offers.
#[derive(Debug, Clone)]
pub struct Protocols {
    pub provider: Arc<CryptoProvider>,
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

impl Default for Protocols {
    fn default() -> Self {
        Protocols {
            provider: Arc::new(provider()),
            versions: rustls::DEFAULT_VERSIONS.to_vec(),
        }
    }
}

impl Protocols {
    /// Selects the named suites, and the `allowed` versions for which a suite is left.
    ///
    /// # Errors
    /// If a name is unknown, or no version is left.
    pub fn select(allowed: &[&'static SupportedProtocolVersion], suites: &[String]) -> Result<Self, String> {
        let (cipher_suites, has_tls12) = select(suites)?;
        let mut versions = allowed.to_vec();
        versions.retain(|version| has_tls12 || version.version != ProtocolVersion::TLSv1_2);
        if versions.is_empty() {
            return Err("no suite is left for TLS 1.2, which is the only allowed version".into());
        }

        let provider = Arc::new(CryptoProvider { cipher_suites, ..provider() });
        Ok(Self { provider, versions })
    }
}

/// Returns the selected suites, and whether any is a TLS 1.2 suite. An empty list selects all.
pub fn select(names: &[String]) -> Result<(Vec<SupportedCipherSuite>, bool), String> {
    let mut chosen: Vec<SupportedCipherSuite> = TLS13.iter().map(|(_, suite)| *suite).collect();
    let fixed = chosen.len();
    let default: Vec<String> = TLS12.iter().map(|(name, _)| (*name).to_owned()).collect();
    for name in if names.is_empty() { &default } else { names } {
        match TLS12.iter().find(|(go_name, _)| go_name == name) {
            Some((_, suite)) if chosen.contains(suite) => {}
            Some((_, suite)) => chosen.push(*suite),
            None if TLS13.iter().any(|(go_name, _)| go_name == name) => {}
            None if WEAK.contains(&name.as_str()) => {}
            None => return Err(format!("Cipher suite {name} not supported or doesn't exist")),
        }
    }

    // As in Go, the order of the names is no preference.
    chosen[fixed..].sort_by_key(|suite| TLS12.iter().position(|(_, listed)| listed == suite));
    let has_tls12 = chosen.len() > fixed;
    Ok((chosen, has_tls12))
}

/// Returns the names of weak suites, which are ignored and should be logged.
pub fn weak_suites(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).filter(|name| WEAK.contains(name)).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_select_suites() {
        let select = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            super::select(&names).map(|(suites, tls12)| (suites.len(), tls12))
        };
        assert_eq!(select(&[]), Ok((9, true)));
        assert_eq!(select(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]), Ok((4, true)));

        let twice = ["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"];
        assert_eq!(select(&twice), Ok((4, true)));
        assert_eq!(select(&["TLS_AES_128_GCM_SHA256"]), Ok((3, false)));
        assert_eq!(select(&["TLS_RSA_WITH_AES_128_CBC_SHA"]), Ok((3, false)));

        let names =
            ["TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"].map(String::from);
        assert_eq!(super::select(&names).unwrap().0[3], super::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256);
        assert_eq!(select(&["TLS_NONE"]).unwrap_err(), "Cipher suite TLS_NONE not supported or doesn't exist");
    }
}
