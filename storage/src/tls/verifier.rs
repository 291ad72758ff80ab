//! Decides whether a member accepts a certificate. Handshakes and `kuorum check` both ask here.

use std::path::Path;

use kuorum_certificates::{Purpose, RevocationList, Roots, VerifiedPath};
use kuorum_platform::clock::unix_now;
use kuorum_platform::reloading::{Reloading, WatchedFiles};
use kuorum_tls::{RevocationFile, pem_text};
use rustls::pki_types::CertificateDer;

use super::{Allowed, Error, Identity, Refusal, Role};

/// The CAs and restrictions of a member's client connections, or of its peer connections.
pub struct Verifier {
    pub(super) roots: Reloading<Roots>,
    pub(super) revocations: Reloading<RevocationList>,
    allowed: Allowed,
    default_role: Option<Role>,
}

/// The verified other side of a connection.
pub struct Remote {
    pub identity: Identity,
    pub(super) path: VerifiedPath,
}

impl Verifier {
    /// Loads the CAs and the revocation list. Certificates that specify no role get `default_role`.
    ///
    /// # Errors
    /// If a file cannot be read or parsed.
    pub fn load(ca: &Path, allowed: Allowed, default_role: Option<Role>) -> Result<Self, Error> {
        let roots = load_roots(ca)?;
        let list = allowed
            .crl
            .as_deref()
            .map_or_else(|| RevocationFile::beside(ca), RevocationFile::named);
        Ok(Self { roots, revocations: list.load()?, allowed, default_role })
    }

    /// Identifies the owner of `leaf`, who is on this `side` of a connection.
    ///
    /// # Errors
    /// The first rule that the certificate breaks.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: Purpose,
    ) -> Result<Remote, Refusal> {
        let path = self.roots.current().verify(leaf, intermediates, side, unix_now())?;
        let identity = Identity::from_certificate(leaf, &path, self.default_role)?;

        if path.is_revoked_by(&self.revocations.current()) {
            return Err(Refusal::Revoked { name: identity.name });
        }
        if let Err(reason) = self.allowed.check_names(&identity.name, leaf) {
            return Err(Refusal::NotAllowed { name: identity.name, reason });
        }
        Ok(Remote { identity, path })
    }
}

fn load_roots(path: &Path) -> Result<Reloading<Roots>, Error> {
    let path = path.to_owned();
    Reloading::load(WatchedFiles::new("trusted CA", [&path]), move |contents, _| {
        Roots::from_pem(&pem_text(contents.single()?))
            .map_err(|reason| Error::Invalid { path: path.clone(), reason: reason.to_string() })
    })
}
