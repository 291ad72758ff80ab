//! Adds entries to a `ca.crl`, which has a list for each CA, and one for serial numbers whose issuer is unknown.
//!
//! Whatever the file has revoked stays revoked, and the lists of other CAs stay as they were signed.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};
use kuorum_certificates::{Crl, RevocationList, Serial};
use kuorum_platform::files::MODE_PUBLIC;
use x509_parser::parse_x509_certificate;

use crate::pki::ca::{CertificateAuthority, ListScope, now};
use crate::pki::directory::{load_ca, write};
use crate::pki::issued::Record;
use crate::pki::layout::{CertKeyPaths, Layout};

/// The servers that read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    FrontEnds,
    Members,
}

impl Audience {
    pub const ALL: [Self; 2] = [Self::FrontEnds, Self::Members];

    pub fn list_path(self, layout: &Layout) -> PathBuf {
        match self {
            Self::FrontEnds => layout.revocation_list(),
            Self::Members => layout.store_revocation_list(),
        }
    }

    pub fn ca(self, layout: &Layout) -> CertKeyPaths {
        match self {
            Self::FrontEnds => layout.ca(),
            Self::Members => layout.store_ca(),
        }
    }
}

/// Creates the files that are missing, so that manifests and scripts can name them.
pub fn create_lists(layout: &Layout, written: &mut Vec<PathBuf>) -> Result<()> {
    for audience in Audience::ALL {
        if !audience.list_path(layout).exists() {
            ListFile::open(layout, audience)?.save(written)?;
        }
    }
    Ok(())
}

/// A file that is being changed.
pub struct ListFile {
    audience: Audience,
    path: PathBuf,
    /// The CA that the file is named after.
    ca: CertificateAuthority,
    content: RevocationList,
    /// What is on disk, if the file exists.
    stored: Option<Vec<u8>>,
}

impl ListFile {
    pub fn open(layout: &Layout, audience: Audience) -> Result<Self> {
        let path = audience.list_path(layout);
        let stored = match std::fs::read(&path) {
            Ok(bytes) => Some(bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
        };
        let content = stored.as_deref().map(RevocationList::parse).transpose();
        let content = content.with_context(|| path.display().to_string())?.unwrap_or_default();
        Ok(Self {
            audience,
            path,
            ca: load_ca(&audience.ca(layout))?,
            content,
            stored,
        })
    }

    pub fn audience(&self) -> Audience {
        self.audience
    }

    pub fn revokes(&self, certificate: &Record) -> bool {
        self.content.revokes(&certificate.der)
    }

    /// Revokes a certificate in the list of its CA. If that CA's key is not here, or it now signs under another name,
    /// the serial number is revoked for any issuer.
    pub fn add_certificate(&mut self, certificate: &Record, issuer: &CertKeyPaths) -> Result<()> {
        if self.revokes(certificate) {
            return Ok(());
        }

        if let Ok(ca) = load_ca(issuer) {
            let list = self.extended(&ca, ListScope::OwnCertificates, Some(&certificate.serial))?;
            if parse_x509_certificate(&certificate.der).is_ok_and(|(_, parsed)| list.applies_to(parsed.issuer())) {
                self.put_first(list);
                return Ok(());
            }
        }
        self.add_serial(&certificate.serial)
    }

    /// Revokes a serial number for any issuer.
    pub fn add_serial(&mut self, serial: &Serial) -> Result<()> {
        let has_serial = |list: &Crl| list.applies_to_any_issuer() && list.entries().contains_key(serial);
        if !self.content.lists.iter().any(has_serial) {
            let list = self.extended(&self.ca, ListScope::AnyIssuer, Some(serial))?;
            self.put_first(list);
        }
        Ok(())
    }

    /// Writes the file if it has changed.
    pub fn save(mut self, written: &mut Vec<PathBuf>) -> Result<()> {
        if self.stored.as_deref() == Some(self.content.to_pem().as_bytes()) {
            return Ok(());
        }

        // Many tools read only the first list of a file, so that one has all that applies to the file's CA.
        let own = self.extended(&self.ca, ListScope::OwnCertificates, None)?;
        self.put_first(own);
        self.content
            .lists
            .retain(|list| !(list.applies_to_any_issuer() && list.entries().is_empty()));
        write(&self.path, &self.content.to_pem(), MODE_PUBLIC, written)
    }

    /// Signs a list with `added`, and with all entries of the file that apply within `scope`.
    fn extended(&self, ca: &CertificateAuthority, scope: ListScope, added: Option<&Serial>) -> Result<Crl> {
        let mut entries = BTreeMap::new();
        entries.extend(added.map(|serial| (serial.clone(), now().unix_timestamp())));

        // The name in a list may differ from that in the CA's certificate, so only a signed list shows its scope.
        let sample = ca.sign_revocations(&entries, scope)?;
        for list in self
            .content
            .lists
            .iter()
            .filter(|list| list.has_scope_of(&sample) || list.applies_to_any_issuer())
        {
            entries.extend(list.entries().clone());
        }
        ca.sign_revocations(&entries, scope)
    }

    /// Replaces the lists that have the scope of `list`.
    fn put_first(&mut self, list: Crl) {
        self.content.lists.retain(|old| !old.has_scope_of(&list));
        self.content.lists.insert(0, list);
    }
}
