//! Derives a separate key for every value from a seed, using HKDF-SHA256 with 32 random bytes that are stored before
//! the value.
//!
//! One KMS call thus serves any number of writes, and no key encrypts two values.

use aws_lc_rs::hmac;

use crate::cipher::{CipherError, GcmKey};
use crate::nonce::Nonce;

/// Size of a generated seed, of the HKDF info, and of a derived key.
pub const SEED_LEN: usize = 32;

/// Key material that is stored encrypted by a KMS.
pub struct Seed(Box<hmac::Key>);

impl Seed {
    /// `seed` has at least [`SEED_LEN`] random bytes.
    pub fn new(seed: &[u8]) -> Result<Self, CipherError> {
        if seed.len() < SEED_LEN {
            return Err(CipherError::KeySize(seed.len()));
        }
        Ok(Seed(Box::new(hmac::Key::new(hmac::HMAC_SHA256, seed))))
    }

    pub fn encrypt(&self, nonce: &Nonce, plaintext: &[u8], aad: &[u8], out: &mut Vec<u8>) -> Result<(), CipherError> {
        out.extend_from_slice(&nonce.info);
        self.derive_key(&nonce.info)?.encrypt(nonce, plaintext, aad, out)
    }

    pub fn decrypt(&self, ciphertext: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (info, ciphertext) = ciphertext.split_first_chunk::<SEED_LEN>().ok_or(CipherError::Short)?;
        self.derive_key(info)?.decrypt(ciphertext, aad)
    }

    /// The first block of HKDF-Expand. aws-lc-rs' `Prk` would panic on a seed of more than 64 bytes.
    fn derive_key(&self, info: &[u8; SEED_LEN]) -> Result<GcmKey, CipherError> {
        let mut block = hmac::Context::with_key(&self.0);
        block.update(info);
        block.update(&[1]);
        GcmKey::new(block.sign().as_ref())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn seed_round_trips() {
        let seed = Seed::new(&[7; SEED_LEN]).unwrap();
        let mut ciphertext = Vec::new();
        seed.encrypt(&Nonce::random(), b"value", b"key", &mut ciphertext).unwrap();
        assert_eq!(seed.decrypt(&ciphertext, b"key").unwrap(), b"value");
        assert_eq!(seed.decrypt(&ciphertext, b"other").unwrap_err(), CipherError::Authentication);
        assert_eq!(seed.decrypt(&ciphertext[..20], b"key").unwrap_err(), CipherError::Short);
        assert_matches!(
            Seed::new(&[8; SEED_LEN]).unwrap().decrypt(&ciphertext, b"key"),
            Err(CipherError::Authentication)
        );
        assert!(matches!(Seed::new(&[7; 16]), Err(CipherError::KeySize(16))));
        assert!(Seed::new(&[7; 200]).is_ok());
    }
}
