//! `kuorum pki revoke`: adds certificates to the revocation lists of a directory.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use kuorum_certificates::{RevocationList, Serial, pem};
use kuorum_platform::files::MODE_PUBLIC;
use time::OffsetDateTime;

use super::directory::{load_ca, lock, read, read_bundle, write, write_leaf};
use super::inspect::is_ca;
use super::layout::{CertKeyPaths, Layout};
use super::{embedded, renew};
use crate::settings::parse_yaml;

/// The list that front-ends read, or that of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    FrontEnds,
    Members,
}

impl Audience {
    fn files(self, layout: &Layout) -> (PathBuf, CertKeyPaths) {
        match self {
            Audience::FrontEnds => (layout.revocation_list(), layout.ca()),
            Audience::Members => (layout.store_revocation_list(), layout.store_ca()),
        }
    }

    /// Returns what makes a changed list take effect.
    pub fn advice(self, layout: &Layout) -> String {
        let list = self.files(layout).0;
        let list = list.display();
        match self {
            Audience::FrontEnds => format!("Give {list} to every front-end, as its --client-ca-crl-file."),
            Audience::Members => {
                format!("Give {list} to every member, as its --client-crl-file and --peer-crl-file, and restart it.")
            }
        }
    }
}

/// Parses a serial number in hexadecimal, as openssl prints it.
pub fn parse_serial(text: &str) -> Result<Serial, String> {
    let digits = text.trim_start_matches("serial=").trim_start_matches("0x").replace(':', "");
    let nibbles: Option<Vec<u32>> = digits.chars().map(|digit| digit.to_digit(16)).collect();
    let nibbles = nibbles.filter(|nibbles| !nibbles.is_empty()).ok_or("expected hexadecimal digits")?;
    let bytes = nibbles.rchunks(2).rev().map(|pair| pair.iter().fold(0, |byte, nibble| byte << 4 | *nibble as u8));
    Ok(Serial::new(&bytes.collect::<Vec<_>>()))
}

/// Returns the certificates of a PEM file or a kubeconfig that the directory's CAs have issued.
pub fn certificates_of(layout: &Layout, path: &Path) -> Result<Vec<(Audience, Serial)>> {
    let (text, name) = (read(path)?, path.display());
    let certificates = match pem::certificates(text.as_bytes()).is_empty() {
        false => vec![text],
        true => {
            let users = parse_yaml(text.as_bytes()).map(|config| embedded::users(&config)).unwrap_or_default();
            users.into_iter().map(|user| user.credentials.cert_pem).collect()
        }
    };
    ensure!(!certificates.is_empty(), "{name} is neither a certificate nor a kubeconfig that embeds one");
    let mut found = Vec::new();
    for certificate in certificates {
        ensure!(!is_ca(&certificate), "{name} has the certificate of a CA: use `kuorum pki replace`");
        let serial = pem::certificates(certificate.as_bytes()).first().and_then(|der| Serial::of(der));
        found.extend(audience_of(layout, &certificate)?.zip(serial));
    }
    if found.is_empty() {
        bail!("no CA in {} has issued the certificate in {name}", layout.dir().display());
    }
    Ok(found)
}

fn audience_of(layout: &Layout, certificate: &str) -> Result<Option<Audience>> {
    for (ca, audience) in [
        (layout.ca(), Audience::FrontEnds),
        (layout.front_proxy_ca(), Audience::FrontEnds),
        (layout.store_ca(), Audience::Members),
    ] {
        if read_bundle(&ca.cert)?.has_signed(certificate) {
            return Ok(Some(audience));
        }
    }
    Ok(None)
}

/// Revokes certificates, and renews those that are files of the directory. Returns the paths written.
pub fn revoke(layout: &Layout, certificates: &[(Audience, Serial)], days: u32) -> Result<Vec<PathBuf>> {
    let _lock = lock(layout)?;
    let mut written = Vec::new();
    for (audience, serial) in certificates {
        extend_list(layout, *audience, Some(serial), &mut written)?;
    }
    // A directory without the store's certificates belongs to another program, such as kubeadm, which renews its own.
    let leaves = if layout.store_dir().exists() { renew::leaves(layout)? } else { Vec::new() };
    for leaf in leaves {
        let serial = pem::certificates(leaf.pem.as_bytes()).first().and_then(|der| Serial::of(der));
        if certificates.iter().any(|(_, revoked)| Some(revoked) == serial.as_ref()) {
            let ca = load_ca(&leaf.ca)?;
            write_leaf(&leaf.pair, &ca.issue(&leaf.info.leaf, days)?, &ca, &mut written)?;
        }
    }
    written.dedup();
    Ok(written)
}

/// Creates a list unless it exists, and adds `serial` unless it is there.
pub fn extend_list(
    layout: &Layout,
    audience: Audience,
    serial: Option<&Serial>,
    written: &mut Vec<PathBuf>,
) -> Result<()> {
    let (path, ca) = audience.files(layout);
    let mut list = match std::fs::read(&path) {
        Ok(_) if serial.is_none() => return Ok(()),
        Ok(content) => RevocationList::parse(&content).with_context(|| path.display().to_string())?,
        Err(error) if error.kind() == ErrorKind::NotFound => RevocationList::default(),
        Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
    };
    if serial.is_some_and(|serial| list.0.contains_key(serial)) {
        return Ok(());
    }
    let now = OffsetDateTime::from(SystemTime::now()).unix_timestamp();
    list.0.extend(serial.map(|serial| (serial.clone(), now)));
    write(&path, &load_ca(&ca)?.sign_revocations(&list)?, MODE_PUBLIC, written)
}
