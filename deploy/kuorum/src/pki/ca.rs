//! An in-memory CA that issues X.509 certificates with ECDSA P-256 keys.

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use kuorum_certificates::{Crl, Purpose, RevocationList, Roots, Serial};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PKCS_RSA_SHA256, RevokedCertParams, RsaKeySize, SerialNumber,
};
use time::macros::datetime;
use time::{Duration, OffsetDateTime};

use super::bundle::{Bundle, PublicKey};
use super::issued::Record;

/// How far `notBefore` is backdated, so that a peer with a slow clock accepts a new certificate.
const CLOCK_SKEW: Duration = Duration::minutes(5);

/// A clock that shows an earlier time has not been set, as on a machine without a battery.
const EARLIEST_PLAUSIBLE_TIME: OffsetDateTime = datetime!(2024-01-01 0:00 UTC);

/// The certificates to which the serial numbers of a revocation list apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListScope {
    OwnCertificates,
    AnyIssuer,
}

impl ListScope {
    /// Servers do not let a list expire, but tell its scope from its validity.
    fn validity(self) -> Duration {
        match self {
            Self::OwnCertificates => Crl::ANY_ISSUER_VALIDITY + Duration::DAY,
            Self::AnyIssuer => Crl::ANY_ISSUER_VALIDITY,
        }
    }
}

/// The extended key usage of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// TLS server authentication.
    Server,
    /// TLS client authentication.
    Client,
    /// Both, for a store member, which accepts connections from its peers and connects to them.
    Both,
}

/// The subject, SANs and usage of a leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// The user name of a client, or the name of a store member.
    pub common_name: String,
    /// The group of a client, or the role on a store connection.
    pub organization: Option<String>,
    /// The DNS and IP subject alternative names.
    pub hosts: Vec<String>,
    /// Extended key usage.
    pub usage: Usage,
}

/// Describes a client certificate for this user and group.
pub fn client_leaf(common_name: &str, organization: &str) -> Leaf {
    Leaf {
        common_name: common_name.to_owned(),
        organization: (!organization.is_empty()).then(|| organization.to_owned()),
        hosts: Vec::new(),
        usage: Usage::Client,
    }
}

/// A certificate and its private key, both in PEM.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// A `CERTIFICATE` block.
    pub cert_pem: String,
    /// A private key, which is in PKCS #8 if it has just been issued.
    pub key_pem: String,
}

impl IssuedCertificate {
    /// Whether the key is that of the certificate.
    pub fn key_matches(&self) -> bool {
        kuorum_certificates::identity(self.cert_pem.as_bytes(), self.key_pem.as_bytes()).is_ok()
    }
}

/// A CA with its signing key.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    common_name: String,
    public_key: PublicKey,
    /// The CA's own certificate, which verifies what it issues.
    roots: Roots,
}

impl CertificateAuthority {
    /// Creates a self-signed CA certificate that is valid for `days`.
    pub fn create(common_name: &str, days: u32) -> Result<IssuedCertificate> {
        Self::self_sign(common_name, &new_key()?, days)
    }

    /// Certifies the name and key of a CA from [`Self::create`] anew, so that what it has issued stays valid.
    pub fn renew(&self, days: u32) -> Result<IssuedCertificate> {
        Self::self_sign(&self.common_name, self.issuer.key(), days)
    }

    fn self_sign(common_name: &str, key: &KeyPair, days: u32) -> Result<IssuedCertificate> {
        let mut params = params_for(common_name, None, &[], days)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert = params.self_signed(key).context("sign the CA certificate")?;
        Ok(IssuedCertificate { cert_pem: cert.pem(), key_pem: key.serialize_pem() })
    }

    /// Loads a CA from PEM. In a bundle, the signer is the certificate that matches the key.
    pub fn load(cert_pem: &str, key_pem: &str) -> Result<Self> {
        let key = KeyPair::from_pem(key_pem).context("read the CA key")?;
        let bundle = Bundle::parse(cert_pem);
        let public_key = PublicKey::of_private(key_pem)?;
        ensure!(bundle.contains(&public_key), "no CA certificate matches the key");

        let own = bundle.only(&public_key).to_string();
        let issuer = Issuer::from_ca_cert_pem(&own, key).context("read the CA certificate")?;
        let common_name = Record::parse(&own).context("read the CA certificate")?.user;
        Ok(Self {
            issuer,
            common_name,
            public_key,
            roots: Roots::from_pem(own.as_bytes())?,
        })
    }

