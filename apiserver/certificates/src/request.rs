//! Certificate signing requests (PKCS #10): the signature proves that the requester has the private key.

use x509_parser::asn1_rs::{BitString, FromDer, Integer, Sequence};
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo, X509Name};

use crate::refusal::Refusal;
use crate::signature::{Method, PublicKey};

/// Why a certificate signing request is rejected. The messages are Go's, where it has one.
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
    /// The key or the algorithm is insecure or unknown.
    #[error(transparent)]
    Unverifiable(#[from] Refusal),
}

/// Verifies the signature of a request in DER. Mirrors `CertificateRequest.CheckSignature` of Go's crypto/x509.
///
/// # Errors
/// The request is malformed, or its signature is wrong or cannot be verified.
pub fn verify_request(der: &[u8]) -> Result<(), RequestError> {
    let request = Request::parse(der).ok_or(RequestError::Malformed)?;
    let method = request.method?;
    let key = request.key.ok_or(Refusal::UnknownAlgorithm)?;
    key.verify_request(method, &request.signed, &request.signature).map_err(|error| match (error, method) {
        (Refusal::BadSignature, Method::Pkcs1(_) | Method::Pss(_)) => RequestError::Rsa,
        (Refusal::BadSignature, Method::Ecdsa(_)) => RequestError::Ecdsa,
        (Refusal::BadSignature, Method::Ed25519) => RequestError::Ed25519,
        (error, _) => error.into(),
    })
}

/// The parts of a request that its signature involves.
struct Request {
    signed: Vec<u8>,
    key: Option<PublicKey>,
    method: Result<Method, Refusal>,
    signature: Vec<u8>,
}

impl Request {
    /// Skips the attributes, because x509-parser rejects a whole request for one that Go ignores.
    fn parse(der: &[u8]) -> Option<Self> {
        let ([], outer) = Sequence::from_der(der).ok()? else { return None };
        let (rest, information) = Sequence::from_der(&outer.content).ok()?;
        let signed = outer.content.strip_suffix(rest)?;
        let (rest, algorithm) = AlgorithmIdentifier::from_der(rest).ok()?;
        let ([], signature) = BitString::from_der(rest).ok()? else { return None };
        if signature.unused_bits != 0 {
            return None;
        }
        let (rest, _version) = Integer::from_der(&information.content).ok()?;
        let (rest, _subject) = X509Name::from_der(rest).ok()?;
        let (_attributes, key) = SubjectPublicKeyInfo::from_der(rest).ok()?;
        Some(Request {
            signed: signed.to_vec(),
            key: PublicKey::of(&key),
            method: Method::of(&algorithm),
            signature: signature.data.to_vec(),
        })
    }
}
