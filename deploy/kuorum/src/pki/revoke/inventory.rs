//! Finds the certificates that a selector names, among a directory's files and its record of issued certificates.

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use kuorum_certificates::{Fingerprint, Serial, pem};

use super::lists::Audience;
use super::selector::Selector;
use crate::documents::parse_kubeconfig;
use crate::pki::bundle::Bundle;
use crate::pki::directory::{certificates_in, read, read_bundle, read_replaced};
use crate::pki::embedded;
use crate::pki::inspect::is_ca;
use crate::pki::issued::{Record, recorded_in};
use crate::pki::layout::{CertKeyPaths, Layout};

pub const UNRECORDED: &str = "Certificates from a CertificateSigningRequest, another tool, another copy of the \
    directory, or kuorum 0.4 and earlier are not recorded: revoke those by file or --serial, or replace the CA";

/// No recorded certificate has the fingerprint. A script that repeats its revocations must tell this from other
/// failures, because a directory forgets certificates long after they expire.
#[derive(Debug)]
pub struct UnknownFingerprint {
    dir: String,
    fingerprint: String,
}

impl UnknownFingerprint {
    /// The Helm chart's `issue-certificates.sh` relies on this value.
    pub const EXIT_CODE: u8 = 3;
}

impl fmt::Display for UnknownFingerprint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnknownFingerprint { dir, fingerprint } = self;
        write!(
            formatter,
            "{dir} knows no certificate with the fingerprint {fingerprint}. --user revokes all recorded certificates \
             of a user. {UNRECORDED}"
        )
    }
}

impl std::error::Error for UnknownFingerprint {}

/// A leaf certificate that one of the directory's CAs has signed.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub record: Record,
    pub issuer: CertKeyPaths,
    pub audience: Audience,
}

/// What is to be revoked.
#[derive(Debug, Default)]
pub struct Selection {
    pub certificates: Vec<Certificate>,
    /// Serial numbers that no known certificate has.
    pub unknown_serials: Vec<Serial>,
    /// Certificates that need no entry, because their CA is retired.
    pub retired: Vec<Record>,
}

struct Authority {
    paths: CertKeyPaths,
    bundle: Bundle,
    audience: Audience,
}

/// The certificates that a directory knows.
pub struct Inventory<'a> {
    dir: &'a Path,
    authorities: Vec<Authority>,
    records: Vec<Record>,
}

impl<'a> Inventory<'a> {
    pub fn read(layout: &'a Layout) -> Result<Self> {
        let mut authorities = Vec::new();
        for (paths, audience) in [
            (layout.ca(), Audience::FrontEnds),
            (layout.front_proxy_ca(), Audience::FrontEnds),
            (layout.store_ca(), Audience::Members),
        ] {
            authorities.push(Authority { bundle: read_bundle(&paths.cert)?, paths, audience });
        }

        let mut records = Vec::new();
        for dir in [layout.dir().to_owned(), layout.store_dir()]
            .into_iter()
            .filter(|dir| dir.exists())
        {
            records.extend(recorded_in(&dir)?);
            for path in certificates_in(&dir)? {
                records.extend(Record::parse(&read(&path)?));
            }
        }

        records.retain(|record| !is_ca(&record.pem()));
        records.sort_by_cached_key(|record| (record.not_after, record.fingerprint()));
        records.dedup_by(|a, b| a.der == b.der);
        Ok(Self { dir: layout.dir(), authorities, records })
    }

    /// Resolves all selectors, or fails. Users are those of `audience`, because the API and the store may each have one
    /// of the same name.
    pub fn select(&self, selectors: &[Selector], audience: Audience) -> Result<Selection> {
        let mut selection = Selection::default();
        for selector in selectors {
            if let Selector::Fingerprint(fingerprint) = selector
                && let Some(record) = self.of_retired_ca(fingerprint)?
            {
                selection.retired.push(record.clone());
                continue;
            }

            let found = self.resolve(selector, audience)?;
            match selector {
                Selector::Serial(serial) if found.is_empty() => selection.unknown_serials.push(serial.clone()),
                _ => selection.certificates.extend(found),
            }
        }
        Ok(selection)
    }

    pub fn of_user(&self, user: &str, audience: Audience) -> Vec<Certificate> {
        let mut found = self.find(|record| record.user == user);
        found.retain(|certificate| certificate.audience == audience);
        found
    }

