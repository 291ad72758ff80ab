//! The cached verification of a connection's certificate chain, so that only its first request pays for signatures.

use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

use super::certificate::Subject;
use crate::tls::ClientCa;

/// How long a failure is cached. A chain can cost a hundred signatures, but it may also be one that is not valid yet.
const FAILURE_SECONDS: i64 = 5;

/// The last verification of one chain against one CA bundle.
pub struct Verification<T>(Mutex<Option<Cached<T>>>);

struct Cached<T> {
    /// The generation of the CA bundle: a reload invalidates the outcome.
    generation: u64,
    /// Seconds since 1970.
    expires: i64,
    outcome: Result<T, String>,
}

impl<T> Default for Verification<T> {
    fn default() -> Self {
        Verification(Mutex::new(None))
    }
}

impl<T: Clone> Verification<T> {
    /// What `read` makes of the leaf's subject, if `chain` leads to `ca` at the time `now`. A success is cached until the
    /// first certificate of the chain expires, the root included.
    pub fn outcome(
        &self,
        chain: &[CertificateDer<'_>],
        ca: &ClientCa,
        now: i64,
        read: impl FnOnce(Subject) -> Result<T, String>,
    ) -> Result<T, String> {
        let generation = ca.generation();
        let mut last = self.0.lock();
        if let Some(cached) = last.as_ref().filter(|cached| cached.generation == generation && now < cached.expires) {
            return cached.outcome.clone();
        }
        let (leaf, others) = chain.split_first().ok_or("no certificate")?;
        let verified = ca.verify(leaf, others, now);
        let expires = *verified.as_ref().unwrap_or(&(now + FAILURE_SECONDS));
        let outcome = verified.and_then(|_| Subject::of(leaf)).and_then(read);
        last.insert(Cached { generation, expires, outcome }).outcome.clone()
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
    fn a_cached_outcome_follows_the_validity_of_the_intermediate() {
        let [root_key, middle_key, leaf_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let (root, mut middle) = (ca_params("root"), ca_params("middle"));
        (middle.not_before, middle.not_after) = (date_time_ymd(2030, 1, 1), date_time_ymd(2031, 1, 1));
        let (begins, ends) = (middle.not_before.unix_timestamp(), middle.not_after.unix_timestamp());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), root.self_signed(&root_key).unwrap().pem()).unwrap();
        let ca = ClientCa::load(Some(file.path())).unwrap();
        let intermediate = middle.signed_by(&middle_key, &Issuer::new(root, root_key)).unwrap();
        let leaf = CertificateParams::default().signed_by(&leaf_key, &Issuer::new(middle, middle_key)).unwrap();
        let chain = [leaf.der().clone(), intermediate.der().clone()];

        let verification = Verification::default();
        let at = |now: i64| verification.outcome(&chain, &ca, now, |_| Ok(now));
        assert!(at(begins - 1).is_err());
        assert!(at(begins).is_err(), "the failure is cached");
        let verified = begins + FAILURE_SECONDS;
        assert_eq!(at(verified), Ok(verified));
        assert_eq!(at(ends - 1), Ok(verified), "the success is cached");
        assert!(at(ends + 1).unwrap_err().contains("has expired"));
    }
}
