//! Reads what a directory has revoked, so that no renewal gives a revoked certificate a valid successor.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use kuorum_certificates::RevocationList;

use super::issued::Record;
use super::layout::Layout;

/// The revocation lists of the API and of the store.
pub struct Revoked {
    api: RevocationList,
    store: RevocationList,
}

impl Revoked {
    /// A list that cannot be read is an error, because it may revoke any certificate.
    pub fn read(layout: &Layout) -> Result<Self> {
        Ok(Self {
            api: read_list(&layout.revocation_list())?,
            store: read_list(&layout.store_revocation_list())?,
        })
    }

    /// Whether the API's list has the certificate, such as that of a kubeconfig's user.
    pub fn has_api_certificate(&self, pem: &str) -> bool {
        revokes(&self.api, pem)
    }

    /// Whether the certificate in a file of the directory is revoked.
    pub fn has_file(&self, layout: &Layout, path: &Path, pem: &str) -> bool {
        let list = if path.starts_with(layout.store_dir()) {
            &self.store
        } else {
            &self.api
        };
        revokes(list, pem)
    }
}

fn revokes(list: &RevocationList, pem: &str) -> bool {
    Record::parse(pem).is_some_and(|record| list.revokes(&record.der))
}

fn read_list(path: &Path) -> Result<RevocationList> {
    match std::fs::read(path) {
        Ok(bytes) => RevocationList::parse(&bytes).with_context(|| path.display().to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(RevocationList::default()),
        Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
    }
}

/// Warns that a renewal has skipped a file of the directory.
pub fn warn_of_file(path: &Path) {
    let path = path.display();
    eprintln!("Warning: {path} is revoked, and is not renewed. If it is still needed, `kuorum pki revoke` renews it.");
}

/// Warns that a renewal has skipped a user of a kubeconfig.
pub fn warn_of_user(user: &str, kubeconfig: &Path) {
    eprintln!(
        "Warning: the user {user:?} of {} is revoked, and is not renewed. If that user should have access, write a new \
         file with `kuorum kubeconfig`.",
        kubeconfig.display()
    );
}
