//! `kuorum pki replace`: replaces a CA or the service account key in three phases, so that the cluster keeps serving.
//!
//! The phase follows from the files alone. The new pair waits in `next/` until the last phase, and the old one goes to
//! `replaced/`. A phase that is repeated, also after a crash, writes only what is missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use kuorum_platform::files::{MODE_PUBLIC, MODE_SECRET, parent_of};

use super::bundle::{Bundle, PublicKey};
use super::ca::{client_leaf, now};
use super::directory::{keep_pair, load_ca, lock, pair_exists, read, read_bundle, write, write_leaf, write_signer};
use super::embedded::{Kubeconfig, User};
use super::issued::Record;
use super::layout::{CertKeyPaths, Layout, replaced_dir};
use super::renew::{LeafFile, leaves, renew_user};
use super::revoked::{self, Revoked};
use super::signer::Signer;
use super::users::{self, State};
use crate::files::create_private_dir;

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// The state that a replacement is brought to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Phase {
    /// Both keys are trusted, and the old one signs
    Trust,
    /// Both keys are trusted, and the new one has signed all certificates
    Sign,
    /// Only the new key is trusted
    Retire,
}

impl Phase {
    /// Says what holds after this phase, and what the operator does next.
    pub fn describe(self, signer: Signer) -> String {
        let who = match signer {
            Signer::ClusterCa => "all front-ends, kubeconfigs and pods have",
            Signer::FrontProxyCa => "all front-ends and extension API servers have",
            Signer::StoreCa => "all members and their clients have",
            Signer::ServiceAccountKey => "all front-ends have been restarted, one at a time, with",
        };

        match self {
            Self::Trust => format!("The new {signer} is trusted. Once {who} the change, run --phase sign."),
            Self::Sign if signer.is_ca() => {
                format!("The new {signer} signs. Once {who} the change, run --phase retire.")
            }
            Self::Sign => format!(
                "The new {signer} signs. Once {who} the change and the old tokens are out of use, run --phase retire."
            ),
            Self::Retire => format!("The old {signer} is retired. That takes effect once {who} the change."),
        }
    }

    /// Says what this phase means for the [`users_left_out`].
    pub fn warning_for(self, users: &BTreeSet<String>) -> String {
        let names: Vec<String> = users.iter().map(|user| format!("{user:?}")).collect();
        let consequence = match self {
            Self::Trust => "They stop working at --phase sign. Name them with --kubeconfig, or issue new ones after it",
            Self::Sign => "They no longer work. Repeat this phase with --kubeconfig, or issue new ones",
            Self::Retire => "They no longer work. Issue new ones",
        };
        format!("the kubeconfigs of these users are not updated: {}. {consequence}.", names.join(", "))
    }
}

/// Returns the users that the replacement of the cluster CA locks out, because none of `kubeconfigs` is theirs and the
/// new CA has issued them no certificate. Call it after a phase.
pub fn users_left_out(layout: &Layout, kubeconfigs: &[PathBuf]) -> Result<BTreeSet<String>> {
    let replacement = Replacement::open(layout, Signer::ClusterCa)?;
    let outgoing = replacement.outgoing()?;

    let mut left_out = BTreeSet::new();
    let mut updated: BTreeSet<String> = users::in_files(layout)?.into_iter().map(|record| record.user).collect();
    for certificate in users::certificates(layout)? {
        let record = certificate.record;
        let pem = record.pem();
        if outgoing.has_signed(&pem) {
            if record.not_after > now() && !replacement.revoked.has_api_certificate(&pem) {
                left_out.insert(record.user);
            }
        } else if certificate.state == State::Valid {
            updated.insert(record.user);
        }
    }

    // Until the phase `sign`, an updated kubeconfig still has its old certificate.
    for path in kubeconfigs {
        let kubeconfig = Kubeconfig::open(path, &replacement.trusted)?;
        for user in kubeconfig.users_of(&replacement.trusted) {
            updated.extend(Record::parse(&user.credentials.cert_pem).map(|record| record.user));
        }
    }
    Ok(&left_out - &updated)
}

/// Brings the replacement of `signer` to `phase`, and returns the paths written. Only the cluster CA concerns
/// `kubeconfigs`. Reissued certificates are valid for at most `days`.
pub fn replace(
    layout: &Layout,
    signer: Signer,
    phase: Phase,
    kubeconfigs: &[PathBuf],
    days: u32,
) -> Result<Vec<PathBuf>> {
    let _lock = lock(layout)?;
    let mut replacement = Replacement::open(layout, signer)?;
    if signer == Signer::ClusterCa {
        let cas = replacement.trusted.with(&replacement.old()?);
        replacement.kubeconfigs = kubeconfigs
            .iter()
            .map(|path| Kubeconfig::open(path, &cas))
            .collect::<Result<_>>()?;
    }

    match phase {
        Phase::Trust => replacement.trust()?,
        Phase::Sign => replacement.sign(days)?,
        Phase::Retire => replacement.retire()?,
    }
    Ok(replacement.written)
}

