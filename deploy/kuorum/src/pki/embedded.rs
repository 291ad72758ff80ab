//! Reads and replaces the certificates that a kubeconfig embeds. Those that it names by their paths are left alone.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_platform::files::{MODE_SECRET, resolve};
use kuorum_schema::{Value, yaml};

use super::bundle::Bundle;
use super::ca::IssuedCertificate;
use super::directory::{read, write};
use crate::documents::parse_kubeconfig;

const CA: &str = "certificate-authority-data";
const CERT: &str = "client-certificate-data";
const KEY: &str = "client-key-data";

/// A kubeconfig file.
pub struct Kubeconfig {
    pub path: PathBuf,
    config: Value,
    is_changed: bool,
}

/// A user with an embedded key.
pub struct User {
    pub name: String,
    pub credentials: IssuedCertificate,
}

/// Returns the users of a kubeconfig that embed a key.
pub fn users(config: &Value) -> Vec<User> {
    let user = |entry: &Value| {
        let cert_pem = decode(&entry["user"][CERT]).unwrap_or_default();
        let key_pem = decode(&entry["user"][KEY])?;
        Some(User {
            name: entry["name"].as_str()?.to_owned(),
            credentials: IssuedCertificate { cert_pem, key_pem },
        })
    };
    config["users"].as_array().into_iter().flatten().filter_map(user).collect()
}

/// Returns the `client-key-data` for a key. An ECDSA key is embedded in SEC 1, because the fabric8 Java client takes
/// every key in PKCS #8 for RSA.
pub fn key_data(key_pem: &str) -> String {
    let sec1 = kuorum_certificates::to_sec1(key_pem);
    STANDARD.encode(sec1.as_deref().unwrap_or(key_pem))
}

fn decode(data: &Value) -> Option<String> {
    String::from_utf8(STANDARD.decode(data.as_str()?).ok()?).ok()
}

impl Kubeconfig {
    /// Reads a file, which must embed one of the cluster's `cas` or a certificate from one.
    pub fn open(path: &Path, cas: &Bundle) -> Result<Self> {
        // A refused link must fail the command before it has changed any file.
        let path = resolve(path).with_context(|| format!("read {}", path.display()))?;
        let config = parse_kubeconfig(read(&path)?.as_bytes()).with_context(|| path.display().to_string())?;
        let kubeconfig = Self { path, config, is_changed: false };
        let mut clusters = kubeconfig.config["clusters"].as_array().into_iter().flatten();
        ensure!(
            clusters.any(|entry| bundle_with(entry, cas).is_some()) || !kubeconfig.users_of(cas).is_empty(),
            "{} embeds neither the cluster's CA nor a certificate from it",
            kubeconfig.path.display()
        );
        Ok(kubeconfig)
    }

    /// Returns the users whose certificates one of `cas` has signed.
    pub fn users_of(&self, cas: &Bundle) -> Vec<User> {
        users(&self.config)
            .into_iter()
            .filter(|user| cas.has_signed(&user.credentials.cert_pem))
            .collect()
    }

    pub fn set_credentials(&mut self, user: &User, new: &IssuedCertificate) {
        let entries = self.config["users"].as_array_mut().into_iter().flatten();
        for entry in entries.filter(|entry| decode(&entry["user"][CERT]).as_ref() == Some(&user.credentials.cert_pem)) {
            entry["user"][CERT] = STANDARD.encode(&new.cert_pem).into();
            entry["user"][KEY] = key_data(&new.key_pem).into();
            self.is_changed = true;
        }
    }

    /// Changes the CA bundle of each cluster that trusts one of `cas`.
    pub fn change_bundles(&mut self, cas: &Bundle, change: impl Fn(&Bundle) -> Bundle) {
        for entry in self.config["clusters"].as_array_mut().into_iter().flatten() {
            let Some(before) = bundle_with(entry, cas) else { continue };
            let after = change(&before);
            if after != before {
                entry["cluster"][CA] = STANDARD.encode(after.to_string()).into();
                self.is_changed = true;
            }
        }
    }

    /// Writes the file if it was changed.
    pub fn save(&self, written: &mut Vec<PathBuf>) -> Result<()> {
        if self.is_changed {
            write(&self.path, &yaml::write(&self.config), MODE_SECRET, written)
        } else {
            Ok(())
        }
    }
}

/// Returns the CA bundle of an entry under `clusters`, if it has one of `cas`.
pub fn bundle_with(entry: &Value, cas: &Bundle) -> Option<Bundle> {
    Some(Bundle::parse(&decode(&entry["cluster"][CA])?)).filter(|bundle| cas.keys().any(|key| bundle.contains(key)))
}
