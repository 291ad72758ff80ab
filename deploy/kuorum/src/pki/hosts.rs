//! Adds hosts to the certificates that exist already. A new certificate has all hosts of the one that it replaces.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use kuorum_go_syntax::HostPattern;

use super::ca::{Leaf, Usage};
use super::directory::{issue_leaf, lock, read, read_bundle};
use super::inspect::inspect;
use super::layout::{CertKeyPaths, Layout};
use super::{PkiSpec, serving_leaf};

/// Reissues each certificate that lacks a host of `--san` or `--member`, and returns the paths written.
///
/// # Errors
///
/// Fails if such a certificate is from another CA, which may be the only one that its clients trust.
pub fn add_missing(layout: &Layout, spec: &PkiSpec) -> Result<Vec<PathBuf>> {
    let _lock = lock(layout)?;
    let members = spec
        .members
        .iter()
        .map(|member| (layout.member(&member.name), layout.store_ca(), &member.hosts));

    let mut written = Vec::new();
    for (pair, signer, wanted) in members.chain([(layout.apiserver(), layout.ca(), &spec.sans)]) {
        let pem = read(&pair.cert)?;
        // A certificate of another CA may have no common name.
        let Ok(info) = inspect(&pem) else { continue };
        let missing = missing_in(&info.leaf, wanted.iter().map(HostPattern::as_str));
        if missing.is_empty() {
            continue;
        }

        ensure!(
            read_bundle(&signer.cert)?.has_signed(&pem) && info.leaf.usage != Usage::Client,
            "{} lacks {}, and is not a server's certificate from {}: to replace it, first move it and its key \
             elsewhere",
            pair.cert.display(),
            missing.join(", "),
            signer.cert.display()
        );
        reissue(&pair, info.leaf, missing, &signer, spec.days, &mut written)?;
    }
    Ok(written)
}

/// Reissues the serving certificate if it lacks a name in `spec`, whoever has issued it. Returns whether it did.
pub fn ensure_serving_names(layout: &Layout, spec: &PkiSpec) -> Result<bool> {
    let _lock = lock(layout)?;
    let pair = layout.apiserver();
    let info = inspect(&read(&pair.cert)?).with_context(|| format!("read {}", pair.cert.display()))?;
    let missing = missing_in(&info.leaf, serving_leaf(spec).hosts.iter().map(String::as_str));
    if missing.is_empty() {
        return Ok(false);
    }

    reissue(&pair, info.leaf, missing, &layout.ca(), spec.days, &mut Vec::new())?;
    Ok(true)
}

fn reissue(
    pair: &CertKeyPaths,
    mut leaf: Leaf,
    added: Vec<String>,
    signer: &CertKeyPaths,
    days: u32,
    written: &mut Vec<PathBuf>,
) -> Result<()> {
    leaf.hosts.extend(added);
    issue_leaf(pair, &leaf, signer, days, written)
}

fn missing_in<'a>(leaf: &Leaf, wanted: impl Iterator<Item = &'a str>) -> Vec<String> {
    let is_missing = |host: &&str| !leaf.hosts.iter().any(|own| covers(own, host));
    wanted.filter(is_missing).map(str::to_owned).collect()
}

/// Whether a name in a certificate is `host`, or a wildcard for its first label.
fn covers(name: &str, host: &str) -> bool {
    let domains = name.strip_prefix("*.").zip(host.split_once('.'));
    name.eq_ignore_ascii_case(host) || domains.is_some_and(|(own, (_, domain))| own.eq_ignore_ascii_case(domain))
}
