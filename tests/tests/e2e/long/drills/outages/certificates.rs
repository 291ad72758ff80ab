//! Issues valid, expired and foreign certificates for clients and servers on loopback.

use std::fs;

use anyhow::Result;
use kuorum_tests::cluster::Cluster;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use time::{Duration, OffsetDateTime};

use super::case::Fault;

pub struct Ca {
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    /// Returns a CA that nobody trusts yet.
    pub fn generate() -> Result<Self> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "another CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key)?.pem();
        Ok(Ca { pem, issuer: Issuer::new(params, key) })
    }

    /// Loads the CA in a directory of the cluster: `pki` or `pki/store`.
    pub fn load(cluster: &Cluster, directory: &str) -> Result<Self> {
        let read = |file: &str| fs::read_to_string(cluster.dir().join(directory).join(file));
        let pem = read("ca.crt")?;
        let issuer = Issuer::from_ca_cert_pem(&pem, KeyPair::from_pem(&read("ca.key")?)?)?;
        Ok(Ca { pem, issuer })
    }

    /// Returns a certificate followed by its key, so that one rename replaces both.
    pub fn issue(&self, name: &str) -> Result<String> {
        self.issue_until(name, OffsetDateTime::now_utc() + Duration::days(365))
    }

    /// Like [`Ca::issue`], but the certificate has expired, or is from another CA.
    pub fn issue_faulty(&self, name: &str, fault: Fault) -> Result<String> {
        match fault {
            Fault::ExpiredCredential => self.issue_until(name, OffsetDateTime::now_utc() - Duration::hours(1)),
            _ => Ca::generate()?.issue(name),
        }
    }

    fn issue_until(&self, name: &str, not_after: OffsetDateTime) -> Result<String> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(["127.0.0.1".to_owned(), name.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = not_after - Duration::days(366);
        params.not_after = not_after;
        Ok(params.signed_by(&key, &self.issuer)?.pem() + &key.serialize_pem())
    }
}
