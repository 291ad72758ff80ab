//! Decides whether a member accepts a certificate. Handshakes and `kuorum check` both ask here.

use std::path::Path;

use kuorum_certificates::{Purpose, RevocationList, Roots, VerifiedPath};
use kuorum_platform::clock::unix_now;
use kuorum_platform::reloading::{Reloading, WatchedFiles};
use kuorum_tls::pem_text;
use rustls::pki_types::CertificateDer;

use super::{Allowed, Error, Identity, Refusal, Role};

/// The CAs and restrictions of a member's client connections, or of its peer connections.
pub struct Verifier {
    pub(super) roots: Reloading<Roots>,
    pub(super) revocations: Option<Reloading<RevocationList>>,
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
        let roots = load("trusted CA", ca, |content| Roots::from_pem(&pem_text(content)))?;
        let revocations = allowed
            .crl
            .as_ref()
            .map(|path| load("revocation list", path, RevocationList::parse));
        Ok(Self {
            roots,
            revocations: revocations.transpose()?,
            allowed,
            default_role,
        })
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

        if self
            .revocations
            .as_ref()
            .is_some_and(|list| path.is_revoked_by(&list.current()))
        {
            return Err(Refusal::Revoked { name: identity.name });
        }
        if let Err(reason) = self.allowed.check_names(&identity.name, leaf) {
            return Err(Refusal::NotAllowed { name: identity.name, reason });
        }
        Ok(Remote { identity, path })
    }
}

fn load<T, E>(subject: &'static str, path: &Path, parse: fn(&[u8]) -> Result<T, E>) -> Result<Reloading<T>, Error>
where
    T: Send + Sync + 'static,
    E: ToString + 'static,
{
    let path = path.to_owned();
    Reloading::load(WatchedFiles::new(subject, [&path]), move |contents, _| {
        parse(contents.single()?).map_err(|reason| Error::Invalid { path: path.clone(), reason: reason.to_string() })
    })
}
