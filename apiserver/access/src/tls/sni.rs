//! Selects a serving certificate by SNI (`--tls-sni-cert-key`).

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_apiserver_options::sni::SniCertKey;
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Certificates by name.
#[derive(Debug, Default)]
pub struct SniCertificates(HashMap<String, Arc<CertifiedKey>>);

impl SniCertificates {
    /// Earlier pairs take precedence over later ones, and explicit names over names in a certificate.
    pub fn new(pairs: &[(SniCertKey, Arc<CertifiedKey>)]) -> Self {
        let mut names = HashMap::new();
        for (_, key) in pairs.iter().rev().filter(|(spec, _)| spec.names.is_empty()) {
            for name in certificate_names(key) {
                names.insert(name, key.clone());
            }
        }

        for (spec, key) in pairs.iter().rev() {
            for name in &spec.names {
                names.insert(name.clone(), key.clone());
            }
        }
        SniCertificates(names)
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Returns the certificate for an exact name, or else for its wildcard.
    pub fn get(&self, name: &str) -> Option<&Arc<CertifiedKey>> {
        if self.0.is_empty() {
            return None;
        }

        let name = name.trim_end_matches('.').to_lowercase();
        self.0.get(&name).or_else(|| {
            let (_, domain) = name.split_once('.')?;
            self.0.get(&format!("*.{domain}"))
        })
    }
}

/// Returns a certificate's DNS names, or its common name if it has none.
pub fn certificate_names(key: &CertifiedKey) -> Vec<String> {
    let Some((_, cert)) = key.cert.first().and_then(|der| X509Certificate::from_der(der).ok()) else {
        return Vec::new();
    };

    let alternative = cert.subject_alternative_name().ok().flatten();
    let names: Vec<String> = alternative
        .iter()
        .flat_map(|san| &san.value.general_names)
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_lowercase()),
            _ => None,
        })
        .collect();
    if !names.is_empty() {
        return names;
    }

    cert.subject()
        .iter_common_name()
        .filter_map(|name| name.as_str().ok())
        .map(str::to_lowercase)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sni_cert_key_values_are_parsed() {
        let plain = SniCertKey::parse("foo.crt,foo.key").unwrap();
        assert_eq!((plain.cert, plain.key, plain.names.len()), ("foo.crt".into(), "foo.key".into(), 0));
        let named = SniCertKey::parse("foo.crt, foo.key:*.Foo.com,foo.com").unwrap();
        assert_eq!(named.names, ["*.foo.com", "foo.com"]);
        for bad in ["", "foo.crt", "a,b,c"] {
            let error = SniCertKey::parse(bad).unwrap_err();
            assert_eq!(error, "expected comma separated certificate and key file paths", "{bad}");
        }
        for bad in ["a,b:", "a,b:x,,y"] {
            assert_eq!(SniCertKey::parse(bad).unwrap_err(), "empty name in domain patterns", "{bad}");
        }
    }
}
