//! The key material that a KMS plugin protects.

use bytes::Bytes;

use crate::cipher::{CipherError, GcmKey};
use crate::nonce::{Nonce, NonceKey};
use crate::seed::Seed;

/// A decrypted DEK source.
pub(super) struct DekSource {
    material: KeyMaterial,
    pub nonce_key: NonceKey,
}

/// A seed, or the AES key of values from before seeds were introduced.
enum KeyMaterial {
    Seed(Seed),
    Key(GcmKey),
}

impl DekSource {
    pub fn from_seed(seed: &[u8]) -> Result<Self, CipherError> {
        let material = KeyMaterial::Seed(Seed::new(seed)?);
        Ok(DekSource { material, nonce_key: NonceKey::new(seed) })
    }

    pub fn from_key(key: &[u8]) -> Result<Self, CipherError> {
        let material = KeyMaterial::Key(GcmKey::new(key)?);
        Ok(DekSource { material, nonce_key: NonceKey::new(key) })
    }

    pub fn encrypt(&self, nonce: &Nonce, plaintext: &[u8], aad: &[u8]) -> Result<Bytes, CipherError> {
        let mut data = Vec::new();
        let encrypted = match &self.material {
            KeyMaterial::Seed(seed) => seed.encrypt(nonce, plaintext, aad, &mut data),
            KeyMaterial::Key(key) => key.encrypt(nonce, plaintext, aad, &mut data),
        };
        encrypted.map(|()| data.into())
    }

    pub fn decrypt(&self, ciphertext: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        match &self.material {
            KeyMaterial::Seed(seed) => seed.decrypt(ciphertext, aad),
            KeyMaterial::Key(key) => key.decrypt(ciphertext, aad),
        }
    }
}
