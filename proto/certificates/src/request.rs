//! Verifies certificate signing requests (PKCS #10), whose signature proves possession of the private key.

use x509_parser::asn1_rs::{BitString, FromDer, Integer, Sequence};
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo, X509Name};

use crate::error::VerificationError;
use crate::signature::{PublicKey, SigningAlgorithm};
use crate::subject_key::{KeyError, SubjectKey};

/// The reason why a certificate signing request is rejected. The messages are Go's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("asn1: structure error: not a PKCS #10 certificate request")]
    Malformed,
    #[error("crypto/rsa: verification error")]
    Rsa,
    #[error("x509: ECDSA verification failure")]
    Ecdsa,
    #[error("x509: Ed25519 verification failure")]
    Ed25519,
    #[error("x509: ML-DSA verification failure: mldsa: invalid signature")]
    MlDsa,
    /// The key or the algorithm is insecure or unknown.
    #[error(transparent)]
    Unverifiable(#[from] VerificationError),
}

/// Verifies the signature of a DER request, like `CertificateRequest.CheckSignature` in Go's `crypto/x509`.
///
/// # Errors
///
/// Fails if the request is malformed, or if its signature is invalid or cannot be verified.
pub fn verify_request(der: &[u8]) -> Result<(), RequestError> {
    let request = SignedRequest::parse(der).ok_or(RequestError::Malformed)?;
    let algorithm = request.algorithm?;
    let key = request.key.ok_or(VerificationError::UnknownAlgorithm)?;
    key.verify_request(algorithm, &request.signed, &request.signature)
        .map_err(|error| match (error, algorithm) {
            (VerificationError::BadSignature, SigningAlgorithm::Pkcs1(_) | SigningAlgorithm::Pss(_)) => {
                RequestError::Rsa
            }
            (VerificationError::BadSignature, SigningAlgorithm::Ecdsa(_)) => RequestError::Ecdsa,
            (VerificationError::BadSignature, SigningAlgorithm::Ed25519) => RequestError::Ed25519,
            (VerificationError::BadSignature, SigningAlgorithm::MlDsa(_)) => RequestError::MlDsa,
            (error, _) => error.into(),
        })
}

/// Returns the key of a DER request, without verifying the signature.
///
/// # Errors
///
/// Fails if the request or its key is malformed, or if the key is of an unsupported type.
pub fn request_key(der: &[u8]) -> Result<SubjectKey, KeyError> {
    SignedRequest::parse(der).ok_or(KeyError::Malformed)?.subject_key
}

/// The parts of a request needed to verify its signature.
struct SignedRequest {
    signed: Vec<u8>,
    key: Option<PublicKey>,
    subject_key: Result<SubjectKey, KeyError>,
    algorithm: Result<SigningAlgorithm, VerificationError>,
    signature: Vec<u8>,
}

impl SignedRequest {
    /// Parses a request, skipping its attributes: x509-parser rejects the whole request for an attribute that Go
    /// ignores.
    fn parse(der: &[u8]) -> Option<Self> {
        let ([], outer) = Sequence::from_der(der).ok()? else { return None };
        let (rest, information) = Sequence::from_der(&outer.content).ok()?;
        let signed = outer.content.strip_suffix(rest)?;
        let (rest, identifier) = AlgorithmIdentifier::from_der(rest).ok()?;
        let ([], signature) = BitString::from_der(rest).ok()? else {
            return None;
        };
        if signature.unused_bits != 0 {
            return None;
        }

        let (rest, _version) = Integer::from_der(&information.content).ok()?;
        let (rest, _subject) = X509Name::from_der(rest).ok()?;
        let (_attributes, key) = SubjectPublicKeyInfo::from_der(rest).ok()?;
        Some(SignedRequest {
            signed: signed.to_vec(),
            key: PublicKey::from_spki(&key),
            subject_key: SubjectKey::from_spki(&key),
            algorithm: SigningAlgorithm::from_identifier(&identifier),
            signature: signature.data.to_vec(),
        })
    }
}
