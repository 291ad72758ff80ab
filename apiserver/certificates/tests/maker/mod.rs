//! Certificates of any kind, right or wrong, byte by byte: what usual tools would not make.

use p521::ecdsa::signature::hazmat::PrehashSigner;
use rustls_pki_types::CertificateDer;
use sha2::{Digest, Sha256, Sha384, Sha512};

/// When all this happens, in seconds since 1970.
pub const NOW: i64 = 1_800_000_000;
pub const DAY: i64 = 86_400;

/// One value of DER.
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

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
const NULL: [u8; 2] = [0x05, 0];
pub const OID: u8 = 0x06;
const UTF8: u8 = 0x0c;
const TIME: u8 = 0x18;
pub const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

#[derive(Clone, Copy, Debug)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Clone)]
enum Secret {
    P256(p256::ecdsa::SigningKey),
    P384(p384::ecdsa::SigningKey),
    P521(p521::ecdsa::SigningKey),
}

/// A key and how it signs.
#[derive(Clone)]
pub struct Key(Secret, Hash);

impl Key {
    pub fn p256(seed: u8, hash: Hash) -> Self {
        Key(Secret::P256(p256::ecdsa::SigningKey::from_slice(&[seed; 32]).unwrap()), hash)
    }

    pub fn p384(seed: u8, hash: Hash) -> Self {
        Key(Secret::P384(p384::ecdsa::SigningKey::from_slice(&[seed; 48]).unwrap()), hash)
    }

    pub fn p521(seed: u8, hash: Hash) -> Self {
        let secret = [&[0][..], &[seed; 65]].concat();
        Key(Secret::P521(p521::ecdsa::SigningKey::from_slice(&secret).unwrap()), hash)
    }

    fn public(&self) -> Vec<u8> {
        let (curve, point): (&[u8], Vec<u8>) = match &self.0 {
            Secret::P256(key) => {
                let point = key.verifying_key().to_sec1_point(false);
                (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07], point.as_bytes().to_vec())
            }
            Secret::P384(key) => {
                (&[0x2b, 0x81, 0x04, 0x00, 0x22], key.verifying_key().to_sec1_point(false).as_bytes().to_vec())
            }
            Secret::P521(key) => {
                (&[0x2b, 0x81, 0x04, 0x00, 0x23], key.verifying_key().to_sec1_point(false).as_bytes().to_vec())
            }
        };
        let ec = [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
        let algorithm = der(SEQUENCE, &[&der(OID, &[&ec]), &der(OID, &[curve])]);
        der(SEQUENCE, &[&algorithm, &der(BIT_STRING, &[&[0], &point])])
    }

    fn algorithm(&self) -> Vec<u8> {
        let last = match self.1 {
            Hash::Sha256 => 2,
            Hash::Sha384 => 3,
            Hash::Sha512 => 4,
        };
        der(SEQUENCE, &[&der(OID, &[&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, last]])])
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        let hash = match self.1 {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        };
        match &self.0 {
            Secret::P256(key) => {
                let signature: p256::ecdsa::Signature = key.sign_prehash(&hash).unwrap();
                signature.to_der().as_bytes().to_vec()
            }
            Secret::P384(key) => {
                let signature: p384::ecdsa::Signature = key.sign_prehash(&hash).unwrap();
                signature.to_der().as_bytes().to_vec()
            }
            Secret::P521(key) => {
                let signature: p521::ecdsa::Signature = key.sign_prehash(&hash).unwrap();
                signature.to_der().as_bytes().to_vec()
            }
        }
    }
}

/// What a certificate says; `default` is a plain one of version 3 without extensions.
#[derive(Clone)]
pub struct Draft {
    pub subject: &'static str,
    pub issuer: &'static str,
    pub key: Key,
    /// As it is encoded: 2 is version 3.
    pub version: u8,
    /// In days from now.
    pub begins: i64,
    pub ends: i64,
    pub extensions: Vec<Vec<u8>>,
    /// Another algorithm than the signer's, in the signed part and beside it.
    pub inner_algorithm: Option<Vec<u8>>,
    pub outer_algorithm: Option<Vec<u8>>,
}

pub fn draft(subject: &'static str, issuer: &'static str, key: &Key) -> Draft {
    Draft {
        subject,
        issuer,
        key: key.clone(),
        version: 2,
        begins: -1,
        ends: 1,
        extensions: Vec::new(),
        inner_algorithm: None,
        outer_algorithm: None,
    }
}

impl Draft {
    pub fn with(mut self, extensions: &[Vec<u8>]) -> Self {
        self.extensions.extend_from_slice(extensions);
        self
    }

    pub fn sign(&self, by: &Key) -> CertificateDer<'static> {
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
                &self.inner_algorithm.clone().unwrap_or_else(|| by.algorithm()),
                &name(self.issuer),
                &der(SEQUENCE, &[&time(self.begins), &time(self.ends)]),
                &name(self.subject),
                &self.key.public(),
                &extensions,
            ],
        );
        let algorithm = self.outer_algorithm.clone().unwrap_or_else(|| by.algorithm());
        let signature = der(BIT_STRING, &[&[0], &by.sign(&signed)]);
        der(SEQUENCE, &[&signed, &algorithm, &signature]).into()
    }
}

/// An extension of RFC 5280.
pub fn extension(number: u8, critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if critical { &[0x01, 0x01, 0xff] } else { &[] };
    der(SEQUENCE, &[&der(OID, &[&[0x55, 0x1d, number]]), critical, &der(OCTET_STRING, &[value])])
}

pub fn authority(path_length: Option<u8>) -> Vec<u8> {
    let length = path_length.map_or_else(Vec::new, |length| der(INTEGER, &[&[length]]));
    extension(19, true, &der(SEQUENCE, &[&[0x01, 0x01, 0xff], &length]))
}

/// Extended key usages of id-kp: 1 is for servers, 2 for clients, 3 for code.
pub fn usage(kinds: &[u8]) -> Vec<u8> {
    let kinds: Vec<u8> = kinds.iter().flat_map(|kind| der(OID, &[&[0x2b, 6, 1, 5, 5, 7, 3, *kind]])).collect();
    extension(37, false, &der(SEQUENCE, &[&kinds]))
}

pub fn any_usage() -> Vec<u8> {
    extension(37, false, &der(SEQUENCE, &[&der(OID, &[&[0x55, 0x1d, 0x25, 0x00]])]))
}

/// Names, as their tags have them: 2 is DNS, 7 an address.
pub fn names(names: &[(u8, &[u8])]) -> Vec<u8> {
    let names: Vec<u8> = names.iter().flat_map(|(tag, name)| der(0x80 | tag, &[name])).collect();
    extension(17, false, &der(SEQUENCE, &[&names]))
}

/// An authority that may sign for a domain only.
pub fn only_domain(domain: &str) -> Vec<u8> {
    let tree = der(SEQUENCE, &[&der(0x82, &[domain.as_bytes()])]);
    extension(30, true, &der(SEQUENCE, &[&der(0xa0, &[&tree])]))
}

/// `sha1WithRSAEncryption` and its like, by their last number.
pub fn rsa_algorithm(last: u8) -> Vec<u8> {
    der(SEQUENCE, &[&der(OID, &[&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, last]]), &NULL])
}
