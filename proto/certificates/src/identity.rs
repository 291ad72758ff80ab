//! Loads this process's TLS identity: a certificate chain and its private key.

use std::sync::Arc;

use p521::ecdsa::signature::RandomizedSigner;
use p521::elliptic_curve::pkcs8::DecodePrivateKey;
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use rustls_pki_types::PrivateKeyDer;

use crate::certificate::Certificate;
use crate::error::VerificationError;
use crate::pem;

/// An invalid certificate chain or private key.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("no certificate")]
    Empty,
    #[error("private key: {0}")]
    PrivateKey(String),
    #[error(transparent)]
    Certificate(#[from] VerificationError),
    #[error("private key does not match public key")]
    KeyMismatch,
}

/// A chain with its key, ready for rustls.
pub type Identity = Arc<CertifiedKey>;

/// Loads a PEM chain and key. Version 1 certificates and P-521 keys are supported.
///
/// # Errors
///
/// Fails if either cannot be parsed, or if the key does not match the certificate.
pub fn identity(chain: &[u8], key: &[u8]) -> Result<Identity, IdentityError> {
    let chain = pem::certificates(chain);
    let key = pem::private_key(key).map_err(IdentityError::PrivateKey)?;
    let leaf = Certificate::parse(chain.first().ok_or(IdentityError::Empty)?)?;
    let provider: CryptoProvider = rustls::crypto::ring::default_provider();
    let key: Arc<dyn SigningKey> = match P521::parse(&key, &leaf) {
        Some(key) => Arc::new(key?),
        None => {
            let key = provider.key_provider.load_private_key(key);
            let key = key.map_err(|error| IdentityError::PrivateKey(error.to_string()))?;
            if key.public_key().is_some_and(|public| public.as_ref() != leaf.key_info.as_slice()) {
                return Err(IdentityError::KeyMismatch);
            }
            key
        }
    };
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// A P-521 signing key, which `ring` does not support.
#[derive(Clone)]
struct P521(Arc<p521::ecdsa::SigningKey>);

impl std::fmt::Debug for P521 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("P521")
    }
}

impl P521 {
    /// Returns `None` if the key is not a P-521 key.
    fn parse(key: &PrivateKeyDer<'_>, leaf: &Certificate) -> Option<Result<Self, IdentityError>> {
        let secret = match key {
            PrivateKeyDer::Pkcs8(key) => p521::SecretKey::from_pkcs8_der(key.secret_pkcs8_der()).ok()?,
            PrivateKeyDer::Sec1(key) => p521::SecretKey::from_sec1_der(key.secret_sec1_der()).ok()?,
            _ => return None,
        };
        let key = p521::ecdsa::SigningKey::from(secret);
        let point = key.verifying_key().to_sec1_point(false);
        // The SubjectPublicKeyInfo ends with the public point.
        let matches = leaf.key_info.ends_with(point.as_bytes());
        Some(if matches { Ok(P521(Arc::new(key))) } else { Err(IdentityError::KeyMismatch) })
    }
}

impl SigningKey for P521 {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SignatureScheme::ECDSA_NISTP521_SHA512).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521 {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: Result<p521::ecdsa::Signature, _> = self.0.try_sign_with_rng(&mut rand::rng(), message);
        let signature = signature.map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
