//! Caches the verification of a connection's certificate chain, so that only its first request checks signatures.

use kuorum_certificates::VerifiedPath;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

use super::certificate::Subject;
use super::client_expiry;
use super::revocation::Revocations;
use crate::tls::ClientCa;

/// How long a failure is cached. Verifying a chain can take a hundred signature checks, but a chain that is not valid
/// yet can become valid.
const FAILURE_SECONDS: i64 = 5;

/// The last verification of one chain against one CA bundle.
pub struct CachedVerification<T>(Mutex<Option<Cached<T>>>);

struct Cached<T> {
    /// The generation of the CA bundle. A reload invalidates the result.
    generation: u64,
    /// When the cached result expires, as a Unix time.
    expires: i64,
    result: Result<T, String>,
    /// The last path that was valid. Its watches outlive its expiry, and can still be revoked.
    path: Option<VerifiedPath>,
    /// The generation of the last revocation list that has spared the path.
    spared_by: Option<u64>,
    expired_user: Option<String>,
}

impl<T> Default for CachedVerification<T> {
    fn default() -> Self {
        CachedVerification(Mutex::new(None))
    }
}

impl<T: Clone> CachedVerification<T> {
    /// Verifies `chain` against `ca` at the time `now` and applies `read` to the leaf's subject. A success is cached
    /// until any certificate in the chain expires, including the root.
    pub fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        ca: &ClientCa,
        now: i64,
        read: impl FnOnce(Subject) -> Result<T, String>,
    ) -> Result<T, String> {
        let generation = ca.generation();
        let mut last = self.0.lock();
        if let Some(cached) = last
            .as_ref()
            .filter(|cached| cached.generation == generation && now < cached.expires)
        {
            return cached.result.clone();
        }

        let (leaf, others) = chain.split_first().ok_or("no certificate")?;
        let verified = ca.verify(leaf, others, now);
        let expired_user = verified
            .as_ref()
            .err()
            .and_then(|_| client_expiry::check_rejected(leaf, others, ca, now));
        let expires = verified.as_ref().map_or(now + FAILURE_SECONDS, |path| path.expires);
        let subject = verified.as_ref().map_err(String::clone).and_then(|_| Subject::parse(leaf));
        let result = subject
            .inspect(|subject| client_expiry::check_accepted(subject, now))
            .and_then(read);

        let path = verified.ok().or_else(|| last.take()?.path);
        let cached = last.insert(Cached {
            generation,
            expires,
            result,
            path,
            spared_by: None,
            expired_user,
        });
        cached.result.clone()
    }

    /// Whether the last [`Self::verify`] has failed.
    pub fn is_unverified(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|cached| cached.result.is_err())
    }

    /// Returns the user, if [`Self::verify`] has found a certificate from its CA that has expired.
    pub fn expired_user(&self) -> Option<String> {
        self.0.lock().as_ref()?.expired_user.clone()
    }

    /// Whether the path that [`Self::verify`] has found is revoked.
    pub fn is_revoked(&self, revocations: &Revocations) -> bool {
        let generation = revocations.generation();
        let mut last = self.0.lock();
        let Some(Cached { path: Some(path), spared_by, .. }) = last.as_mut() else {
            return false;
        };

        if *spared_by != Some(generation) && revocations.revokes(path) {
            return true;
        }
        *spared_by = Some(generation);
        false
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;

    fn ca_params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    #[test]
    fn a_cached_result_follows_the_validity_of_the_intermediate() {
        let [root_key, middle_key, leaf_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let root = ca_params("root");
        let mut middle = ca_params("middle");
        middle.not_before = date_time_ymd(2030, 1, 1);
        middle.not_after = date_time_ymd(2031, 1, 1);

        let begins = middle.not_before.unix_timestamp();
        let ends = middle.not_after.unix_timestamp();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), root.self_signed(&root_key).unwrap().pem()).unwrap();

        let ca = ClientCa::load(Some(file.path())).unwrap();
        let intermediate = middle.signed_by(&middle_key, &Issuer::new(root, root_key)).unwrap();
        let leaf = CertificateParams::default()
            .signed_by(&leaf_key, &Issuer::new(middle, middle_key))
            .unwrap();
        let chain = [leaf.der().clone(), intermediate.der().clone()];

        let verification = CachedVerification::default();
        let at = |now: i64| verification.verify(&chain, &ca, now, |_| Ok(now));
        let too_early = at(begins - 1).unwrap_err();
        assert!(too_early.contains("is before"), "{too_early}");
        assert_eq!(at(begins), Err(too_early), "the failure is cached");

        let verified = begins + FAILURE_SECONDS;
        assert_eq!(at(verified), Ok(verified));
        assert_eq!(at(ends - 1), Ok(verified), "the success is cached");
        assert!(at(ends + 1).unwrap_err().contains("has expired"));
    }
}
