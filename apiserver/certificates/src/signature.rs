//! Public keys, and the signatures that they check: in certificates, signing requests and TLS handshakes.
//!
//! `ring` does the usual ones. It has neither P-521 nor SHA-512 with the smaller curves; those are RustCrypto's.

use ring::digest;
use ring::signature::{self as sig, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

use crate::refusal::Refusal;

/// The sizes of RSA keys that `ring` verifies with.
const RSA_BITS_MIN: usize = 2048;
const LEGACY_RSA_BITS_MIN: usize = 1024;
const RSA_BITS_MAX: usize = 8192;

/// Object identifiers, encoded.
mod oid {
    pub const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
    pub const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
    pub const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
    pub const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
    pub const P384: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
    pub const P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
    /// Signatures with RSA; the last number says which.
    pub const PKCS1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
    pub const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x08];
    pub const ECDSA_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x01];
    /// ECDSA with SHA-2; the last number says which.
    pub const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];
    /// Hash functions of SHA-2; the last number says which.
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

/// How a signature is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

impl Method {
    /// As a certificate names it.
    pub fn of(algorithm: &AlgorithmIdentifier<'_>) -> Result<Self, Refusal> {
        let id = algorithm.algorithm.as_bytes();
        if let Some([kind]) = id.strip_prefix(oid::PKCS1) {
            return match kind {
                2 => Err(Refusal::InsecureAlgorithm("MD2-RSA")),
                4 => Err(Refusal::InsecureAlgorithm("MD5-RSA")),
                5 => Ok(Method::Pkcs1(Hash::Sha1)),
                10 => pss(algorithm).ok_or(Refusal::UnknownAlgorithm),
                11 => Ok(Method::Pkcs1(Hash::Sha256)),
                12 => Ok(Method::Pkcs1(Hash::Sha384)),
                13 => Ok(Method::Pkcs1(Hash::Sha512)),
                _ => Err(Refusal::UnknownAlgorithm),
            };
        }
        match id {
            oid::ED25519 => return Ok(Method::Ed25519),
            oid::ECDSA_SHA1 => return Ok(Method::Ecdsa(Hash::Sha1)),
            _ => {}
        }
        match id.strip_prefix(oid::ECDSA) {
            Some([2]) => Ok(Method::Ecdsa(Hash::Sha256)),
            Some([3]) => Ok(Method::Ecdsa(Hash::Sha384)),
            Some([4]) => Ok(Method::Ecdsa(Hash::Sha512)),
            _ => Err(Refusal::UnknownAlgorithm),
        }
    }
}

