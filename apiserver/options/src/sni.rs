//! The values of `--tls-sni-cert-key`.

use std::path::PathBuf;

/// A certificate and key, and the names to serve them for. Without names, those in the certificate are used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SniCertKey {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// Names, or `*.domain`.
    pub names: Vec<String>,
}

impl SniCertKey {
    /// `cert,key`, or `cert,key:name,name`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (files, names) = match text.split_once(':') {
            Some((files, names)) => (files, names.split(',').map(|name| name.trim().to_lowercase()).collect()),
            None => (text, Vec::new()),
        };
        let files: Vec<&str> = files.split(',').map(str::trim).filter(|file| !file.is_empty()).collect();
        let [cert, key] = files[..] else {
            return Err("expected comma separated certificate and key file paths".to_owned());
        };
        if names.iter().any(|name: &String| name.is_empty()) {
            return Err("empty name in domain patterns".to_owned());
        }
        Ok(SniCertKey { cert: cert.into(), key: key.into(), names })
    }
}
