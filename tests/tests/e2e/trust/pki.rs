//! Issues a certificate in each state, with the CA file and the revocation lists that belong to them.

use std::collections::HashMap;

use anyhow::{Context, Result};
use kuorum_certificates::{Identity, pem};
use memchr::memmem;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod, KeyPair,
    RevokedCertParams, SigningKey,
};
use rustls::pki_types::CertificateDer;
use time::{Duration, OffsetDateTime};

/// The common name of the certificate of each state.
pub const NAME: &str = "other";
pub const PEER_ROLE: &str = "kuorum:peer";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    Valid,
    Expired,
    NotYetValid,
    RevokedLeaf,
    RevokedIntermediate,
    /// The owner does not send the intermediate.
    RevokedIntermediateInCaFile,
    RevokedRoot,
    /// The chain is complete before it reaches the root.
    RevokedRootAboveCaInFile,
    Version1,
    Version1Root,
    SelfSigned,
    SelfSignedInCaFile,
    /// The leaf is a CA's certificate whose subject claims a role.
    Ca,
}

impl State {
    pub fn is_revoked(self) -> bool {
        use State::*;
        matches!(
            self,
            RevokedLeaf | RevokedIntermediate | RevokedIntermediateInCaFile | RevokedRoot | RevokedRootAboveCaInFile
        )
    }
}

pub struct Pki {
    /// Signs the certificates of the real servers.
    pub root: Credential,
    pub ca_file: String,
    /// The lists that revoke the states that are named so.
    pub lists: String,
    pub credentials: HashMap<State, Credential>,
}

impl Pki {
    pub fn new(states: impl Iterator<Item = State>) -> Result<Self> {
        let root = Credential::self_signed(ca_params())?;
        let ca_file = pem::encode_certificates(&root.chain);
        let mut pki = Pki {
            root,
            ca_file,
            lists: String::new(),
            credentials: HashMap::new(),
        };
        for state in states {
            let credential = pki.issue(state)?;
            pki.credentials.insert(state, credential);
        }
        Ok(pki)
    }

    /// Each state has CAs of its own, so that revoking one affects no other.
    fn issue(&mut self, state: State) -> Result<Credential> {
        let mut params = leaf_params(NAME, PEER_ROLE)?;
        match state {
            State::Expired => params.not_after = OffsetDateTime::now_utc() - Duration::DAY,
            State::NotYetValid => params.not_before = OffsetDateTime::now_utc() + Duration::DAY,
            State::Ca => params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained),
            _ => {}
        }

        let mut root = Credential::self_signed(ca_params())?;
        let intermediate = root.issue(ca_params())?;
        let mut leaf = match state {
            State::SelfSigned | State::SelfSignedInCaFile => Credential::self_signed(params)?,
            _ => intermediate.issue(params)?,
        };

        match state {
            State::Version1 => leaf.chain[0] = intermediate.reissue_as_version_1(&leaf)?,
            State::Version1Root => root.chain[0] = root.reissue_as_version_1(&root)?,
            State::RevokedLeaf => self.lists += &intermediate.list(&[&leaf])?,
            State::RevokedIntermediate | State::RevokedIntermediateInCaFile => {
                self.lists += &root.list(&[&intermediate])?
            }
            State::RevokedRoot | State::RevokedRootAboveCaInFile => self.lists += &root.list(&[&root])?,
            _ => {}
        }

        self.trust(&root);
        match state {
            State::SelfSigned => {}
            State::SelfSignedInCaFile => self.trust(&leaf),
            State::RevokedIntermediateInCaFile | State::RevokedRootAboveCaInFile => self.trust(&intermediate),
            _ => leaf.chain.extend(intermediate.chain),
        }
        Ok(leaf)
    }

    fn trust(&mut self, ca: &Credential) {
        self.ca_file += &pem::encode_certificates(&ca.chain);
    }
}

/// The subject is unique, so that no certificate is taken for the issuer of another.
fn unique_params(serial: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.serial_number = Some(serial.into());
    params
        .distinguished_name
        .push(DnType::OrganizationalUnitName, format!("{:016x}", rand::random::<u64>()));
    params
}

fn ca_params() -> CertificateParams {
    let mut params = unique_params(rand::random());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// All leaves have the same serial number, so a list that disregarded its issuer would revoke them all.
pub fn leaf_params(name: &str, organization: &str) -> Result<CertificateParams> {
    let mut params = unique_params(1);
    params.subject_alt_names.push(rcgen::SanType::IpAddress("127.0.0.1".parse()?));
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, organization);
    Ok(params)
}

/// A key, and the certificates that its owner sends.
pub struct Credential {
    pub chain: Vec<CertificateDer<'static>>,
    params: CertificateParams,
    key: KeyPair,
}

impl Credential {
    fn self_signed(params: CertificateParams) -> Result<Self> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.self_signed(&key)?;
        Ok(Self { chain: vec![certificate.der().clone()], params, key })
    }

    pub fn issue(&self, params: CertificateParams) -> Result<Self> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key))?;
        Ok(Self { chain: vec![certificate.der().clone()], params, key })
    }

    /// rcgen writes only version 3. Version 1 has the fields after the version, up to the public key.
    fn reissue_as_version_1(&self, subject: &Self) -> Result<CertificateDer<'static>> {
        const VERSION_3: &[u8] = b"\xa0\x03\x02\x01\x02";
        const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
        const SEQUENCE: u8 = 0x30;
        const BIT_STRING: u8 = 0x03;

        let original: &[u8] = &subject.chain[0];
        let end_of = |field: &[u8]| {
            memmem::find(original, field)
                .map(|at| at + field.len())
                .context("a field is missing")
        };
        let signed = der(SEQUENCE, &[&original[end_of(VERSION_3)?..end_of(subject.key.public_key_raw())?]]);
        let signature = self.key.sign(&signed)?;
        Ok(der(SEQUENCE, &[&signed, ECDSA_WITH_SHA256, &der(BIT_STRING, &[&[0], &signature])]).into())
    }

    /// Returns this CA's revocation list, in PEM.
    pub fn list(&self, revoked: &[&Self]) -> Result<String> {
        let now = OffsetDateTime::now_utc();
        let serials = revoked.iter().filter_map(|credential| credential.params.serial_number.clone());
        let entry = |serial_number| RevokedCertParams {
            serial_number,
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };

        let params = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::DAY,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(params.signed_by(&Issuer::from_params(&self.params, &self.key))?.pem()?)
    }

    /// Returns one file with the certificates and the key.
    pub fn pem(&self) -> String {
        pem::encode_certificates(&self.chain) + &self.key.serialize_pem()
    }

    pub fn identity(&self) -> Result<Identity> {
        let pem = self.pem();
        Ok(kuorum_certificates::identity(pem.as_bytes(), pem.as_bytes())?)
    }
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let [.., high, low] = content.len().to_be_bytes();
    let header = match content.len() {
        0..0x80 => vec![tag, low],
        0x80..0x100 => vec![tag, 0x81, low],
        _ => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}
