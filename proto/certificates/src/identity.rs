//! Loads this process's TLS identity: a certificate chain and its private key.

use std::sync::Arc;

use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;
use crate::error::VerificationError;
use crate::pem;
use crate::provider::provider;

/// An invalid certificate chain or private key.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("no certificate")]
    Empty,
    #[error("private key: not found in the file")]
    NoKey,
    #[error("private key: is encrypted, and a server cannot ask for the passphrase")]
    EncryptedKey,
    #[error("private key: {0}")]
    InvalidKey(#[source] rustls::Error),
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
    if pem::is_encrypted(key) {
        return Err(IdentityError::EncryptedKey);
    }

    let key = pem::private_key(key).ok_or(IdentityError::NoKey)?;
    let leaf = Certificate::parse(chain.first().ok_or(IdentityError::Empty)?)?;
    let key = provider()
        .key_provider
        .load_private_key(key)
        .map_err(IdentityError::InvalidKey)?;
    if key
        .public_key()
        .is_some_and(|public| public.as_ref() != leaf.key_info.as_slice())
    {
        return Err(IdentityError::KeyMismatch);
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}
