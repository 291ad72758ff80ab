//! A certificate whose fields are already encoded, so that each can be replaced with any bytes.

use std::sync::Arc;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair};
use rustls_pki_types::CertificateDer;

use crate::builder::{
    BIT_STRING, DAY, Hash, INTEGER, Key, NOW, OID, SEQUENCE, SET, TIME, UTF8, ca_constraints, der, names,
};

pub const HOST: &str = "x.a.org";
pub const PRINTABLE: u8 = 0x13;
pub const ED25519: &[u8] = b"\x06\x03\x2b\x65\x70";

#[derive(Clone)]
pub enum Signer {
    Ecdsa(Key),
    Ed25519(Arc<Ed25519KeyPair>),
    Rsa(Arc<RsaKeyPair>, &'static dyn RsaEncoding),
}

impl Signer {
    pub fn public_key(&self) -> Vec<u8> {
        match self {
            Signer::Ecdsa(key) => key.public(),
            Signer::Ed25519(key) => key.public_key().as_der().unwrap().as_ref().to_vec(),
            Signer::Rsa(key, _) => key.public_key().as_der().unwrap().as_ref().to_vec(),
        }
    }

    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        match self {
            Signer::Ecdsa(key) => key.sign(message),
            Signer::Ed25519(key) => key.sign(message).as_ref().to_vec(),
            Signer::Rsa(key, padding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*padding, &SystemRandom::new(), message, &mut signature).unwrap();
                signature
            }
        }
    }
}

#[derive(Clone)]
pub struct Draft {
    pub version: Vec<u8>,
    pub serial: Vec<u8>,
    pub not_before: Vec<u8>,
    pub not_after: Vec<u8>,
    pub subject: Vec<u8>,
    pub public_key: Vec<u8>,
    pub extensions: Vec<Vec<u8>>,
    pub signer: Signer,
    /// The algorithm identifier in what this certificate's key signs.
    pub algorithm: Vec<u8>,
    /// Changes the finished certificate.
    pub damage: fn(&mut Vec<u8>),
}

impl Draft {
    /// Returns a leaf at level 0, and a CA above it.
    pub fn at_level(level: u8) -> Self {
        let key = Key::p256(level + 1, Hash::Sha256);
        Draft {
            version: version(3),
            serial: der(INTEGER, &[&[level + 1]]),
            not_before: time_from_now(-DAY),
            not_after: time_from_now(DAY),
            subject: common_name(UTF8, format!("level {level}").as_bytes()),
            public_key: key.public(),
            extensions: vec![if level == 0 {
                names(&[(2, HOST.as_bytes())])
            } else {
                ca_constraints(None)
            }],
            algorithm: key.algorithm(),
            signer: Signer::Ecdsa(key),
            damage: |_| {},
        }
    }

    /// Replaces the extension of the same type. Both must be shorter than 128 bytes.
    pub fn set_extension(&mut self, extension: &[u8]) {
        let oid = 2..7;
        self.extensions.retain(|other| other[oid.clone()] != extension[oid.clone()]);
        self.extensions.push(extension.to_vec());
        self.version = version(3);
    }

    pub fn signed_by(&self, issuer: &Draft) -> CertificateDer<'static> {
        let validity = der(SEQUENCE, &[&self.not_before, &self.not_after]);
        let extensions = der(0xa3, &[&der(SEQUENCE, &[&self.extensions.concat()])]);
        let extensions: &[u8] = if self.extensions.is_empty() { &[] } else { &extensions };

        let mut certificate = issuer.sign(&[
            &self.version,
            &self.serial,
            &issuer.algorithm,
            &issuer.subject,
            &validity,
            &self.subject,
            &self.public_key,
            extensions,
        ]);
        (self.damage)(&mut certificate);
        certificate.into()
    }

    /// Signs the fields of a certificate or of a revocation list.
    pub fn sign(&self, fields: &[&[u8]]) -> Vec<u8> {
        let signed = der(SEQUENCE, fields);
        der(SEQUENCE, &[&signed, &self.algorithm, &der(BIT_STRING, &[&[0], &self.signer.sign(&signed)])])
    }
}

/// Signs each draft with the next, and the last with itself.
pub fn sign_chain(drafts: &[Draft]) -> Vec<CertificateDer<'static>> {
    let issuers = drafts.iter().skip(1).chain(drafts.last());
    drafts
        .iter()
        .zip(issuers)
        .map(|(draft, issuer)| draft.signed_by(issuer))
        .collect()
}

pub fn version(number: u8) -> Vec<u8> {
    if number == 1 {
        Vec::new()
    } else {
        der(0xa0, &[&der(INTEGER, &[&[number - 1]])])
    }
}

pub fn common_name(tag: u8, text: &[u8]) -> Vec<u8> {
    let attribute = der(SEQUENCE, &[&der(OID, &[&[0x55, 0x04, 0x03]]), &der(tag, &[text])]);
    der(SEQUENCE, &[&der(SET, &[&attribute])])
}

pub fn time_from_now(seconds: i64) -> Vec<u8> {
    let at = time::OffsetDateTime::from_unix_timestamp(NOW + seconds).unwrap();
    let format = time::macros::format_description!("[year][month][day][hour][minute][second]Z");
    der(TIME, &[at.format(&format).unwrap().as_bytes()])
}
