//! Builds a certificate chain from a leaf to a trusted root.
//!
//! As in Go, all candidate paths are tried, because CAs get renewed and cross-signed and intermediates arrive in any
//! order. The work is bounded, since the certificates come from untrusted peers.

use rustls_pki_types::CertificateDer;

use crate::certificate::{Certificate, Purpose};
use crate::error::VerificationError;
use crate::policies;
use crate::roots::Roots;

/// Maximum number of signature checks per verification.
const SIGNATURES_MAX: usize = 100;
/// Maximum number of name constraint comparisons per verification.
const COMPARISONS_MAX: usize = 250_000;

impl Roots {
    /// Verifies that a certificate is trusted for `purpose` at the Unix time `now`, using the `intermediates` sent with
    /// it. The host name is not checked. Returns the earliest expiry in the chain.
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
    ) -> Result<i64, VerificationError> {
        self.verify_parsed(&Certificate::parse(leaf)?, intermediates, purpose, now)
    }

    pub(crate) fn verify_parsed(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: i64,
    ) -> Result<i64, VerificationError> {
        leaf.check_validity(now)?;
        // A certificate in the bundle is trusted directly, whether or not it is a CA.
        if self.contains(leaf) {
            return if leaf.allows_usage(purpose) {
                Ok(leaf.not_after)
            } else {
                Err(VerificationError::IncompatibleUsage)
            };
        }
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
        let expires = builder.extend(&mut vec![leaf])?;
        expires.ok_or_else(|| builder.rejection.unwrap_or(VerificationError::UnknownAuthority { hint: builder.hint }))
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

impl<'a> ChainBuilder<'a> {
    /// Extends `path` to a root and returns that chain's expiry. The depth is bounded by [`SIGNATURES_MAX`], because
    /// each step checks a signature.
    fn extend(&mut self, path: &mut Vec<&'a Certificate>) -> Result<Option<i64>, VerificationError> {
        let Some(last) = path.last().copied() else { return Ok(None) };
        let (roots, intermediates) = (self.roots, self.intermediates);
        let roots = roots.iter().map(|root| (root, true));
        let parents = roots.chain(intermediates.iter().map(|other| (other, false)));
        for (parent, is_root) in parents.filter(|(parent, _)| parent.subject == last.issuer) {
            if path.iter().any(|certificate| certificate.is_same_entity(parent)) {
                continue;
            }
            self.signatures_left = self.signatures_left.checked_sub(1).ok_or(VerificationError::TooManySignatures)?;
            if let Err(reason) = self.check_parent(parent, is_root, last, path) {
                self.hint.get_or_insert_with(|| Box::new((reason, parent.subject_text.clone())));
                continue;
            }
            path.push(parent);
            let expires = if is_root { self.accept(path) } else { self.extend(path)? };
            path.pop();
            if expires.is_some() {
                return Ok(expires);
            }
        }
        Ok(None)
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

    /// Returns the earliest expiry in a complete chain, if its key usages and policies are valid.
    fn accept(&mut self, chain: &[&Certificate]) -> Option<i64> {
        if !chain.iter().all(|certificate| certificate.allows_usage(self.purpose)) {
            self.rejection = Some(VerificationError::IncompatibleUsage);
            return None;
        }
        let links: Vec<_> = chain.iter().map(|certificate| certificate.policy_link()).collect();
        if !policies::are_valid(&links) {
            self.rejection = Some(VerificationError::InvalidPolicies);
            return None;
        }
        chain.iter().map(|certificate| certificate.not_after).min()
    }
}
