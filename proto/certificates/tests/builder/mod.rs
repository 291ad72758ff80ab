//! Builds certificates byte by byte, including invalid ones that normal tools would not produce.

use std::sync::Arc;

use aws_lc_rs::agreement::{self, PrivateKey};
use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::signature::{self as sig, EcdsaKeyPair, EcdsaSigningAlgorithm, KeyPair};
use rustls_pki_types::CertificateDer;

/// The fixed Unix time of all tests.
pub const NOW: i64 = 1_800_000_000;
pub const DAY: i64 = 86_400;

/// Encodes one DER value.
pub fn der(tag: u8, content: &[&[u8]]) -> Vec<u8> {
    let content = content.concat();
    let length = content.len().to_be_bytes();
    let mut out = vec![tag];
    match content.len() {
        short @ 0..0x80 => out.push(short as u8),
        0x80..0x100 => out.extend([0x81, length[7]]),
        _ => out.extend([0x82, length[6], length[7]]),
    }
    [out, content].concat()
}

pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const NULL: [u8; 2] = [0x05, 0];
pub const OID: u8 = 0x06;
pub const UTF8: u8 = 0x0c;
pub const TIME: u8 = 0x18;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

#[derive(Clone, Copy, Debug)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// A private key and the hash that it signs with.
#[derive(Clone)]
pub struct Key {
    pair: Arc<EcdsaKeyPair>,
    curve: &'static [u8],
    /// The only hash for which aws-lc-rs signs with this curve.
    usual: &'static digest::Algorithm,
    hash: Hash,
}

impl Key {
    pub fn p256(seed: u8, hash: Hash) -> Self {
        let pair = key_pair(&agreement::ECDH_P256, &sig::ECDSA_P256_SHA256_ASN1_SIGNING, &[seed; 32]);
        Key {
            pair,
            curve: &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07],
            usual: &digest::SHA256,
            hash,
        }
    }

    pub fn p384(seed: u8, hash: Hash) -> Self {
        let pair = key_pair(&agreement::ECDH_P384, &sig::ECDSA_P384_SHA384_ASN1_SIGNING, &[seed; 48]);
        Key {
            pair,
            curve: &[0x2b, 0x81, 0x04, 0x00, 0x22],
            usual: &digest::SHA384,
            hash,
        }
    }

    pub fn p521(seed: u8, hash: Hash) -> Self {
        let secret = [&[0][..], &[seed; 65]].concat();
        let pair = key_pair(&agreement::ECDH_P521, &sig::ECDSA_P521_SHA512_ASN1_SIGNING, &secret);
        Key {
            pair,
            curve: &[0x2b, 0x81, 0x04, 0x00, 0x23],
            usual: &digest::SHA512,
            hash,
        }
    }

    pub fn public(&self) -> Vec<u8> {
        let ec = [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
        let algorithm = der(SEQUENCE, &[&der(OID, &[&ec]), &der(OID, &[self.curve])]);
        der(SEQUENCE, &[&algorithm, &der(BIT_STRING, &[&[0], self.pair.public_key().as_ref()])])
    }

    pub fn algorithm(&self) -> Vec<u8> {
        let last = match self.hash {
            Hash::Sha256 => 2,
            Hash::Sha384 => 3,
            Hash::Sha512 => 4,
        };
        der(SEQUENCE, &[&der(OID, &[&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, last]])])
    }

    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self.hash {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        // ECDSA reads a digest as a number, and drops the end of one that is too long.
        let hash = digest::digest(algorithm, message);
        let length = self.usual.output_len();
        let padded = [&vec![0; length.saturating_sub(algorithm.output_len())][..], hash.as_ref()].concat();
        let digest = Digest::import_less_safe(&padded[..length], self.usual).unwrap();
        self.pair.sign_digest(&digest).unwrap().as_ref().to_vec()
    }
}

fn key_pair(
    curve: &'static agreement::Algorithm,
    algorithm: &'static EcdsaSigningAlgorithm,
    secret: &[u8],
) -> Arc<EcdsaKeyPair> {
    let public = PrivateKey::from_private_key(curve, secret)
        .unwrap()
        .compute_public_key()
        .unwrap();
    Arc::new(EcdsaKeyPair::from_private_key_and_public_key(algorithm, secret, public.as_ref()).unwrap())
}

/// The contents of a certificate. [`template`] returns a plain version 3 one without extensions.
#[derive(Clone)]
pub struct Template {
    pub subject: &'static str,
    pub issuer: &'static str,
    pub key: Key,
    /// The encoded version: 2 means version 3.
    pub version: u8,
    /// The validity period, in days relative to [`NOW`].
    pub not_before: i64,
    pub not_after: i64,
    pub extensions: Vec<Vec<u8>>,
    /// Overrides for the signature algorithm identifier, inside and outside the signed part.
    pub inner_algorithm: Option<Vec<u8>>,
    pub outer_algorithm: Option<Vec<u8>>,
}