/// RSA-PSS with one hash function for all, and a salt of its length: what is made in practice, and what `ring` checks.
fn pss(algorithm: &AlgorithmIdentifier<'_>) -> Option<Method> {
    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let hash = Hash::from_oid(parameters.hash_algorithm()?.algorithm.as_bytes())?;
    let mask = parameters.mask_gen_algorithm().ok()?;
    let same = mask.mgf.as_bytes() == oid::MGF1 && Hash::from_oid(mask.hash.as_bytes()) == Some(hash);
    let fits =
        same && parameters.salt_length() as usize == hash.algorithm().output_len() && parameters.trailer_field() == 1;
    fits.then_some(Method::Pss(hash))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

/// A public key of a kind that is understood.
#[derive(Clone, Debug)]
pub struct PublicKey {
    kind: Kind,
    /// As the certificate has it: PKCS#1, or a point.
    bytes: Vec<u8>,
}

impl PublicKey {
    pub fn of(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let kind = match info.algorithm.algorithm.as_bytes() {
            oid::RSA => Kind::Rsa,
            oid::ED25519 => Kind::Ed25519,
            oid::EC => match info.algorithm.parameters.as_ref()?.as_bytes() {
                oid::P256 => Kind::P256,
                oid::P384 => Kind::P384,
                oid::P521 => Kind::P521,
                _ => return None,
            },
            _ => return None,
        };
        Some(PublicKey { kind, bytes: info.subject_public_key.data.to_vec() })
    }

    /// Whether the owner of the key signed a message.
    pub fn verify(&self, method: Method, message: &[u8], signature: &[u8]) -> Result<(), Refusal> {
        let algorithm: &'static dyn VerificationAlgorithm = match (self.kind, method) {
            (Kind::Rsa, Method::Pkcs1(Hash::Sha256)) => &sig::RSA_PKCS1_2048_8192_SHA256,
            (Kind::Rsa, Method::Pkcs1(Hash::Sha384)) => &sig::RSA_PKCS1_2048_8192_SHA384,
            (Kind::Rsa, Method::Pkcs1(Hash::Sha512)) => &sig::RSA_PKCS1_2048_8192_SHA512,
            (Kind::Rsa, Method::Pss(Hash::Sha256)) => &sig::RSA_PSS_2048_8192_SHA256,
            (Kind::Rsa, Method::Pss(Hash::Sha384)) => &sig::RSA_PSS_2048_8192_SHA384,
            (Kind::Rsa, Method::Pss(Hash::Sha512)) => &sig::RSA_PSS_2048_8192_SHA512,
            (Kind::P256, Method::Ecdsa(Hash::Sha256)) => &sig::ECDSA_P256_SHA256_ASN1,
            (Kind::P256, Method::Ecdsa(Hash::Sha384)) => &sig::ECDSA_P256_SHA384_ASN1,
            (Kind::P384, Method::Ecdsa(Hash::Sha256)) => &sig::ECDSA_P384_SHA256_ASN1,
            (Kind::P384, Method::Ecdsa(Hash::Sha384)) => &sig::ECDSA_P384_SHA384_ASN1,
            (Kind::Ed25519, Method::Ed25519) => &sig::ED25519,
            (_, Method::Pkcs1(Hash::Sha1)) => return Err(Refusal::InsecureAlgorithm("SHA1-RSA")),
            (_, Method::Ecdsa(Hash::Sha1)) => return Err(Refusal::InsecureAlgorithm("ECDSA-SHA1")),
            (_, Method::Ecdsa(hash)) => return self.verify_ecdsa(hash, message, signature),
            _ => return Err(Refusal::UnknownAlgorithm),
        };
        self.check_size(RSA_BITS_MIN)?;
        self.verify_with(algorithm, message, signature)
    }

    /// As [`PublicKey::verify`], for a signing request. Go accepts SHA-1 and short RSA keys there, because the signature
    /// conveys no trust.
    pub fn verify_request(&self, method: Method, message: &[u8], signature: &[u8]) -> Result<(), Refusal> {
        let algorithm = match (self.kind, method) {
            (Kind::Rsa, Method::Pkcs1(Hash::Sha1)) => &sig::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY,
            (Kind::Rsa, Method::Pkcs1(Hash::Sha256)) => &sig::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
            (Kind::Rsa, Method::Pkcs1(Hash::Sha512)) => &sig::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
            (_, Method::Ecdsa(Hash::Sha1)) => return self.verify_ecdsa(Hash::Sha1, message, signature),
            _ => return self.verify(method, message, signature),
        };
        self.check_size(LEGACY_RSA_BITS_MIN)?;
        self.verify_with(algorithm, message, signature)
    }

    /// Names the reason for which `ring` would reject an RSA key as if its signature were wrong.
    fn check_size(&self, min: usize) -> Result<(), Refusal> {
        if self.kind != Kind::Rsa {
            return Ok(());
        }
        let (_, key) = RSAPublicKey::from_der(&self.bytes).map_err(|_| Refusal::BadSignature)?;
        let bits = key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
        if (min..=RSA_BITS_MAX).contains(&bits) {
            Ok(())
        } else {
            Err(Refusal::RsaKeySize { bits, min, max: RSA_BITS_MAX })
        }
    }

    fn verify_with(
        &self,
        algorithm: &'static dyn VerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Refusal> {
        UnparsedPublicKey::new(algorithm, &self.bytes).verify(message, signature).map_err(|_| Refusal::BadSignature)
    }

    fn verify_ecdsa(&self, hash: Hash, message: &[u8], signature: &[u8]) -> Result<(), Refusal> {
        use p521::ecdsa::signature::hazmat::PrehashVerifier;
        let hash = digest::digest(hash.algorithm(), message);
        macro_rules! verify {
            ($curve:ident) => {{
                let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(&self.bytes);
                let signature = $curve::ecdsa::Signature::from_der(signature);
                key.and_then(|key| key.verify_prehash(hash.as_ref(), &signature?))
            }};
        }
        let outcome = match self.kind {
            Kind::P256 => verify!(p256),
            Kind::P384 => verify!(p384),
            Kind::P521 => verify!(p521),
            Kind::Rsa | Kind::Ed25519 => return Err(Refusal::UnknownAlgorithm),
        };
        outcome.map_err(|_| Refusal::BadSignature)
    }

    /// Whether the owner of the key signed a handshake. TLS 1.3 ties a curve to its hash function, and has no PKCS#1.
    pub fn verify_handshake(
        &self,
        scheme: SignatureScheme,
        tls13: bool,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Refusal> {
        let (method, curve) = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => (Method::Ecdsa(Hash::Sha256), Some(Kind::P256)),
            SignatureScheme::ECDSA_NISTP384_SHA384 => (Method::Ecdsa(Hash::Sha384), Some(Kind::P384)),
            SignatureScheme::ECDSA_NISTP521_SHA512 => (Method::Ecdsa(Hash::Sha512), Some(Kind::P521)),
            SignatureScheme::ED25519 => (Method::Ed25519, None),
            SignatureScheme::RSA_PSS_SHA256 => (Method::Pss(Hash::Sha256), None),
            SignatureScheme::RSA_PSS_SHA384 => (Method::Pss(Hash::Sha384), None),
            SignatureScheme::RSA_PSS_SHA512 => (Method::Pss(Hash::Sha512), None),
            SignatureScheme::RSA_PKCS1_SHA256 if !tls13 => (Method::Pkcs1(Hash::Sha256), None),
            SignatureScheme::RSA_PKCS1_SHA384 if !tls13 => (Method::Pkcs1(Hash::Sha384), None),
            SignatureScheme::RSA_PKCS1_SHA512 if !tls13 => (Method::Pkcs1(Hash::Sha512), None),
            _ => return Err(Refusal::UnknownAlgorithm),
        };
        if tls13 && curve.is_some_and(|curve| curve != self.kind) {
            return Err(Refusal::UnknownAlgorithm);
        }
        self.verify(method, message, signature)
    }
}

/// What [`PublicKey::verify_handshake`] takes, the best first.
pub const SCHEMES: [SignatureScheme; 10] = [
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
];
