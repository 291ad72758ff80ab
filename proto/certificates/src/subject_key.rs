//! The public key for which a certificate is requested, and the proof that the requester has the private key.

use aws_lc_rs::signature::{RSA_PSS_2048_8192_SHA256, RsaPssSaltLength, VerificationAlgorithm};
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::signature::{Hash, KeyType, PublicKey, SigningAlgorithm, UNCOMPRESSED, oid};

/// An Ed25519, RSA, P-256, P-384, P-521 or ML-DSA key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectKey(pub(crate) PublicKey);

/// Why a key cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyError {
    Malformed,
    /// The one curve that Go parses besides the supported ones.
    P224,
    UnknownType,
}

impl SubjectKey {
    /// Parses a DER SubjectPublicKeyInfo, like Go's `ParsePKIXPublicKey`.
    ///
    /// # Errors
    ///
    /// Fails if the key is malformed or of another type.
    pub fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        match SubjectPublicKeyInfo::from_der(der) {
            Ok(([], info)) => Self::from_spki(&info),
            _ => Err(KeyError::Malformed),
        }
    }

    pub(crate) fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, KeyError> {
        let Some(key) = PublicKey::from_spki(info) else {
            let curve = info.algorithm.parameters.as_ref().map(|curve| curve.as_bytes());
            return Err(match (info.algorithm.algorithm.as_bytes(), curve) {
                (oid::EC, Some(oid::P224)) => KeyError::P224,
                (oid::EC, _) => KeyError::Malformed,
                _ => KeyError::UnknownType,
            });
        };

        let is_well_formed = match key.kind {
            KeyType::Rsa => key.rsa_bits().is_some(),
            KeyType::P256 | KeyType::P384 | KeyType::P521 => key.bytes.first() == Some(&UNCOMPRESSED),
            KeyType::Ed25519 => key.bytes.len() == 32,
            KeyType::MlDsa(set) => key.bytes.len() == set.signing().public_key_len(),
        };
        if is_well_formed {
            Ok(SubjectKey(key))
        } else {
            Err(KeyError::Malformed)
        }
    }

    /// Returns the size of the modulus, rounded up to whole bytes, if this is an RSA key.
    pub fn rsa_bits(&self) -> Option<usize> {
        self.0.rsa_bits()
    }

    pub fn is_ml_dsa(&self) -> bool {
        matches!(self.0.kind, KeyType::MlDsa(_))
    }

    /// Whether `proof` is this key's signature of `message`: Ed25519, ML-DSA, or ECDSA or RSA-PSS over SHA-256.
    pub fn is_proven_by(&self, message: &[u8], proof: &[u8]) -> bool {
        let algorithm = match self.0.kind {
            KeyType::Ed25519 => SigningAlgorithm::Ed25519,
            KeyType::MlDsa(set) => SigningAlgorithm::MlDsa(set),
            KeyType::P256 | KeyType::P384 | KeyType::P521 => SigningAlgorithm::Ecdsa(Hash::Sha256),
            // Go signs with the longest salt that fits, or on request with one as long as the digest.
            KeyType::Rsa => {
                let salts = [RsaPssSaltLength::Max, RsaPssSaltLength::Digest];
                let algorithms = salts.map(|salt| RSA_PSS_2048_8192_SHA256.copy_with_pss_salt_length(salt));
                return algorithms
                    .iter()
                    .any(|pss| pss.verify_sig(&self.0.bytes, message, proof).is_ok());
            }
        };
        self.0.verify(algorithm, message, proof).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pem;

    /// Keys, each followed by its signature of `pod-uid`, from `openssl pkeyutl -sign -rawin`.
    const PROOFS: &str = include_str!("testdata/proofs.pem");

    #[test]
    fn a_proof_holds_only_for_its_key_and_message() {
        let blocks = pem::blocks(PROOFS);
        assert_eq!(blocks.len(), 12);

        for (own, pair) in blocks.chunks(2).enumerate() {
            let name = &pair[0].label;
            let key = SubjectKey::from_der(&pair[0].bytes).unwrap();
            assert_eq!(key.rsa_bits(), name.starts_with("RSA").then_some(3072), "{name}");
            assert!(!key.is_proven_by(b"another-uid", &pair[1].bytes), "{name}");
            assert!(!key.is_proven_by(b"pod-uid", &[]), "{name}");

            for (other, pair) in blocks.chunks(2).enumerate() {
                assert_eq!(key.is_proven_by(b"pod-uid", &pair[1].bytes), own == other, "{name}, {}", pair[0].label);
            }
        }
    }

    #[test]
    fn other_keys_are_rejected() {
        let errors: Vec<_> = pem::blocks(include_str!("testdata/unusable_keys.pem"))
            .iter()
            .map(|block| SubjectKey::from_der(&block.bytes).unwrap_err())
            .collect();
        assert_eq!(errors, [KeyError::P224, KeyError::Malformed, KeyError::Malformed, KeyError::UnknownType]);
        let with_trailing_data = [pem::blocks(PROOFS)[0].bytes.as_slice(), &[0]].concat();
        assert_eq!(SubjectKey::from_der(&with_trailing_data), Err(KeyError::Malformed));
    }
}