pub fn template(subject: &'static str, issuer: &'static str, key: &Key) -> Template {
    Template {
        subject,
        issuer,
        key: key.clone(),
        version: 2,
        not_before: -1,
        not_after: 1,
        extensions: Vec::new(),
        inner_algorithm: None,
        outer_algorithm: None,
    }
}

impl Template {
    pub fn with(mut self, extensions: &[Vec<u8>]) -> Self {
        self.extensions.extend_from_slice(extensions);
        self
    }

    pub fn sign(&self, signer: &Key) -> CertificateDer<'static> {
        let name = |text: &str| {
            let attribute = der(SEQUENCE, &[&der(OID, &[&[0x55, 0x04, 0x03]]), &der(UTF8, &[text.as_bytes()])]);
            der(SEQUENCE, &[&der(SET, &[&attribute])])
        };

        let time = |days: i64| {
            let at = time::OffsetDateTime::from_unix_timestamp(NOW + days * DAY).unwrap();
            let format = time::macros::format_description!("[year][month][day][hour][minute][second]Z");
            der(TIME, &[at.format(&format).unwrap().as_bytes()])
        };
        let version = match self.version {
            0 => Vec::new(),
            version => der(0xa0, &[&der(INTEGER, &[&[version]])]),
        };

        let extensions = match self.extensions.is_empty() {
            true => Vec::new(),
            false => der(0xa3, &[&der(SEQUENCE, &[&self.extensions.concat()])]),
        };

        let signed = der(
            SEQUENCE,
            &[
                &version,
                &der(INTEGER, &[&[1]]),
                &self.inner_algorithm.clone().unwrap_or_else(|| signer.algorithm()),
                &name(self.issuer),
                &der(SEQUENCE, &[&time(self.not_before), &time(self.not_after)]),
                &name(self.subject),
                &self.key.public(),
                &extensions,
            ],
        );

        let algorithm = self.outer_algorithm.clone().unwrap_or_else(|| signer.algorithm());
        let signature = der(BIT_STRING, &[&[0], &signer.sign(&signed)]);
        der(SEQUENCE, &[&signed, &algorithm, &signature]).into()
    }
}

/// Encodes an RFC 5280 extension.
pub fn extension(number: u8, critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if critical { &[0x01, 0x01, 0xff] } else { &[] };
    der(SEQUENCE, &[&der(OID, &[&[0x55, 0x1d, number]]), critical, &der(OCTET_STRING, &[value])])
}

pub fn ca_constraints(path_length: Option<u8>) -> Vec<u8> {
    let length = path_length.map_or_else(Vec::new, |length| der(INTEGER, &[&[length]]));
    extension(19, true, &der(SEQUENCE, &[&[0x01, 0x01, 0xff], &length]))
}

/// Encodes extended key usages under `id-kp`: 1 is server auth, 2 is client auth, 3 is code signing.
pub fn usage(kinds: &[u8]) -> Vec<u8> {
    let kinds: Vec<u8> = kinds
        .iter()
        .flat_map(|kind| der(OID, &[&[0x2b, 6, 1, 5, 5, 7, 3, *kind]]))
        .collect();
    extension(37, false, &der(SEQUENCE, &[&kinds]))
}

pub fn any_usage() -> Vec<u8> {
    extension(37, false, &der(SEQUENCE, &[&der(OID, &[&[0x55, 0x1d, 0x25, 0x00]])]))
}

/// Encodes subject alternative names by tag: 2 is a DNS name, 7 an IP address.
pub fn names(names: &[(u8, &[u8])]) -> Vec<u8> {
    let names: Vec<u8> = names.iter().flat_map(|(tag, name)| der(0x80 | tag, &[name])).collect();
    extension(17, false, &der(SEQUENCE, &[&names]))
}

/// Encodes a name constraint that permits only `domain`.
pub fn only_domain(domain: &str) -> Vec<u8> {
    let tree = der(SEQUENCE, &[&der(0x82, &[domain.as_bytes()])]);
    extension(30, true, &der(SEQUENCE, &[&der(0xa0, &[&tree])]))
}

/// Encodes a PKCS#1 algorithm identifier, such as `sha1WithRSAEncryption`, by its last arc.
pub fn rsa_algorithm(last: u8) -> Vec<u8> {
    der(SEQUENCE, &[&der(OID, &[&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, last]]), &NULL])
}
