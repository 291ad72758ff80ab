//! Public keys and signature verification for certificates, signing requests and TLS handshakes.

use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::signature::{self as sig, UnparsedPublicKey, VerificationAlgorithm};
use rustls::{ProtocolVersion, SignatureScheme};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

use crate::error::VerificationError;
use crate::ml_dsa::MlDsa;

/// The supported RSA key sizes.
const RSA_BITS_MIN: usize = 2048;
const LEGACY_RSA_BITS_MIN: usize = 1024;
const RSA_BITS_MAX: usize = 8192;

/// The first byte of an uncompressed curve point, the only form that Go reads.
pub const UNCOMPRESSED: u8 = 4;

/// DER-encoded object identifiers.
pub mod oid {
    pub const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
    pub const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
    pub const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
    pub const P224: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x21];
    pub const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
    pub const P384: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
    pub const P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
    /// The prefix of the RSA signature algorithms; the last arc selects one.
    pub const PKCS1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
    pub const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x08];
    pub const ECDSA_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x01];
    /// The prefix of the ECDSA with SHA-2 algorithms; the last arc selects the hash.
    pub const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];
    /// The prefix of the SHA-2 hash functions; the last arc selects one.
    pub const SHA2: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    /// Accepted in signing requests only.
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    fn algorithm(self) -> &'static digest::Algorithm {
        match self {
            Hash::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        }
    }

    fn from_oid(oid: &[u8]) -> Option<Self> {
        Some(match oid.strip_prefix(oid::SHA2)? {
            [1] => Hash::Sha256,
            [2] => Hash::Sha384,
            [3] => Hash::Sha512,
            _ => return None,
        })
    }
}

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SigningAlgorithm {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
    MlDsa(MlDsa),
}

impl SigningAlgorithm {
    /// Parses a certificate's algorithm identifier.
    pub fn from_identifier(algorithm: &AlgorithmIdentifier<'_>) -> Result<Self, VerificationError> {
        let id = algorithm.algorithm.as_bytes();
        if let Some([kind]) = id.strip_prefix(oid::PKCS1) {
            return match kind {
                2 => Err(VerificationError::InsecureAlgorithm("MD2-RSA")),
                4 => Err(VerificationError::InsecureAlgorithm("MD5-RSA")),
                5 => Ok(SigningAlgorithm::Pkcs1(Hash::Sha1)),
                10 => parse_pss(algorithm).ok_or(VerificationError::UnknownAlgorithm),
                11 => Ok(SigningAlgorithm::Pkcs1(Hash::Sha256)),
                12 => Ok(SigningAlgorithm::Pkcs1(Hash::Sha384)),
                13 => Ok(SigningAlgorithm::Pkcs1(Hash::Sha512)),
                _ => Err(VerificationError::UnknownAlgorithm),
            };
        }

        match id {
            oid::ED25519 => return Ok(SigningAlgorithm::Ed25519),
            oid::ECDSA_SHA1 => return Ok(SigningAlgorithm::Ecdsa(Hash::Sha1)),
            _ if let Some(set) = MlDsa::from_oid(id) => return Ok(SigningAlgorithm::MlDsa(set)),
            _ => {}
        }

        match id.strip_prefix(oid::ECDSA) {
            Some([2]) => Ok(SigningAlgorithm::Ecdsa(Hash::Sha256)),
            Some([3]) => Ok(SigningAlgorithm::Ecdsa(Hash::Sha384)),
            Some([4]) => Ok(SigningAlgorithm::Ecdsa(Hash::Sha512)),
            _ => Err(VerificationError::UnknownAlgorithm),
        }
    }
}

/// Parses RSA-PSS parameters. The message and MGF1 must use the same hash, with a salt of the hash's length; this is
/// the only form in common use, and the only one that Go verifies.
fn parse_pss(algorithm: &AlgorithmIdentifier<'_>) -> Option<SigningAlgorithm> {
    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let hash = Hash::from_oid(parameters.hash_algorithm()?.algorithm.as_bytes())?;
    let mask = parameters.mask_gen_algorithm().ok()?;
    let same = mask.mgf.as_bytes() == oid::MGF1 && Hash::from_oid(mask.hash.as_bytes()) == Some(hash);
    let supported =
        same && parameters.salt_length() as usize == hash.algorithm().output_len() && parameters.trailer_field() == 1;
    supported.then_some(SigningAlgorithm::Pss(hash))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
    MlDsa(MlDsa),
}

/// A public key of a supported type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    pub kind: KeyType,
    /// The key as encoded in the certificate: PKCS#1 for RSA, otherwise a curve point or an ML-DSA key.
    pub bytes: Vec<u8>,
}