struct Replacement<'a> {
    layout: &'a Layout,
    signer: Signer,
    /// The files that servers read.
    current: CertKeyPaths,
    next: CertKeyPaths,
    /// The content of the current certificate file.
    trusted: Bundle,
    /// The key that signs now.
    key: PublicKey,
    revoked: Revoked,
    kubeconfigs: Vec<Kubeconfig>,
    written: Vec<PathBuf>,
}

impl<'a> Replacement<'a> {
    fn open(layout: &'a Layout, signer: Signer) -> Result<Self> {
        let current = signer.paths(layout);
        let (trusted, key) = read_pair(&current)?;
        let next = current.next();
        Ok(Self {
            layout,
            signer,
            current,
            next,
            trusted,
            key,
            revoked: Revoked::read(layout)?,
            kubeconfigs: Vec::new(),
            written: Vec::new(),
        })
    }

    fn trust(&mut self) -> Result<()> {
        if !pair_exists(&self.next)? {
            create_private_dir(&parent_of(&self.next.key))?;
            write_signer(&self.next, &self.signer.create()?, &mut self.written)?;
        }
        let (new, _) = self.new_pair()?;
        self.publish(self.trusted.with(&new), &read(&self.current.key)?)?;
        self.change_kubeconfigs(|bundle| bundle.with(&new))
    }

    fn sign(&mut self, days: u32) -> Result<()> {
        let signer = self.signer;
        ensure!(pair_exists(&self.next)?, "{signer} is not being replaced: begin with --phase trust");
        let (new, key) = self.new_pair()?;
        ensure!(self.trusted.contains(&key), "the new {signer} is not trusted yet: run --phase trust");
        if self.key != key {
            keep_pair(&self.current)?;
            write(&self.old_path(), &self.trusted.only(&self.key).to_string(), MODE_PUBLIC, &mut self.written)?;
        }

        // Other tools take the first certificate of a bundle for the signer.
        self.publish(new.with(&self.trusted), &read(&self.next.key)?)?;
        if signer.is_ca() {
            self.reissue(days)?;
        }
        self.change_kubeconfigs(|bundle| bundle.with(&new))
    }

    fn reissue(&mut self, days: u32) -> Result<()> {
        let ca = load_ca(&self.current)?;
        let old = self.old()?;
        for leaf in self.leaves_of(&old)? {
            if self.is_revoked(&leaf) {
                revoked::warn_of_file(&leaf.pair.cert);
            } else {
                write_leaf(&leaf.pair, &ca.issue(&leaf.info.leaf, days)?, &ca, &mut self.written)?;
            }
        }

        for kubeconfig in &mut self.kubeconfigs {
            for user in kubeconfig.users_of(&old) {
                // A new CA is no reason to give anybody access for longer.
                match days_left(&user) {
                    Some(left) => renew_user(self.layout, &self.revoked, kubeconfig, &user, &ca, days.min(left))?,
                    None => eprintln!(
                        "Warning: the certificate of {:?} in {} has expired, and gets no successor.",
                        user.name,
                        kubeconfig.path.display()
                    ),
                }
            }
        }
        Ok(())
    }

    fn retire(&mut self) -> Result<()> {
        let signer = self.signer;
        let old = self.old()?;
        let has_next = self.next.key.exists();
        ensure!(has_next || old != Bundle::default(), "{signer} is not being replaced: begin with --phase trust");
        let is_next_signing = !has_next || PublicKey::of_private(&read(&self.next.key)?)? == self.key;
        ensure!(is_next_signing && !old.contains(&self.key), "the old {signer} still signs: run --phase sign");
        ensure!(old != Bundle::default(), "{} is missing, which names the old {signer}", self.old_path().display());

        if let Some(path) = self.file_that_needs(&old)? {
            bail!("{} still has a certificate from the old {signer}, which --phase sign replaces", path.display());
        }

        let new = self.trusted.only(&self.key);
        self.change_kubeconfigs(|bundle| bundle.with(&new).without(&old))?;
        self.publish(self.trusted.without(&old), &read(&self.current.key)?)?;

        // These are copies of the current files by now.
        for path in [&self.next.cert, &self.next.key].into_iter().filter(|path| path.exists()) {
            fs::remove_file(path).with_context(|| format!("remove {}", path.display()))?;
        }
        Ok(())
    }

