//! `kuorum pki rotate`: reissues leaf certificates with new keys and the same subject, SANs and usage.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use kuorum_platform::files::MODE_PUBLIC;
use time::Duration;

use super::bundle::Bundle;
use super::ca::{CertificateAuthority, IssuedCertificate};
use super::directory::{certificates_in, keep_pair, load_ca, lock, read, read_bundle, write, write_leaf};
use super::embedded::{Kubeconfig, User};
use super::inspect::{CertificateInfo, inspect, is_ca};
use super::issued::record;
use super::layout::{CertKeyPaths, Layout};
use super::revoked::{self, Revoked};
use super::signer::CA_DAYS;

/// A certificate in the directory that is not a CA's.
pub struct LeafFile {
    pub pair: CertKeyPaths,
    pub pem: String,
    pub info: CertificateInfo,
    /// The CA that renews it.
    pub ca: CertKeyPaths,
    /// Whether none of the directory's CAs has signed it.
    is_foreign: bool,
}

/// Returns the leaf certificates under `layout`.
pub fn leaves(layout: &Layout) -> Result<Vec<LeafFile>> {
    let mut leaves = Vec::new();
    for cert in [certificates_in(layout.dir())?, certificates_in(&layout.store_dir())?].concat() {
        let pem = read(&cert)?;
        if is_ca(&pem) {
            continue;
        }

        let info = inspect(&pem).with_context(|| format!("read {}", cert.display()))?;
        let (usual, other) = if cert.starts_with(layout.store_dir()) {
            (layout.store_ca(), None)
        } else if cert == layout.front_proxy_client().cert {
            (layout.front_proxy_ca(), None)
        } else {
            (layout.ca(), Some(layout.front_proxy_ca()))
        };

        let (ca, is_foreign) = match other {
            _ if read_bundle(&usual.cert)?.has_signed(&pem) => (usual, false),
            Some(other) if read_bundle(&other.cert)?.has_signed(&pem) => (other, false),
            _ => (usual, true),
        };
        leaves.push(LeafFile {
            pair: CertKeyPaths { key: cert.with_extension("key"), cert },
            pem,
            info,
            ca,
            is_foreign,
        });
    }
    Ok(leaves)
}

/// Which certificates are renewed. The clients of one from another CA may not trust the directory's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Those that expire within this many days, or are not yet valid. Another CA's are skipped, so that they do not
    /// stop an unattended renewal.
    ExpiringWithin(u32),
    /// Another CA's certificate is an error.
    All,
    AlsoForeign,
}

/// Renews the leaf certificates under `layout` and in `kubeconfigs`. Revoked ones are skipped. Returns the
/// paths written.
pub fn rotate(layout: &Layout, kubeconfigs: &[PathBuf], renewal: Renewal, days: u32) -> Result<Vec<PathBuf>> {
    let _lock = lock(layout)?;
    let is_due = |info: &CertificateInfo| match renewal {
        Renewal::ExpiringWithin(days) => info.is_not_yet_valid() || info.time_left() <= Duration::days(i64::from(days)),
        Renewal::All | Renewal::AlsoForeign => true,
    };

    let revoked = Revoked::read(layout)?;

    // Nothing is written until every certificate is issued, so that an unusable CA changes nothing.
    let mut renewed = Vec::new();
    for leaf in leaves(layout)?.into_iter().filter(|leaf| is_due(&leaf.info)) {
        if leaf.is_foreign && renewal != Renewal::AlsoForeign {
            let path = leaf.pair.cert.display();
            let issuer = &leaf.info.issuer;
            ensure!(
                renewal != Renewal::All,
                "another CA ({issuer:?}) has issued {path}: skip it with --expiring-within, or replace it with \
                 --overwrite"
            );
            eprintln!("Warning: {path} is due, but is not renewed, because another CA ({issuer:?}) has issued it.");
            continue;
        }

        if revoked.has_file(layout, &leaf.pair.cert, &leaf.pem) {
            revoked::warn_of_file(&leaf.pair.cert);
            continue;
        }

        let ca = load_ca(&leaf.ca)?;
        renewed.push((ca.issue(&leaf.info.leaf, days)?, ca, leaf.pair));
    }

    let mut written = Vec::new();
    for (issued, ca, pair) in renewed {
        write_leaf(&pair, &issued, &ca, &mut written)?;
    }

    // These come last, so that a missing kubeconfig does not let the servers' certificates expire.
    let cas = read_bundle(&layout.ca().cert)?;
    for path in kubeconfigs {
        let mut kubeconfig = Kubeconfig::open(path, &cas)?;
        for user in kubeconfig.users_of(&cas) {
            if is_due(&inspect(&user.credentials.cert_pem)?) {
                renew_user(layout, &revoked, &mut kubeconfig, &user, &load_ca(&layout.ca())?, days)?;
            }
        }
        kubeconfig.save(&mut written)?;
    }
    Ok(written)
}

/// Renews the self-signed CAs that have expired or are not yet valid, keeping their keys. Returns the paths written.
///
/// Clients need the new certificates, so this suits only a server that writes their kubeconfig itself.
pub fn renew_invalid_cas(layout: &Layout) -> Result<Vec<PathBuf>> {
    let mut written = Vec::new();
    for pair in [layout.ca(), layout.front_proxy_ca(), layout.store_ca()]
        .into_iter()
        .filter(CertKeyPaths::exists)
    {
        let _lock = lock(layout)?;
        let pem = read(&pair.cert)?;
        if is_invalid_own_ca(&pem) {
            let renewed = load_ca(&pair)?.renew(CA_DAYS)?;
            keep_pair(&pair)?;
            write(&pair.cert, &renewed.cert_pem, MODE_PUBLIC, &mut written)?;
        }
    }
    Ok(written)
}

/// Whether a file has a single CA like those that kuorum creates, which is not valid now.
fn is_invalid_own_ca(pem: &str) -> bool {
    let Ok(info) = inspect(pem) else { return false };
    let bundle = Bundle::parse(pem);

    let is_invalid = info.is_not_yet_valid() || info.time_left().is_negative();
    let has_only_common_name = info.is_subject_reproducible && info.leaf.organization.is_none();
    is_invalid && has_only_common_name && bundle.keys().count() == 1 && bundle.has_signed(pem)
}

/// Gives a user of a kubeconfig a new certificate from `ca`, unless the present one is revoked.
pub fn renew_user(
    layout: &Layout,
    revoked: &Revoked,
    kubeconfig: &mut Kubeconfig,
    user: &User,
    ca: &CertificateAuthority,
    days: u32,
) -> Result<()> {
    if revoked.has_api_certificate(&user.credentials.cert_pem) {
        revoked::warn_of_user(&user.name, &kubeconfig.path);
        return Ok(());
    }

    let issued = reissue(&user.credentials, ca, days)
        .with_context(|| format!("renew the user {:?} of {}", user.name, kubeconfig.path.display()))?;
    record(layout.dir(), &[&user.credentials.cert_pem, &issued.cert_pem])?;
    kubeconfig.set_credentials(user, &issued);
    Ok(())
}

fn reissue(old: &IssuedCertificate, ca: &CertificateAuthority, days: u32) -> Result<IssuedCertificate> {
    // Certificates are public, so whoever can write a kubeconfig could otherwise obtain the administrator's.
    ensure!(old.key_matches(), "its key does not match its certificate");
    ensure!(!is_ca(&old.cert_pem), "its certificate is that of a CA");
    let info = inspect(&old.cert_pem)?;
    ensure!(info.is_subject_reproducible, "its subject has more than a name and one group, which would be lost");
    ca.issue(&info.leaf, days)
}
