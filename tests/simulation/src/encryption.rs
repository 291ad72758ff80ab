//! A stand-in for encryption at rest, whose key a front-end can lack for a while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_cache::{KeyTag, TransformerError, ValueTransformer};

/// A ciphertext is the plaintext behind this.
const CIPHERTEXT_PREFIX: &[u8] = b"k8s:enc:simulation:";

/// Encrypts some of the values that it writes, unless its key is missing.
#[derive(Default)]
pub struct Cipher {
    lacks_key: AtomicBool,
}

impl Cipher {
    pub fn set_lacks_key(&self, lacks_key: bool) {
        self.lacks_key.store(lacks_key, Ordering::Relaxed);
    }

    fn lacks_key(&self) -> bool {
        self.lacks_key.load(Ordering::Relaxed)
    }
}

pub fn plaintext(stored: &[u8]) -> &[u8] {
    stored.strip_prefix(CIPHERTEXT_PREFIX).unwrap_or(stored)
}

impl ValueTransformer for Cipher {
    fn encrypt(&self, _: &str, _: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, TransformerError> {
        let encrypts = !self.lacks_key() && rand::random_ratio(1, 3);
        Ok(encrypts.then(|| [CIPHERTEXT_PREFIX, value].concat()))
    }

    fn decrypt(&self, _: &str, _: &[u8], stored: &Bytes) -> Result<(Option<Vec<u8>>, KeyTag), TransformerError> {
        match stored.strip_prefix(CIPHERTEXT_PREFIX) {
            None => Ok((None, 0)),
            Some(_) if self.lacks_key() => Err("the key is missing".into()),
            Some(plaintext) => Ok((Some(plaintext.to_vec()), 1)),
        }
    }

    fn is_stale(&self, _: &str, _: KeyTag) -> bool {
        false
    }

    fn prepare(&self, _: &str, _: &Bytes, _: Duration) -> Option<BoxFuture<'static, ()>> {
        None
    }
}
