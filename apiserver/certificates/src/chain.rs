//! The way from a certificate to an authority that is trusted.
//!
//! All ways are tried, as Go does: authorities are renewed, cross-signed, and sent in any order. What that may cost is
//! limited, for the certificates come from strangers.

use rustls_pki_types::CertificateDer;

use crate::certificate::Certificate;
use crate::policies;
use crate::refusal::Refusal;
use crate::roots::Roots;

/// Signatures that are checked for one certificate at most.
const SIGNATURES_MAX: usize = 100;
/// Names that are compared with constraints for one certificate at most.
const COMPARISONS_MAX: usize = 250_000;

/// What a certificate is shown for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// By a client, to a server.
    Client,
    /// By a server, to a client.
    Server,
}

impl Roots {
    /// Whether a certificate is trusted for a purpose at a time (seconds since 1970). `others` are those that came with
    /// it. Whose it is, is not looked at. Returns the time at which the first certificate of its chain expires.
    ///
    /// # Errors
    /// What is wrong with it, or why no authority vouches for it.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: i64,
    ) -> Result<i64, Refusal> {
        self.verify_parsed(&Certificate::parse(leaf)?, others, purpose, now)
    }

    pub(crate) fn verify_parsed(
        &self,
        leaf: &Certificate,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: i64,
    ) -> Result<i64, Refusal> {
        leaf.check_itself(now)?;
        // Whoever put it into the bundle vouches for it, authority or not.
        if self.contains(leaf) {
            return if leaf.serves(purpose) { Ok(leaf.not_after) } else { Err(Refusal::IncompatibleUsage) };
        }
        let others: Vec<Certificate> = others.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let mut search = Search {
            roots: self,
            others: &others,
            purpose,
            now,
            signatures_left: SIGNATURES_MAX,
            comparisons_left: COMPARISONS_MAX,
            hint: None,
            rejection: None,
        };
        let expires = search.climb(&mut vec![leaf])?;
        expires.ok_or_else(|| search.rejection.unwrap_or(Refusal::UnknownAuthority { hint: search.hint }))
    }
}

struct Search<'a> {
    roots: &'a Roots,
    others: &'a [Certificate],
    purpose: Purpose,
    now: i64,
    signatures_left: usize,
    comparisons_left: usize,
    hint: Option<Box<(Refusal, String)>>,
    /// Why a complete chain was rejected.
    rejection: Option<Refusal>,
}

impl<'a> Search<'a> {
    /// Extends `path` to a root, and returns when that chain expires. No deeper than [`SIGNATURES_MAX`]: each step
    /// checks one.
    fn climb(&mut self, path: &mut Vec<&'a Certificate>) -> Result<Option<i64>, Refusal> {
        let Some(last) = path.last().copied() else { return Ok(None) };
        let (roots, others) = (self.roots, self.others);
        let roots = roots.iter().map(|root| (root, true));
        let parents = roots.chain(others.iter().map(|other| (other, false)));
        for (parent, is_root) in parents.filter(|(parent, _)| parent.subject == last.issuer) {
            if path.iter().any(|below| below.is_same_owner(parent)) {
                continue;
            }
            self.signatures_left = self.signatures_left.checked_sub(1).ok_or(Refusal::TooManySignatures)?;
            if let Err(why) = self.check(parent, is_root, last, path) {
                self.hint.get_or_insert_with(|| Box::new((why, parent.subject_text.clone())));
                continue;
            }
            path.push(parent);
            let found = if is_root { self.accept(path) } else { self.climb(path)? };
            path.pop();
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn check(
        &mut self,
        parent: &Certificate,
        is_root: bool,
        child: &Certificate,
        path: &[&Certificate],
    ) -> Result<(), Refusal> {
        parent.check_signed(child)?;
        parent.check_itself(self.now)?;
        parent.check_above(path, is_root, &mut self.comparisons_left)
    }

    /// The earliest expiry in a complete chain, if its usages and policies allow the purpose.
    fn accept(&mut self, chain: &[&Certificate]) -> Option<i64> {
        if !chain.iter().all(|certificate| certificate.serves(self.purpose)) {
            self.rejection = Some(Refusal::IncompatibleUsage);
            return None;
        }
        if !policies::are_valid(chain) {
            self.rejection = Some(Refusal::InvalidPolicies);
            return None;
        }
        chain.iter().map(|certificate| certificate.not_after).min()
    }
}