    /// Returns a file or kubeconfig that would lose its access without the `old` CA. A revoked or expired one has
    /// lost it already.
    fn file_that_needs(&self, old: &Bundle) -> Result<Option<PathBuf>> {
        if let Some(leaf) = self.leaves_of(old)?.into_iter().find(|leaf| !self.is_revoked(leaf)) {
            return Ok(Some(leaf.pair.cert));
        }

        let is_valid =
            |user: &User| days_left(user).is_some() && !self.revoked.has_api_certificate(&user.credentials.cert_pem);
        let kubeconfig = self
            .kubeconfigs
            .iter()
            .find(|kubeconfig| kubeconfig.users_of(old).iter().any(is_valid));
        Ok(kubeconfig.map(|kubeconfig| kubeconfig.path.clone()))
    }

    fn is_revoked(&self, leaf: &LeafFile) -> bool {
        self.revoked.has_file(self.layout, &leaf.pair.cert, &leaf.pem)
    }

    /// Returns the new certificate and its key, after checking them, since an operator may have supplied them.
    fn new_pair(&self) -> Result<(Bundle, PublicKey)> {
        let (bundle, key) = read_pair(&self.next)?;
        if self.signer.is_ca() {
            let trial = load_ca(&self.next)?.issue(&client_leaf("trial", ""), 1);
            trial.with_context(|| self.next.cert.display().to_string())?;
        }
        Ok((bundle.only(&key), key))
    }

    /// The file with the certificate that signed before the latest phase `sign`.
    fn old_path(&self) -> PathBuf {
        replaced_dir(&self.current.cert).join(self.current.cert.file_name().unwrap_or_default())
    }

    fn old(&self) -> Result<Bundle> {
        read_bundle(&self.old_path())
    }

    /// Returns the CA that is being replaced, which is the signing one until the phase `sign`.
    fn outgoing(&self) -> Result<Bundle> {
        if self.next.key.exists() && PublicKey::of_private(&read(&self.next.key)?)? != self.key {
            Ok(self.trusted.only(&self.key))
        } else {
            self.old()
        }
    }

    fn leaves_of(&self, old: &Bundle) -> Result<Vec<LeafFile>> {
        let is_affected = |leaf: &LeafFile| leaf.ca.cert == self.current.cert && old.has_signed(&leaf.pem);
        Ok(leaves(self.layout)?.into_iter().filter(is_affected).collect())
    }

    /// Writes the files that servers read.
    fn publish(&mut self, trusted: Bundle, key_pem: &str) -> Result<()> {
        write(&self.current.cert, &trusted.to_string(), MODE_PUBLIC, &mut self.written)?;
        let mut key_file = Bundle::parse(key_pem);
        // Many front-ends have only the private key's file, and verify tokens with the keys in it.
        if !self.signer.is_ca() {
            let own = trusted.only(&PublicKey::of_private(key_pem)?);
            key_file = key_file.without(&self.old()?).without(&trusted).with(&trusted.without(&own));
        }

        write(&self.current.key, &key_file.to_string(), MODE_SECRET, &mut self.written)?;
        self.trusted = trusted;
        Ok(())
    }

    fn change_kubeconfigs(&mut self, change: impl Fn(&Bundle) -> Bundle) -> Result<()> {
        let cas = self.trusted.with(&self.old()?);
        for kubeconfig in &mut self.kubeconfigs {
            kubeconfig.change_bundles(&cas, &change);
            kubeconfig.save(&mut self.written)?;
        }
        Ok(())
    }
}

/// Returns the days until a user's certificate expires, rounded up, or `None` if it has expired.
fn days_left(user: &User) -> Option<u32> {
    let left = Record::parse(&user.credentials.cert_pem)?.not_after - now();
    let seconds = u64::try_from(left.whole_seconds()).ok().filter(|seconds| *seconds > 0)?;
    u32::try_from(seconds.div_ceil(SECONDS_PER_DAY)).ok()
}

/// Returns the bundle of a pair and the public half of its key, which must be in the bundle.
fn read_pair(pair: &CertKeyPaths) -> Result<(Bundle, PublicKey)> {
    let bundle = Bundle::parse(&read(&pair.cert)?);
    let key = PublicKey::of_private(&read(&pair.key)?).with_context(|| pair.key.display().to_string())?;
    ensure!(bundle.contains(&key), "{} does not match {}", pair.key.display(), pair.cert.display());
    Ok((bundle, key))
}
