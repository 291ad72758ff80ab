//! Loads certificates, keys and CA bundles, and keeps them current.

use std::path::{Path, PathBuf};

use kuorum_certificates::{BundleError, Identity, IdentityError, RevocationListError, Rfc3339Time, Roots, summarize};
use kuorum_platform::reloading::{Contents, ReadError, Reloading, SharedValues, WatchedFiles};
use time::OffsetDateTime;

use crate::pem::Pem;

/// A certificate, key, CA bundle or revocation list that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    #[error("certificate {} with the key {}: {reason}", pair.certificate, pair.key)]
    KeyPair { pair: Box<KeyPair>, reason: IdentityError },
    #[error("certificate {certificate} is not yet valid: it begins at {not_before}; check the clocks, and renew it")]
    NotYetValid { certificate: Pem, not_before: Rfc3339Time },
    #[error("CA {ca}: {reason}")]
    Ca { ca: Pem, reason: BundleError },
    #[error("{}: {reason}", path.display())]
    RevocationList { path: PathBuf, reason: RevocationListError },
}

/// A certificate chain and its private key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPair {
    pub certificate: Pem,
    pub key: Pem,
}

impl KeyPair {
    pub fn from_files(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        KeyPair {
            certificate: Pem::File(certificate.into()),
            key: Pem::File(key.into()),
        }
    }

    /// Loads the pair, and follows its files.
    pub fn load(&self) -> Result<Reloading<Identity>, LoadError> {
        static LOADED: SharedValues<KeyPair, Identity> = SharedValues::empty();
        LOADED.get_or_load(self.clone(), || {
            let files =
                WatchedFiles::new("certificate", [&self.certificate, &self.key].into_iter().filter_map(Pem::path));
            let pair = self.clone();
            Reloading::load(files, move |contents, current| pair.parse(contents, current))
        })
    }

    /// Returns the path of the certificate, which is empty for an inline one.
    pub fn path(&self) -> &Path {
        self.certificate.path().unwrap_or(Path::new(""))
    }

    /// A certificate from a machine whose clock is ahead would lock everybody out, so it does not replace a `current`
    /// one that is valid.
    fn parse(&self, contents: &Contents, current: Option<&Identity>) -> Result<Identity, LoadError> {
        let identity = kuorum_certificates::identity(&self.certificate.text(contents)?, &self.key.text(contents)?)
            .map_err(|reason| LoadError::KeyPair { pair: Box::new(self.clone()), reason })?;

        let now = OffsetDateTime::now_utc().unix_timestamp();
        let not_before = *validity(&identity).start();
        if now < not_before {
            let error = LoadError::NotYetValid {
                certificate: self.certificate.clone(),
                not_before: Rfc3339Time(not_before),
            };
            if current.is_some_and(|current| validity(current).contains(&now)) {
                return Err(error);
            }
            tracing::warn!("{error}");
        }
        Ok(identity)
    }
}

/// Returns the validity period of the leaf, in Unix time.
fn validity(identity: &Identity) -> std::ops::RangeInclusive<i64> {
    let leaf = identity.cert.first().and_then(|leaf| summarize(leaf).ok());
    leaf.map_or(0..=0, |leaf| leaf.not_before..=leaf.not_after)
}

/// Loads the CAs with which a client verifies its servers, and follows their file. As in client-go, certificates that
/// cannot be parsed are skipped.
pub fn load_server_ca(ca: &Pem) -> Result<Reloading<Roots>, LoadError> {
    static LOADED: SharedValues<Pem, Roots> = SharedValues::empty();
    LOADED.get_or_load(ca.clone(), || {
        let ca = ca.clone();
        Reloading::load(WatchedFiles::new("CA bundle", ca.path()), move |contents, _| {
            Roots::from_pem_lossy(&ca.text(contents)?).map_err(|reason| LoadError::Ca { ca: ca.clone(), reason })
        })
    })
}
