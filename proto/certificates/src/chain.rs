//! Builds a certificate chain from a leaf to a trusted root.
//!
//! As in Go, all candidate paths are tried, because CAs get renewed and cross-signed and intermediates arrive in any
//! order. The work is bounded, since the certificates come from untrusted peers.

use rustls_pki_types::CertificateDer;

use crate::certificate::{Certificate, Purpose};
use crate::error::VerificationError;
use crate::path::VerifiedPath;
use crate::policies;
use crate::roots::Roots;

/// Maximum number of signature checks per verification.
const SIGNATURES_MAX: usize = 100;
/// Maximum number of name constraint comparisons per verification.
const COMPARISONS_MAX: usize = 250_000;

impl Roots {
    /// Verifies that a certificate is trusted for `purpose` at the Unix time `now`, using the `intermediates` sent with
    /// it. Neither the host name nor revocation is checked.
    ///
    /// # Errors
    ///
    /// Fails if the certificate is invalid or does not chain to a trusted root.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: i64,
    ) -> Result<VerifiedPath, VerificationError> {
        self.verify_parsed(&Certificate::parse(leaf)?, intermediates, purpose, now)
    }

    pub(crate) fn verify_parsed(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: i64,
    ) -> Result<VerifiedPath, VerificationError> {
        leaf.check_validity(now)?;

        let intermediates: Vec<Certificate> =
            intermediates.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let mut builder = ChainBuilder {
            roots: self,
            intermediates: &intermediates,
            purpose,
            now,
            signatures_left: SIGNATURES_MAX,
            comparisons_left: COMPARISONS_MAX,
            hint: None,
            rejection: None,
        };

        let chain = builder.build(leaf)?;
        Ok(VerifiedPath {
            expires: chain.iter().map(|certificate| certificate.not_after).fold(i64::MAX, i64::min),
            is_pinned: chain.len() == 1,
            has_ignored_constraints: chain.iter().any(|certificate| certificate.has_ignored_constraints()),
            certificates: builder
                .with_issuers(chain)?
                .iter()
                .map(|certificate| certificate.der.clone())
                .collect(),
        })
    }
}

struct ChainBuilder<'a> {
    roots: &'a Roots,
    intermediates: &'a [Certificate],
    purpose: Purpose,
    now: i64,
    signatures_left: usize,
    comparisons_left: usize,
    hint: Option<Box<(VerificationError, String)>>,
    /// The reason why a complete chain was rejected.
    rejection: Option<VerificationError>,
}

/// A certificate that may have issued another.
struct Candidate<'a> {
    parent: &'a Certificate,
    is_root: bool,
}

impl<'a> ChainBuilder<'a> {
    /// Returns a chain from `leaf` to a certificate in the bundle.
    fn build(&mut self, leaf: &'a Certificate) -> Result<Vec<&'a Certificate>, VerificationError> {
        let mut chain = vec![leaf];
        // A certificate in the bundle is trusted directly, whether or not it is a CA.
        if self.roots.contains(leaf) {
            return leaf
                .allows_usage(self.purpose)
                .then_some(chain)
                .ok_or(VerificationError::IncompatibleUsage);
        }
        if self.extend(&mut chain)? {
            return Ok(chain);
        }

        Err(self
            .rejection
            .take()
            .unwrap_or(VerificationError::UnknownAuthority { hint: self.hint.take() }))
    }

    /// Extends `path` to a root, or returns false and leaves it as it was. The depth is bounded by [`SIGNATURES_MAX`],
    /// because each step checks a signature.
    fn extend(&mut self, path: &mut Vec<&'a Certificate>) -> Result<bool, VerificationError> {
        let Some(last) = path.last().copied() else { return Ok(false) };
        for Candidate { parent, is_root } in self.candidates(last, path) {
            self.count_signature()?;
            if let Err(reason) = self.check_parent(parent, is_root, last, path) {
                self.hint.get_or_insert_with(|| Box::new((reason, parent.subject_text.clone())));
                continue;
            }

            path.push(parent);
            let is_complete = if is_root { self.accept(path) } else { self.extend(path)? };
            if is_complete {
                return Ok(true);
            }
            path.pop();
        }
        Ok(false)
    }

    /// Continues a chain beyond its trusted CA. That may be an intermediate, whose own issuer can be revoked.
    fn with_issuers(&mut self, mut path: Vec<&'a Certificate>) -> Result<Vec<&'a Certificate>, VerificationError> {
        while let Some(issuer) = self.next_issuer(&path)? {
            path.push(issuer);
        }
        Ok(path)
    }

    fn next_issuer(&mut self, path: &[&'a Certificate]) -> Result<Option<&'a Certificate>, VerificationError> {
        let Some(last) = path.last().copied() else { return Ok(None) };
        for Candidate { parent, .. } in self.candidates(last, path) {
            self.count_signature()?;
            if parent.check_signature_of(last).is_ok() {
                return Ok(Some(parent));
            }
        }
        Ok(None)
    }

    /// Returns the certificates outside `path` that have the name of `child`'s issuer, those of the bundle first.
    fn candidates(&self, child: &Certificate, path: &[&Certificate]) -> Vec<Candidate<'a>> {
        let roots = self.roots.iter().map(|parent| Candidate { parent, is_root: true });
        let intermediates = self.intermediates.iter().map(|parent| Candidate { parent, is_root: false });
        let named = roots
            .chain(intermediates)
            .filter(|candidate| candidate.parent.subject == child.issuer);
        named
            .filter(|candidate| !path.iter().any(|known| known.is_same_entity(candidate.parent)))
            .collect()
    }

    fn count_signature(&mut self) -> Result<(), VerificationError> {
        self.signatures_left = self
            .signatures_left
            .checked_sub(1)
            .ok_or(VerificationError::TooManySignatures)?;
        Ok(())
    }

    fn check_parent(
        &mut self,
        parent: &Certificate,
        is_root: bool,
        child: &Certificate,
        path: &[&Certificate],
    ) -> Result<(), VerificationError> {
        parent.check_signature_of(child)?;
        parent.check_validity(self.now)?;
        parent.check_constraints(path, is_root, &mut self.comparisons_left)
    }

    /// Returns whether the key usages and policies of a complete chain are valid.
    fn accept(&mut self, chain: &[&Certificate]) -> bool {
        if !chain.iter().all(|certificate| certificate.allows_usage(self.purpose)) {
            self.rejection = Some(VerificationError::IncompatibleUsage);
            return false;
        }

        let links: Vec<_> = chain.iter().map(|certificate| certificate.policy_link()).collect();
        if !policies::are_valid(&links) {
            self.rejection = Some(VerificationError::InvalidPolicies);
            return false;
        }
        true
    }
}