    fn resolve(&self, selector: &Selector, audience: Audience) -> Result<Vec<Certificate>> {
        let dir = self.dir.display();
        match selector {
            Selector::File(path) => self.in_file(path),
            Selector::User(user) => {
                let found = self.of_user(user, audience);
                let kind = if audience == Audience::Members { "store" } else { "API" };
                ensure!(!found.is_empty(), "{dir} knows no certificate of the {kind} user {user:?}. {UNRECORDED}");
                Ok(found)
            }
            Selector::Fingerprint(fingerprint) => {
                let found = self.find(|record| record.fingerprint() == *fingerprint);
                if found.is_empty() {
                    bail!(UnknownFingerprint { dir: dir.to_string(), fingerprint: fingerprint.to_string() });
                }
                Ok(found)
            }
            Selector::Serial(serial) => Ok(self.with_serial(serial)),
            Selector::AmbiguousSerial { hexadecimal, decimal } => {
                let found = self.with_serial(hexadecimal);
                ensure!(
                    !found.is_empty() && self.with_serial(decimal).is_empty(),
                    "the serial number is ambiguous: pass {} if it is hexadecimal, or {} if it is decimal",
                    self.describe_reading(hexadecimal),
                    self.describe_reading(decimal)
                );
                Ok(found)
            }
        }
    }

    /// Returns the certificate with this fingerprint, if only an earlier CA of the directory has signed it.
    fn of_retired_ca(&self, fingerprint: &Fingerprint) -> Result<Option<&Record>> {
        let record = self.records.iter().find(|record| record.fingerprint() == *fingerprint);
        let Some(record) = record.filter(|record| self.with_issuer(record).is_none()) else {
            return Ok(None);
        };

        for authority in &self.authorities {
            if read_replaced(&authority.paths.cert)?.has_signed(&record.pem()) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn describe_reading(&self, serial: &Serial) -> String {
        match self.with_serial(serial).first() {
            Some(certificate) => format!("--serial {serial} (the user {:?})", certificate.record.user),
            None => format!("--serial {serial} (no known certificate)"),
        }
    }

    fn in_file(&self, path: &Path) -> Result<Vec<Certificate>> {
        let name = path.display();
        let texts = certificate_texts(read(path)?)
            .with_context(|| format!("{name} is neither a certificate nor a kubeconfig"))?;
        ensure!(!texts.is_empty(), "{name} is neither a certificate nor a kubeconfig that embeds one");

        let mut found = Vec::new();
        for text in &texts {
            ensure!(!is_ca(text), "{name} has the certificate of a CA: use `kuorum pki replace`");
            found.extend(Record::parse(text).and_then(|record| self.with_issuer(&record)));
        }

        let Some(first) = found.first() else {
            bail!("no CA in {} has issued the certificate in {name}", self.dir.display());
        };

        if found.iter().any(|other| other.record.user != first.record.user) {
            let lines: Vec<String> = found.iter().map(|certificate| certificate.record.to_string()).collect();
            bail!("{name} has several users: name those to revoke with --user or --serial\n{}", lines.join("\n"));
        }
        Ok(found)
    }

    fn with_serial(&self, serial: &Serial) -> Vec<Certificate> {
        self.find(|record| record.serial == *serial)
    }

    fn find(&self, is_wanted: impl Fn(&Record) -> bool) -> Vec<Certificate> {
        self.records
            .iter()
            .filter(|record| is_wanted(record))
            .filter_map(|record| self.with_issuer(record))
            .collect()
    }

    /// Returns `None` for a certificate of a foreign or retired CA.
    fn with_issuer(&self, record: &Record) -> Option<Certificate> {
        let text = record.pem();
        let authority = self.authorities.iter().find(|authority| authority.bundle.has_signed(&text))?;
        Some(Certificate {
            record: record.clone(),
            issuer: authority.paths.clone(),
            audience: authority.audience,
        })
    }
}

/// Returns a PEM file itself, or the certificate of each user of a kubeconfig.
fn certificate_texts(content: String) -> Result<Vec<String>> {
    if !pem::certificates(content.as_bytes()).is_empty() {
        return Ok(vec![content]);
    }
    let users = embedded::users(&parse_kubeconfig(content.as_bytes())?);
    Ok(users.into_iter().map(|user| user.credentials.cert_pem).collect())
}
