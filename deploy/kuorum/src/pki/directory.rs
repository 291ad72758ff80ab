//! Reads and writes the files of a PKI directory. A key that cannot be issued again is copied before it is replaced.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use kuorum_platform::files::{MODE_PUBLIC, MODE_SECRET, parent_of, replace};

use super::bundle::Bundle;
use super::ca::{CertificateAuthority, IssuedCertificate, Leaf};
use super::inspect::inspect;
use super::issued::record;
use super::layout::{CertKeyPaths, Layout, replaced_dir};
use crate::files::keep_copy;

/// Waits for other commands that change the directory, such as a timer's, and excludes them until the result is
/// dropped.
pub fn lock(layout: &Layout) -> Result<File> {
    let dir = File::open(layout.dir()).with_context(|| format!("open {}", layout.dir().display()))?;
    // Some network file systems cannot lock a directory.
    let _ = dir.lock();
    Ok(dir)
}

pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

/// Reads a bundle, which is empty if the file does not exist.
pub fn read_bundle(path: &Path) -> Result<Bundle> {
    match fs::read(path) {
        Ok(bytes) => Ok(Bundle::parse(&String::from_utf8_lossy(&bytes))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Bundle::default()),
        Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
    }
}

/// Reads all copies that [`keep_pair`] has made of a bundle.
pub fn read_replaced(path: &Path) -> Result<Bundle> {
    let dir = replaced_dir(path);
    let mut all = Bundle::default();
    if !dir.exists() {
        return Ok(all);
    }

    for entry in fs::read_dir(&dir).with_context(|| format!("read {}", dir.display()))? {
        let copy = entry?.path();
        if copy.file_stem() == path.file_name() {
            all = all.with(&read_bundle(&copy)?);
        }
    }
    Ok(all)
}

pub fn load_ca(pair: &CertKeyPaths) -> Result<CertificateAuthority> {
    CertificateAuthority::load(&read(&pair.cert)?, &read(&pair.key)?)
        .with_context(|| format!("{} with {}", pair.cert.display(), pair.key.display()))
}

/// Whether both files of a pair exist. Having only one is an error, because regenerating the pair would orphan the
/// certificates that it signed.
pub fn pair_exists(pair: &CertKeyPaths) -> Result<bool> {
    if pair.cert.exists() != pair.key.exists() {
        bail!("{} and {} must both exist or both be absent", pair.cert.display(), pair.key.display());
    }
    Ok(pair.exists())
}

/// Returns the certificate files in a directory, sorted by name.
pub fn certificates_in(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "crt") {
            paths.push(path);
        }
    }

    paths.sort();
    Ok(paths)
}

/// Copies the existing files of a pair to the subdirectory for replaced keys.
pub fn keep_pair(pair: &CertKeyPaths) -> Result<()> {
    for path in [&pair.key, &pair.cert].into_iter().filter(|path| path.exists()) {
        keep_copy(path, &replaced_dir(path))?;
    }
    Ok(())
}

/// Issues `leaf` unless `pair` exists. Returns the organization of the certificate that is then in place, because an
/// existing one may have been issued for another role.
pub fn ensure_leaf(
    pair: &CertKeyPaths,
    leaf: &Leaf,
    signer: &CertKeyPaths,
    days: u32,
    written: &mut Vec<PathBuf>,
) -> Result<Option<String>> {
    if pair_exists(pair)? {
        return Ok(inspect(&read(&pair.cert)?)?.leaf.organization);
    }

    issue_leaf(pair, leaf, signer, days, written)?;
    Ok(leaf.organization.clone())
}

/// Issues `leaf` with the CA in the files `signer`, and writes it to `pair`.
pub fn issue_leaf(
    pair: &CertKeyPaths,
    leaf: &Leaf,
    signer: &CertKeyPaths,
    days: u32,
    written: &mut Vec<PathBuf>,
) -> Result<()> {
    let ca = load_ca(signer)?;
    write_leaf(pair, &ca.issue(leaf, days)?, &ca, written)
}

/// Records and writes a certificate from `ca`. The pair that it replaces is kept, unless `ca` has issued that too.
pub fn write_leaf(
    pair: &CertKeyPaths,
    issued: &IssuedCertificate,
    ca: &CertificateAuthority,
    written: &mut Vec<PathBuf>,
) -> Result<()> {
    // The old certificate stays valid, and may be from a release that recorded nothing.
    let cert_pem = read(&pair.cert).unwrap_or_default();
    record(&parent_of(&pair.cert), &[&cert_pem, &issued.cert_pem])?;

    let old = read(&pair.key).map(|key_pem| IssuedCertificate { cert_pem, key_pem });
    if !old.is_ok_and(|old| old.key_matches() && ca.public_key().has_signed(&old.cert_pem)) {
        keep_pair(pair)?;
    }
    write_files(pair, issued, written)
}

/// Writes a CA or the service account key pair, and keeps the pair that it replaces.
pub fn write_signer(pair: &CertKeyPaths, created: &IssuedCertificate, written: &mut Vec<PathBuf>) -> Result<()> {
    keep_pair(pair)?;
    write_files(pair, created, written)
}

/// Writes the key first, so that a crash during creation leaves an incomplete pair, which the next run reports, rather
/// than a mismatched one.
fn write_files(pair: &CertKeyPaths, issued: &IssuedCertificate, written: &mut Vec<PathBuf>) -> Result<()> {
    write(&pair.key, &issued.key_pem, MODE_SECRET, written)?;
    write(&pair.cert, &issued.cert_pem, MODE_PUBLIC, written)
}

/// Writes a file unless it has this content, and then adds its path to `written`.
pub fn write(path: &Path, content: &str, mode: u32, written: &mut Vec<PathBuf>) -> Result<()> {
    if !fs::read(path).is_ok_and(|old| old == content.as_bytes()) {
        replace(path, content.as_bytes(), mode).with_context(|| format!("write {}", path.display()))?;
        written.push(path.to_path_buf());
    }
    Ok(())
}
