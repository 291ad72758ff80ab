//! A PEM file of CA certificates or public keys, whose entries are identified by their public keys.

use std::fmt;

use anyhow::{Context, Result};
use kuorum_certificates::pem;
use rcgen::{KeyPair, PublicKeyData};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};

/// A SubjectPublicKeyInfo, in DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    /// Derives it from a private key in PEM.
    pub fn of_private(key_pem: &str) -> Result<Self> {
        let key = KeyPair::from_pem(key_pem).context("not a private key in PKCS #8 format")?;
        Ok(Self(key.subject_public_key_info()))
    }

    /// Reads it from a certificate or a public key in PEM.
    fn of_block(text: &str) -> Option<Self> {
        let block = pem::blocks(text).pop()?;
        match block.label.as_str() {
            "CERTIFICATE" => Some(Self(parse_x509_certificate(&block.bytes).ok()?.1.public_key().raw.to_vec())),
            "PUBLIC KEY" => Some(Self(block.bytes)),
            _ => None,
        }
    }

    /// Whether the first certificate in `cert_pem` has this key's signature. It may have expired.
    pub fn has_signed(&self, cert_pem: &str) -> bool {
        let chain = pem::certificates(cert_pem.as_bytes());
        let Some(Ok((_, cert))) = chain.first().map(|der| parse_x509_certificate(der)) else {
            return false;
        };
        SubjectPublicKeyInfo::from_der(&self.0).is_ok_and(|(_, key)| cert.verify_signature(Some(&key)).is_ok())
    }
}

/// One PEM block, with the comments above it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    text: String,
    key: Option<PublicKey>,
}

/// The entries of a file, in order. Those of an unknown kind are preserved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bundle(Vec<Entry>);

impl Bundle {
    pub fn parse(text: &str) -> Self {
        let mut entries = Vec::new();
        let mut block = String::new();
        // `cat` joins two blocks in one line if the first file lacks its last newline.
        for line in text.replace("----------BEGIN ", "-----\n-----BEGIN ").lines() {
            block.extend([line, "\n"]);
            if line.starts_with("-----END ") {
                entries.push(Entry {
                    key: PublicKey::of_block(&block),
                    text: std::mem::take(&mut block),
                });
            }
        }
        Self(entries)
    }

    pub fn keys(&self) -> impl Iterator<Item = &PublicKey> {
        self.0.iter().filter_map(|entry| entry.key.as_ref())
    }

    pub fn contains(&self, key: &PublicKey) -> bool {
        self.keys().any(|known| known == key)
    }

    /// Whether one of these CAs has signed the first certificate in `cert_pem`.
    pub fn has_signed(&self, cert_pem: &str) -> bool {
        self.keys().any(|key| key.has_signed(cert_pem))
    }

    /// Returns the entries of one key. A CA has several if its certificate was renewed.
    pub fn only(&self, key: &PublicKey) -> Self {
        Self(self.0.iter().filter(|entry| entry.key.as_ref() == Some(key)).cloned().collect())
    }

    /// Returns the entries whose keys are not in `removed`.
    pub fn without(&self, removed: &Self) -> Self {
        let stays = |entry: &&Entry| !entry.key.as_ref().is_some_and(|key| removed.contains(key));
        Self(self.0.iter().filter(stays).cloned().collect())
    }

    /// Returns these entries, followed by those of `added` that have other keys.
    pub fn with(&self, added: &Self) -> Self {
        Self([self.0.clone(), added.without(self).0].concat())
    }
}

impl fmt::Display for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|entry| f.write_str(&entry.text))
    }
}
