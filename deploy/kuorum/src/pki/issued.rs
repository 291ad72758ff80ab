//! The record of issued certificates, from which they can be revoked once their files are renewed or given away.
//!
//! It is a PEM file in the directory of the CAs, and has no keys. Writers hold the directory's lock.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use anyhow::{Context, Result};
use kuorum_certificates::{Fingerprint, Serial, pem};
use kuorum_platform::files::{MODE_PUBLIC, replace};
use rustls_pki_types::CertificateDer;
use time::OffsetDateTime;
use x509_parser::parse_x509_certificate;

const BLOCK_END: &str = "-----END CERTIFICATE-----";

/// A certificate is forgotten once its subject has been issued this many since it expired. The time alone must not
/// decide, or one run with a clock that is ahead would forget valid certificates.
const SUCCESSORS_MAX: usize = 5;

/// A certificate, with the fields by which an operator knows it.
#[derive(Clone, Debug)]
pub struct Record {
    pub der: CertificateDer<'static>,
    /// The common name, which is empty if there is none.
    pub user: String,
    /// The organizations.
    pub groups: Vec<String>,
    pub serial: Serial,
    pub not_after: OffsetDateTime,
    not_before: OffsetDateTime,
    subject: String,
}

impl Record {
    /// Reads the first certificate of a PEM text.
    pub fn parse(text: &str) -> Option<Self> {
        let der = pem::certificates(text.as_bytes()).into_iter().next()?;
        let (_, certificate) = parse_x509_certificate(&der).ok()?;
        let common_name = certificate.subject().iter_common_name().last();
        let organizations = certificate.subject().iter_organization();
        Some(Self {
            der: der.clone(),
            user: common_name.and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned(),
            groups: organizations.flat_map(|group| group.as_str()).map(str::to_owned).collect(),
            serial: Serial::new(certificate.raw_serial()),
            not_after: certificate.validity().not_after.to_datetime(),
            not_before: certificate.validity().not_before.to_datetime(),
            subject: certificate.subject().to_string(),
        })
    }

    pub fn pem(&self) -> String {
        pem::encode_certificates(std::slice::from_ref(&self.der))
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.der)
    }

    fn is_obsolete(&self, all: &[Record]) -> bool {
        let successors = all
            .iter()
            .filter(|other| other.subject == self.subject && other.not_before > self.not_after);
        successors.count() >= SUCCESSORS_MAX
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, serial, not_after, .. } = self;
        write!(f, "{subject:?}, serial {serial}, expires {}, {}", not_after.date(), self.fingerprint())
    }
}

/// Returns the certificates that are recorded in `dir`, and warns of damaged ones.
pub fn recorded_in(dir: &Path) -> Result<Vec<Record>> {
    let text = read_text(dir)?;
    let records = parse_all(&text);

    let expected = text.matches("-----BEGIN ").count().max(blocks(&text).count());
    if records.len() < expected {
        eprintln!("Warning: {} is damaged, so some issued certificates are unknown.", path_in(dir).display());
    }
    Ok(records)
}

/// Records the first certificate of each PEM text, unless it is recorded already. Damaged entries stay as they are.
pub fn record(dir: &Path, certificates: &[&str]) -> Result<()> {
    let mut text = read_text(dir)?;
    let mut records = parse_all(&text);
    for new in certificates.iter().copied().filter_map(Record::parse) {
        if records.iter().all(|old| old.der != new.der) {
            text.push('\n');
            text.push_str(&new.pem());
            records.push(new);
        }
    }

    let kept = blocks(&text).filter(|block| Record::parse(block).is_none_or(|record| !record.is_obsolete(&records)));
    let content: String = kept.flat_map(|block| [block, "\n"]).collect();
    let path = path_in(dir);
    replace(&path, content.as_bytes(), MODE_PUBLIC).with_context(|| format!("write {}", path.display()))
}

fn path_in(dir: &Path) -> PathBuf {
    dir.join("issued.pem")
}

fn read_text(dir: &Path) -> Result<String> {
    let path = path_in(dir);
    match fs::read(&path) {
        Ok(content) => Ok(String::from_utf8_lossy_owned(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
    }
}

fn blocks(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive(BLOCK_END).map(str::trim).filter(|block| !block.is_empty())
}

fn parse_all(text: &str) -> Vec<Record> {
    blocks(text).filter_map(Record::parse).collect()
}
