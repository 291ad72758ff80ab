//! The ciphers for keys in the configuration file, in Kubernetes' layout: the nonce, then the ciphertext.

use aws_lc_rs::aead::{self, Aad, LessSafeKey, UnboundKey};
use aws_lc_rs::cipher::{
    self, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey, UnboundCipherKey,
};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead, KeyInit};

use crate::nonce::Nonce;

/// Size of an AES block and of a CBC initialization vector.
const BLOCK_LEN: usize = 16;
/// Bytes of a GCM nonce.
const GCM_NONCE_LEN: usize = 12;
/// Bytes of a GCM tag.
const GCM_TAG_LEN: usize = 16;
/// Bytes of a secretbox nonce.
const BOX_NONCE_LEN: usize = 24;
/// Bytes of a secretbox tag.
const BOX_TAG_LEN: usize = 16;

/// An encryption or decryption error. The messages match Kubernetes', which operators search for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    #[error("the stored data was shorter than the required size")]
    Short,
    #[error("the stored data is not a multiple of the block size")]
    Block,
    #[error("invalid padding on input")]
    Padding,
    #[error("cipher: message authentication failed")]
    Authentication,
    #[error("output array was not large enough for encryption")]
    Box,
    #[error("invalid key size {0}")]
    KeySize(usize),
    #[error("the value cannot be encrypted")]
    Encrypt,
}

/// A key with its algorithm.
pub enum Cipher {
    /// AES-CBC with PKCS #7 padding. It is unauthenticated, and supported for existing data.
    Cbc(CbcKey),
    Gcm(GcmKey),
    Secretbox(Box<XSalsa20Poly1305>),
}

/// An AES key of any of its three lengths.
pub struct CbcKey {
    encrypting: Box<PaddedBlockEncryptingKey>,
    decrypting: Box<PaddedBlockDecryptingKey>,
}

/// AES-GCM with a 12-byte nonce.
pub struct GcmKey(LessSafeKey);

impl Cipher {
    pub fn cbc(key: &[u8]) -> Result<Self, CipherError> {
        CbcKey::new(key).map(Cipher::Cbc)
    }

    pub fn gcm(key: &[u8]) -> Result<Self, CipherError> {
        GcmKey::new(key).map(Cipher::Gcm)
    }

    pub fn secretbox(key: &[u8]) -> Result<Self, CipherError> {
        let key = XSalsa20Poly1305::new_from_slice(key).map_err(|_| CipherError::KeySize(key.len()))?;
        Ok(Cipher::Secretbox(Box::new(key)))
    }

    /// Encrypts `plaintext` and appends it to `out`. `aad` is authenticated if the algorithm supports that.
    pub fn encrypt(&self, plaintext: &[u8], aad: &[u8], out: &mut Vec<u8>) -> Result<(), CipherError> {
        self.encrypt_with(&Nonce::random(), plaintext, aad, out)
    }

    pub(crate) fn encrypt_with(
        &self,
        nonce: &Nonce,
        plaintext: &[u8],
        aad: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), CipherError> {
        match self {
            Cipher::Cbc(key) => key.encrypt(nonce, plaintext, out),
            Cipher::Gcm(key) => key.encrypt(nonce, plaintext, aad, out),
            Cipher::Secretbox(key) => {
                let nonce: [u8; BOX_NONCE_LEN] = nonce.bytes();
                let ciphertext = key.encrypt(&nonce.into(), plaintext).map_err(|_| CipherError::Encrypt)?;
                out.reserve(nonce.len() + ciphertext.len());
                out.extend_from_slice(&nonce);
                out.extend_from_slice(&ciphertext);
                Ok(())
            }
        }
    }

    pub fn decrypt(&self, ciphertext: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        match self {
            Cipher::Cbc(key) => key.decrypt(ciphertext),
            Cipher::Gcm(key) => key.decrypt(ciphertext, aad),
            Cipher::Secretbox(key) => {
                let (nonce, ciphertext) = split::<BOX_NONCE_LEN>(ciphertext, BOX_TAG_LEN)?;
                key.decrypt(&nonce.into(), ciphertext).map_err(|_| CipherError::Box)
            }
        }
    }
}

impl CbcKey {
    fn new(key: &[u8]) -> Result<Self, CipherError> {
        let size = CipherError::KeySize(key.len());
        let algorithm = match key.len() {
            16 => &cipher::AES_128,
            24 => &cipher::AES_192,
            32 => &cipher::AES_256,
            _ => return Err(size),
        };

        let unbound = || UnboundCipherKey::new(algorithm, key);
        Ok(CbcKey {
            encrypting: unbound()
                .and_then(PaddedBlockEncryptingKey::cbc_pkcs7)
                .map_err(|_| size)?
                .into(),
            decrypting: unbound()
                .and_then(PaddedBlockDecryptingKey::cbc_pkcs7)
                .map_err(|_| size)?
                .into(),
        })
    }

    fn encrypt(&self, nonce: &Nonce, plaintext: &[u8], out: &mut Vec<u8>) -> Result<(), CipherError> {
        let iv: [u8; BLOCK_LEN] = nonce.bytes();
        let context = EncryptionContext::Iv128(iv.into());

        let mut buffer = Vec::with_capacity(plaintext.len() + BLOCK_LEN);
        buffer.extend_from_slice(plaintext);
        self.encrypting
            .less_safe_encrypt(&mut buffer, context)
            .map_err(|_| CipherError::Encrypt)?;

        out.extend_from_slice(&iv);
        out.extend_from_slice(&buffer);
        Ok(())
    }

    fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (iv, ciphertext) = split::<BLOCK_LEN>(ciphertext, 0)?;
        if ciphertext.is_empty() || ciphertext.len() % BLOCK_LEN != 0 {
            return Err(CipherError::Block);
        }

        let mut buffer = ciphertext.to_vec();
        let plaintext = self.decrypting.decrypt(&mut buffer, DecryptionContext::Iv128(iv.into()));
        let len = plaintext.map_err(|_| CipherError::Padding)?.len();
        buffer.truncate(len);
        Ok(buffer)
    }
}

impl GcmKey {
    pub fn new(key: &[u8]) -> Result<Self, CipherError> {
        let size = CipherError::KeySize(key.len());
        let algorithm = match key.len() {
            16 => &aead::AES_128_GCM,
            24 => &aead::AES_192_GCM,
            32 => &aead::AES_256_GCM,
            _ => return Err(size),
        };
        Ok(GcmKey(LessSafeKey::new(UnboundKey::new(algorithm, key).map_err(|_| size)?)))
    }

    pub(crate) fn encrypt(
        &self,
        nonce: &Nonce,
        plaintext: &[u8],
        aad: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), CipherError> {
        let nonce: [u8; GCM_NONCE_LEN] = nonce.bytes();
        out.reserve(nonce.len() + plaintext.len() + GCM_TAG_LEN);
        out.extend_from_slice(&nonce);
        let start = out.len();
        out.extend_from_slice(plaintext);

        let nonce = aead::Nonce::assume_unique_for_key(nonce);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(aad), &mut out[start..]);
        out.extend_from_slice(tag.map_err(|_| CipherError::Encrypt)?.as_ref());
        Ok(())
    }

    pub fn decrypt(&self, ciphertext: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (nonce, ciphertext) = split::<GCM_NONCE_LEN>(ciphertext, GCM_TAG_LEN)?;
        let mut buffer = ciphertext.to_vec();
        let plaintext = self
            .0
            .open_in_place(aead::Nonce::assume_unique_for_key(nonce), Aad::from(aad), &mut buffer);
        let len = plaintext.map_err(|_| CipherError::Authentication)?.len();
        buffer.truncate(len);
        Ok(buffer)
    }
}

/// Splits off the first `N` bytes. At least `rest_min` bytes must follow.
fn split<const N: usize>(data: &[u8], rest_min: usize) -> Result<([u8; N], &[u8]), CipherError> {
    match data.split_first_chunk::<N>() {
        Some((head, rest)) if rest.len() >= rest_min => Ok((*head, rest)),
        _ => Err(CipherError::Short),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const AAD: &[u8] = b"/registry/core/secrets/default/s";

    fn key(len: usize) -> Vec<u8> {
        (0..len as u8).collect()
    }

    #[test]
    fn every_cipher_round_trips_and_rejects_bad_input() {
        let ciphers = [
            Cipher::cbc(&key(16)),
            Cipher::cbc(&key(24)),
            Cipher::cbc(&key(32)),
            Cipher::gcm(&key(16)),
            Cipher::gcm(&key(24)),
            Cipher::gcm(&key(32)),
            Cipher::secretbox(&key(32)),
        ];

        for (index, cipher) in ciphers.into_iter().enumerate() {
            let cipher = cipher.unwrap();
            let authenticates = index > 2;
            for len in [0, 1, 15, 16, 17, 1000] {
                let plaintext = vec![b'x'; len];
                let mut ciphertext = b"prefix".to_vec();
                cipher.encrypt(&plaintext, AAD, &mut ciphertext).unwrap();
                let ciphertext = &ciphertext[6..];
                assert_eq!(cipher.decrypt(ciphertext, AAD).unwrap(), plaintext, "cipher {index}, {len} bytes");

                let mut second = Vec::new();
                cipher.encrypt(&plaintext, AAD, &mut second).unwrap();
                assert_ne!(second, ciphertext, "each encryption must use a new nonce");

                for truncated_len in 0..ciphertext.len().min(40) {
                    let decrypted = cipher.decrypt(&ciphertext[..truncated_len], AAD);
                    let is_rejected =
                        matches!(decrypted, Err(CipherError::Short | CipherError::Authentication | CipherError::Box));
                    assert!(is_rejected || !authenticates, "cipher {index} decrypted {truncated_len} bytes");
                }

                if authenticates {
                    let mut corrupted = ciphertext.to_vec();
                    *corrupted.last_mut().unwrap() ^= 1;
                    assert_matches!(
                        cipher.decrypt(&corrupted, AAD),
                        Err(CipherError::Authentication | CipherError::Box)
                    );
                }
            }
        }

        for len in [0, 15, 33, 64] {
            assert!(matches!(Cipher::cbc(&key(len)), Err(CipherError::KeySize(_))));
            assert!(matches!(Cipher::gcm(&key(len)), Err(CipherError::KeySize(_))));
            assert!(matches!(Cipher::secretbox(&key(len)), Err(CipherError::KeySize(_))));
        }
    }

    #[test]
    fn gcm_binds_a_value_to_its_key() {
        let cipher = Cipher::gcm(&key(32)).unwrap();
        let mut ciphertext = Vec::new();
        cipher.encrypt(b"value", AAD, &mut ciphertext).unwrap();
        let moved = cipher.decrypt(&ciphertext, b"/registry/core/secrets/default/other");
        assert_eq!(moved.unwrap_err(), CipherError::Authentication);
    }
}
