//! The bytes that make each encryption unique. Front-ends use random ones. An import derives them from the value, as
//! SIV does, so that every member that imports the same file gets the same ciphertext.

use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};

/// Size of the longest nonce, which is secretbox's.
const NONCE_LEN_MAX: usize = 24;

/// The nonce or initialization vector of one value.
pub struct Nonce {
    bytes: [u8; NONCE_LEN_MAX],
    /// The HKDF info, from which a KMS seed derives the value's key.
    pub info: [u8; 32],
}

impl Nonce {
    pub fn random() -> Self {
        Nonce { bytes: rand::random(), info: rand::random() }
    }

    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        const { assert!(N <= NONCE_LEN_MAX) };
        std::array::from_fn(|index| self.bytes[index])
    }
}

/// A subkey of an encryption key, for synthetic nonces.
///
/// A nonce repeats only for the same plaintext under the same store key, which reveals no more than that the value is
/// unchanged. Without the key it cannot be predicted, as CBC requires.
pub struct NonceKey(Prk);

impl NonceKey {
    pub fn new(encryption_key: &[u8]) -> Self {
        NonceKey(Salt::new(HKDF_SHA256, b"kuorum synthetic nonce v1").extract(encryption_key))
    }

    pub fn derive(&self, plaintext: &[u8], store_key: &[u8]) -> Nonce {
        let length = (store_key.len() as u64).to_le_bytes();
        let mut hash = Context::new(&SHA256);
        [&length, store_key, plaintext].into_iter().for_each(|part| hash.update(part));
        let digest = hash.finish();
        Nonce {
            bytes: self.expand(b"nonce", digest.as_ref()),
            info: self.expand(b"info", digest.as_ref()),
        }
    }

    /// Tells encryption keys apart without revealing them.
    pub fn fingerprint(&self) -> [u8; 16] {
        self.expand(b"fingerprint", &[])
    }

    fn expand<const N: usize>(&self, label: &[u8], digest: &[u8]) -> [u8; N] {
        const { assert!(N <= 32) };
        let info = [label, digest];
        let mut block = [0; 32];
        self.0
            .expand(&info, HKDF_SHA256)
            .and_then(|key| key.fill(&mut block))
            .expect("HKDF yields a whole block");
        std::array::from_fn(|index| block[index])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Front-ends of different releases compare fingerprints, and members of different releases import the same file.
    #[test]
    fn fingerprints_and_synthetic_nonces_never_change() {
        let key = NonceKey::new(b"key");
        assert_eq!(u128::from_be_bytes(key.fingerprint()), 0xb69cc8e4_4d3c9625_0a7529ca_25853673);
        assert_eq!(u128::from_be_bytes(key.derive(b"value", b"/a").bytes()), 0x248bdcb6_681bd5f6_6bae67de_926d3202);
    }

    #[test]
    fn a_synthetic_nonce_depends_on_all_inputs_and_nothing_else() {
        let derive = |key: &str, plaintext: &str, store_key: &str| {
            let nonce = NonceKey::new(key.as_bytes()).derive(plaintext.as_bytes(), store_key.as_bytes());
            (nonce.bytes::<12>(), nonce.info)
        };
        let first = derive("key", "value", "/a");
        assert_eq!(first, derive("key", "value", "/a"));

        for other in [
            derive("other", "value", "/a"),
            derive("key", "other", "/a"),
            derive("key", "value", "/b"),
            derive("key", "alue", "/av"),
        ] {
            assert!(first.0 != other.0 && first.1 != other.1);
        }
    }
}