    pub fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    /// Issues a certificate with a new key, valid for `days`. Fails unless it verifies, as when the CA has expired.
    pub fn issue(&self, leaf: &Leaf, days: u32) -> Result<IssuedCertificate> {
        let key = new_key()?;
        let mut params = params_for(&leaf.common_name, leaf.organization.as_deref(), &leaf.hosts, days)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match leaf.usage {
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Both => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };

        let cert = params
            .signed_by(&key, &self.issuer)
            .with_context(|| format!("sign {:?}", leaf.common_name))?;
        let purpose = if leaf.usage == Usage::Server {
            Purpose::Server
        } else {
            Purpose::Client
        };

        let now = now().unix_timestamp();
        let verified = self.roots.verify(cert.der(), &[], purpose, now);
        verified.with_context(|| format!("the CA cannot issue a valid certificate for {:?}", leaf.common_name))?;
        Ok(IssuedCertificate { cert_pem: cert.pem(), key_pem: key.serialize_pem() })
    }

    /// Signs a revocation list of serial numbers, each with the Unix time of its revocation.
    pub fn sign_revocations(&self, revoked: &BTreeMap<Serial, i64>, scope: ListScope) -> Result<Crl> {
        let now = now();
        let entries = revoked.iter().map(|(serial, time)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial.as_bytes()),
            revocation_time: OffsetDateTime::from_unix_timestamp(*time).unwrap_or(now),
            reason_code: None,
            invalidity_date: None,
        });

        let params = CertificateRevocationListParams {
            this_update: now,
            next_update: now + scope.validity(),
            // Each list has more entries than the one before.
            crl_number: SerialNumber::from(revoked.len() as u64 + 1),
            issuing_distribution_point: None,
            revoked_certs: entries.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };

        let signed = match params.signed_by(&self.issuer) {
            // kubeadm's CAs lack that key usage. Servers do not check who has signed a list.
            Err(rcgen::Error::IssuerNotCrlSigner) => {
                params.signed_by(&Issuer::new(params_for(&self.common_name, None, &[], 1)?, self.issuer.key()))
            }
            signed => signed,
        };
        let signed = signed.context("sign the revocation list")?;
        RevocationList::parse(signed.der())?
            .lists
            .pop()
            .context("read the signed revocation list")
    }
}

/// The size of the service account signing key, as in kubeadm. All token verifiers accept it.
const TOKEN_KEY_SIZE: RsaKeySize = RsaKeySize::_2048;

/// Generates a service account signing key and returns its private and public PEM. It is RSA, because some token
/// verifiers support nothing else.
pub fn generate_token_key_pair() -> Result<(String, String)> {
    let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, TOKEN_KEY_SIZE).context("generate an RSA key")?;
    Ok((key.serialize_pem(), key.public_key_pem()))
}

pub fn now() -> OffsetDateTime {
    OffsetDateTime::from(SystemTime::now())
}

/// Refuses a time at which a certificate would be issued only to have expired once the clock is set.
pub fn ensure_plausible(now: OffsetDateTime) -> Result<()> {
    ensure!(now >= EARLIEST_PLAUSIBLE_TIME, "the clock shows {}: set it before issuing certificates", now.date());
    Ok(())
}

fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("generate a P-256 key")
}

fn params_for(common_name: &str, organization: Option<&str>, hosts: &[String], days: u32) -> Result<CertificateParams> {
    let mut params =
        CertificateParams::new(hosts.to_vec()).with_context(|| format!("invalid host name in {hosts:?}"))?;
    let mut subject = DistinguishedName::new();
    if let Some(organization) = organization {
        subject.push(DnType::OrganizationName, organization);
    }

    subject.push(DnType::CommonName, common_name);
    params.distinguished_name = subject;

    let now = now();
    ensure_plausible(now)?;
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + Duration::days(i64::from(days));
    Ok(params)
}