impl PublicKey {
    pub fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let kind = match info.algorithm.algorithm.as_bytes() {
            oid::RSA => KeyType::Rsa,
            oid::ED25519 => KeyType::Ed25519,
            oid::EC => match info.algorithm.parameters.as_ref()?.as_bytes() {
                oid::P256 => KeyType::P256,
                oid::P384 => KeyType::P384,
                oid::P521 => KeyType::P521,
                _ => return None,
            },
            other => KeyType::MlDsa(MlDsa::from_oid(other)?),
        };
        Some(PublicKey { kind, bytes: info.subject_public_key.data.to_vec() })
    }

    /// Verifies a signature over `message`.
    pub fn verify(&self, method: SigningAlgorithm, message: &[u8], signature: &[u8]) -> Result<(), VerificationError> {
        let algorithm: &'static dyn VerificationAlgorithm = match (self.kind, method) {
            (KeyType::Rsa, SigningAlgorithm::Pkcs1(Hash::Sha256)) => &sig::RSA_PKCS1_2048_8192_SHA256,
            (KeyType::Rsa, SigningAlgorithm::Pkcs1(Hash::Sha384)) => &sig::RSA_PKCS1_2048_8192_SHA384,
            (KeyType::Rsa, SigningAlgorithm::Pkcs1(Hash::Sha512)) => &sig::RSA_PKCS1_2048_8192_SHA512,
            (KeyType::Rsa, SigningAlgorithm::Pss(Hash::Sha256)) => &sig::RSA_PSS_2048_8192_SHA256,
            (KeyType::Rsa, SigningAlgorithm::Pss(Hash::Sha384)) => &sig::RSA_PSS_2048_8192_SHA384,
            (KeyType::Rsa, SigningAlgorithm::Pss(Hash::Sha512)) => &sig::RSA_PSS_2048_8192_SHA512,
            (KeyType::P256, SigningAlgorithm::Ecdsa(Hash::Sha256)) => &sig::ECDSA_P256_SHA256_ASN1,
            (KeyType::P256, SigningAlgorithm::Ecdsa(Hash::Sha384)) => &sig::ECDSA_P256_SHA384_ASN1,
            (KeyType::P256, SigningAlgorithm::Ecdsa(Hash::Sha512)) => &sig::ECDSA_P256_SHA512_ASN1,
            (KeyType::P384, SigningAlgorithm::Ecdsa(Hash::Sha256)) => &sig::ECDSA_P384_SHA256_ASN1,
            (KeyType::P384, SigningAlgorithm::Ecdsa(Hash::Sha384)) => &sig::ECDSA_P384_SHA384_ASN1,
            (KeyType::P384, SigningAlgorithm::Ecdsa(Hash::Sha512)) => &sig::ECDSA_P384_SHA512_ASN1,
            (KeyType::P521, SigningAlgorithm::Ecdsa(Hash::Sha256)) => &sig::ECDSA_P521_SHA256_ASN1,
            (KeyType::P521, SigningAlgorithm::Ecdsa(Hash::Sha384)) => &sig::ECDSA_P521_SHA384_ASN1,
            (KeyType::P521, SigningAlgorithm::Ecdsa(Hash::Sha512)) => &sig::ECDSA_P521_SHA512_ASN1,
            (KeyType::Ed25519, SigningAlgorithm::Ed25519) => &sig::ED25519,
            (KeyType::MlDsa(key), SigningAlgorithm::MlDsa(set)) if key == set => set.verification(),
            (_, SigningAlgorithm::Pkcs1(Hash::Sha1)) => return Err(VerificationError::InsecureAlgorithm("SHA1-RSA")),
            (_, SigningAlgorithm::Ecdsa(Hash::Sha1)) => return Err(VerificationError::InsecureAlgorithm("ECDSA-SHA1")),
            _ => return Err(VerificationError::UnknownAlgorithm),
        };
        self.check_size(RSA_BITS_MIN)?;
        self.verify_with(algorithm, message, signature)
    }

    /// Like [`PublicKey::verify`], for a signing request. Go accepts SHA-1 and short RSA keys there, because the
    /// signature conveys no trust.
    pub fn verify_request(
        &self,
        method: SigningAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), VerificationError> {
        let algorithm = match (self.kind, method) {
            (KeyType::Rsa, SigningAlgorithm::Pkcs1(Hash::Sha1)) => &sig::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY,
            (KeyType::Rsa, SigningAlgorithm::Pkcs1(Hash::Sha256)) => {
                &sig::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY
            }
            (KeyType::Rsa, SigningAlgorithm::Pkcs1(Hash::Sha512)) => {
                &sig::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY
            }
            (_, SigningAlgorithm::Ecdsa(Hash::Sha1)) => return self.verify_ecdsa_sha1(message, signature),
            _ => return self.verify(method, message, signature),
        };
        self.check_size(LEGACY_RSA_BITS_MIN)?;
        self.verify_with(algorithm, message, signature)
    }

    /// Returns the size of the modulus, rounded up to whole bytes, if this is a well-formed RSA key.
    pub fn rsa_bits(&self) -> Option<usize> {
        if self.kind != KeyType::Rsa {
            return None;
        }
        let (_, key) = RSAPublicKey::from_der(&self.bytes).ok()?;
        Some(key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8)
    }

    /// Checks the RSA key size, which aws-lc-rs would otherwise report as a bad signature.
    fn check_size(&self, min: usize) -> Result<(), VerificationError> {
        if self.kind != KeyType::Rsa {
            return Ok(());
        }

        let bits = self.rsa_bits().ok_or(VerificationError::BadSignature)?;
        if (min..=RSA_BITS_MAX).contains(&bits) {
            Ok(())
        } else {
            Err(VerificationError::RsaKeySize { bits, min, max: RSA_BITS_MAX })
        }
    }

    fn verify_with(
        &self,
        algorithm: &'static dyn VerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), VerificationError> {
        UnparsedPublicKey::new(algorithm, &self.bytes)
            .verify(message, signature)
            .map_err(|_| VerificationError::BadSignature)
    }

    /// aws-lc-rs does not have SHA-1 for every curve. ECDSA reads a digest as a number, so leading zeros make it one of
    /// SHA-256.
    fn verify_ecdsa_sha1(&self, message: &[u8], signature: &[u8]) -> Result<(), VerificationError> {
        let algorithm = match self.kind {
            KeyType::P256 => &sig::ECDSA_P256_SHA256_ASN1,
            KeyType::P384 => &sig::ECDSA_P384_SHA256_ASN1,
            KeyType::P521 => &sig::ECDSA_P521_SHA256_ASN1,
            KeyType::Rsa | KeyType::Ed25519 | KeyType::MlDsa(_) => return Err(VerificationError::UnknownAlgorithm),
        };

        let zeros = [0; digest::SHA256_OUTPUT_LEN - digest::SHA1_OUTPUT_LEN];
        let padded = [&zeros, digest::digest(Hash::Sha1.algorithm(), message).as_ref()].concat();
        Digest::import_less_safe(&padded, &digest::SHA256)
            .and_then(|digest| UnparsedPublicKey::new(algorithm, &self.bytes).verify_digest(&digest, signature))
            .map_err(|_| VerificationError::BadSignature)
    }

    /// Verifies a TLS handshake signature. TLS 1.3 binds each curve to one hash and does not allow PKCS#1.
    pub fn verify_handshake(
        &self,
        scheme: SignatureScheme,
        version: ProtocolVersion,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), VerificationError> {
        let tls13 = version == ProtocolVersion::TLSv1_3;
        let (method, curve) = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => (SigningAlgorithm::Ecdsa(Hash::Sha256), Some(KeyType::P256)),
            SignatureScheme::ECDSA_NISTP384_SHA384 => (SigningAlgorithm::Ecdsa(Hash::Sha384), Some(KeyType::P384)),
            SignatureScheme::ECDSA_NISTP521_SHA512 => (SigningAlgorithm::Ecdsa(Hash::Sha512), Some(KeyType::P521)),
            SignatureScheme::ED25519 => (SigningAlgorithm::Ed25519, None),
            SignatureScheme::ML_DSA_44 if tls13 => (SigningAlgorithm::MlDsa(MlDsa::Set44), None),
            SignatureScheme::ML_DSA_65 if tls13 => (SigningAlgorithm::MlDsa(MlDsa::Set65), None),
            SignatureScheme::ML_DSA_87 if tls13 => (SigningAlgorithm::MlDsa(MlDsa::Set87), None),
            SignatureScheme::RSA_PSS_SHA256 => (SigningAlgorithm::Pss(Hash::Sha256), None),
            SignatureScheme::RSA_PSS_SHA384 => (SigningAlgorithm::Pss(Hash::Sha384), None),
            SignatureScheme::RSA_PSS_SHA512 => (SigningAlgorithm::Pss(Hash::Sha512), None),
            SignatureScheme::RSA_PKCS1_SHA256 if !tls13 => (SigningAlgorithm::Pkcs1(Hash::Sha256), None),
            SignatureScheme::RSA_PKCS1_SHA384 if !tls13 => (SigningAlgorithm::Pkcs1(Hash::Sha384), None),
            SignatureScheme::RSA_PKCS1_SHA512 if !tls13 => (SigningAlgorithm::Pkcs1(Hash::Sha512), None),
            _ => return Err(VerificationError::UnknownAlgorithm),
        };
        if tls13 && curve.is_some_and(|curve| curve != self.kind) {
            return Err(VerificationError::UnknownAlgorithm);
        }
        self.verify(method, message, signature)
    }
}

/// The schemes that [`PublicKey::verify_handshake`] supports, in order of preference.
pub const SCHEMES: [SignatureScheme; 13] = [
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ED25519,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::ML_DSA_44,
    SignatureScheme::ML_DSA_65,
    SignatureScheme::ML_DSA_87,
];
