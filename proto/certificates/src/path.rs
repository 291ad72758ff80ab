//! The result of a verification, on which revocation is decided.

use std::sync::Arc;

use crate::revocation::RevocationList;

/// The certificates on which the trust in a leaf rests. They may differ from those that its owner has sent.
#[derive(Clone, Debug)]
pub struct VerifiedPath {
    /// The first expiry between the leaf and its trusted CA, as a Unix time.
    pub expires: i64,
    /// Whether the leaf is itself in the CA bundle.
    pub is_pinned: bool,
    /// Whether a CA restricts names of a type that Go ignores, such as directory names.
    pub has_ignored_constraints: bool,
    /// The leaf, its chain, and the known issuers of the trusted CA, in DER.
    pub(crate) certificates: Vec<Arc<[u8]>>,
}

impl VerifiedPath {
    pub fn is_revoked_by(&self, list: &RevocationList) -> bool {
        self.certificates.iter().any(|certificate| list.revokes(certificate))
    }
}
