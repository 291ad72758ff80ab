//! An ES256 key for the mocks that sign tokens.

use anyhow::Result;
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

pub struct Key {
    pub id: String,
    pair: EcdsaKeyPair,
}

impl Key {
    pub fn generate() -> Result<Self> {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)?;
        Ok(Key { id: format!("key-{}", rand::random::<u32>()), pair })
    }

    /// Returns a SubjectPublicKeyInfo.
    pub fn public_der(&self) -> Result<Vec<u8>> {
        Ok(self.pair.public_key().as_der()?.as_ref().to_vec())
    }

    pub fn jwk(&self) -> Value {
        // The coordinates follow a byte that marks the point as uncompressed.
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y)})
    }

    pub fn header(&self) -> String {
        encode(&json!({"alg": "ES256", "kid": self.id, "typ": "JWT"}))
    }

    /// `payload` is encoded already.
    pub fn signature(&self, payload: &str) -> String {
        let signed = format!("{}.{payload}", self.header());
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes());
        URL_SAFE_NO_PAD.encode(signature.expect("the system has random numbers"))
    }

    pub fn token(&self, claims: &Value) -> String {
        let payload = encode(claims);
        format!("{}.{payload}.{}", self.header(), self.signature(&payload))
    }
}

fn encode(part: &Value) -> String {
    URL_SAFE_NO_PAD.encode(part.to_string())
}
