//! `kuorum pki revoke`: adds certificates to the revocation lists of a directory, and reports what remains valid.

mod advice;
mod inventory;
mod lists;
mod selector;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result};
pub use inventory::UnknownFingerprint;
use inventory::{Certificate, Inventory, UNRECORDED};
use kuorum_certificates::Serial;
use lists::ListFile;
pub use lists::{Audience, create_lists};
pub use selector::Selector;

use super::ca::now;
use super::directory::{certificates_in, load_ca, lock, read, write_leaf};
use super::issued::Record;
use super::layout::Layout;
use super::renew::{self, LeafFile};

/// What a revocation has done, and what is left to the operator.
#[derive(Debug, Default)]
pub struct Report {
    pub revoked: Vec<String>,
    pub written: Vec<PathBuf>,
    /// Which files to copy where, in order.
    pub steps: Vec<String>,
    pub advice: Vec<String>,
    pub warnings: Vec<String>,
}

impl Report {
    pub fn print(&self) {
        self.revoked.iter().for_each(|certificate| println!("revoked {certificate}"));
        self.written.iter().for_each(|path| println!("wrote {}", path.display()));
        self.steps.iter().for_each(|step| println!("{step}"));
        self.advice.iter().for_each(|advice| println!("{advice}"));
        self.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
    }
}

/// Revokes certificates, and renews those that are files of the directory for `days`. Users and unknown serial numbers
/// are those of `default_audience`. Nothing is written unless every selector is understood.
pub fn revoke(layout: &Layout, selectors: &[Selector], default_audience: Audience, days: u32) -> Result<Report> {
    let _lock = lock(layout)?;
    let inventory = Inventory::read(layout)?;
    let selection = inventory.select(selectors, default_audience)?;

    let mut report = Report::default();
    for record in &selection.retired {
        report.warnings.push(format!(
            "not listed, because its CA is retired: {record}. Check that no server still trusts that CA."
        ));
    }

    let mut files = Vec::new();
    for audience in Audience::ALL {
        let certificates: Vec<_> = selection
            .certificates
            .iter()
            .filter(|found| found.audience == audience)
            .collect();

        let serials: &[Serial] = if audience == default_audience {
            &selection.unknown_serials
        } else {
            &[]
        };
        if certificates.is_empty() && serials.is_empty() {
            continue;
        }

        let mut file = ListFile::open(layout, audience)?;
        add_entries(&mut file, &certificates, serials, &mut report)?;
        report.warnings.extend(remaining_certificates(&inventory, &file, &certificates));
        files.push(file);
    }

    // Servers may read this very directory, so the renewed files go first. The lists are saved whatever comes of that.
    let renewed = renew_files(layout, &selection.certificates, days, &mut report);
    report.steps = advice::steps(layout, renewed.as_deref().unwrap_or_default(), &files);
    for file in files {
        file.save(&mut report.written)?;
    }
    renewed.context("the certificates are revoked, but their files are not renewed")?;

    if !selection.certificates.is_empty() {
        report
            .advice
            .push(format!("A user may have further certificates. {UNRECORDED}."));
    }
    Ok(report)
}

fn add_entries(
    file: &mut ListFile,
    certificates: &[&Certificate],
    serials: &[Serial],
    report: &mut Report,
) -> Result<()> {
    for certificate in certificates {
        file.add_certificate(&certificate.record, &certificate.issuer)?;
        report.revoked.push(certificate.record.to_string());
    }

    for serial in serials {
        file.add_serial(serial)?;
        report.revoked.push(format!("serial {serial} of any issuer"));
        report.warnings.push(format!(
            "no known certificate has the serial number {serial}. Check that the one you mean is rejected."
        ));
    }
    Ok(())
}

/// Returns a warning for each valid certificate that the users of `revoked` still have.
fn remaining_certificates(inventory: &Inventory<'_>, file: &ListFile, revoked: &[&Certificate]) -> BTreeSet<String> {
    revoked
        .iter()
        .flat_map(|certificate| inventory.of_user(&certificate.record.user, certificate.audience))
        .filter(|other| other.record.not_after > now() && !file.revokes(&other.record))
        .map(|other| format!("still valid: {}. --user revokes all certificates of a user.", other.record))
        .collect()
}

/// Renews the files of the directory that have one of the `revoked` certificates, and returns them.
fn renew_files(layout: &Layout, revoked: &[Certificate], days: u32, report: &mut Report) -> Result<Vec<LeafFile>> {
    let is_revoked = |pem: &str| {
        Record::parse(pem).is_some_and(|record| revoked.iter().any(|certificate| certificate.record.der == record.der))
    };

    // A directory without the store's certificates belongs to another program, such as kubeadm, which renews its own.
    if !layout.store_dir().exists() {
        for path in certificates_in(layout.dir())? {
            if is_revoked(&read(&path)?) {
                report.warnings.push(format!(
                    "{} is not renewed. If it is in use, renew it now, as with `kubeadm certs renew`, and only then \
                     copy the list.",
                    path.display()
                ));
            }
        }
        return Ok(Vec::new());
    }

    let mut leaves = renew::leaves(layout)?;
    leaves.retain(|leaf| is_revoked(&leaf.pem));
    for leaf in &leaves {
        let ca = load_ca(&leaf.ca)?;
        write_leaf(&leaf.pair, &ca.issue(&leaf.info.leaf, days)?, &ca, &mut report.written)?;
    }
    Ok(leaves)
}
