//! The envelope of a value: the encrypted seed, with the key ID and annotations that the plugin needs to decrypt it.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use prost::Message;

use super::proto::{DecryptRequest, EncryptResponse, EncryptedDekSourceType, EncryptedObject};
use crate::error::TransformError;

/// Limits on plugin responses, as in Kubernetes.
const KEY_ID_LEN_MAX: usize = 1024;
const SOURCE_LEN_MAX: usize = 1024;
const ANNOTATIONS_LEN_MAX: usize = 32 * 1024;

/// An `EncryptedObject` without its data.
#[derive(Clone)]
pub struct Envelope(EncryptedObject);

impl Envelope {
    /// Creates the envelope for a seed that the plugin has just encrypted.
    pub fn new(response: EncryptResponse) -> Result<Self, TransformError> {
        let EncryptResponse { ciphertext, key_id, annotations } = response;
        Self::validated(EncryptedObject {
            encrypted_data: Bytes::new(),
            key_id,
            encrypted_dek_source: ciphertext,
            annotations,
            encrypted_dek_source_type: EncryptedDekSourceType::HkdfSha256XnonceAesGcmSeed.into(),
        })
    }

    /// Decodes a stored value into its envelope and its encrypted data.
    pub fn decode(stored: &Bytes) -> Result<(Self, Bytes), TransformError> {
        let mut object = EncryptedObject::decode(stored.clone())?;
        let data = std::mem::take(&mut object.encrypted_data);
        if data.is_empty() {
            return Err(TransformError::Invalid("encrypted data is empty".to_owned()));
        }
        Ok((Self::validated(object)?, data))
    }

    fn validated(object: EncryptedObject) -> Result<Self, TransformError> {
        if EncryptedDekSourceType::try_from(object.encrypted_dek_source_type).is_err() {
            return Err(TransformError::Invalid(format!(
                "unknown encryptedDEKSourceType: {}",
                object.encrypted_dek_source_type
            )));
        }

        let source = object.encrypted_dek_source.len();
        if source == 0 {
            return Err(TransformError::Invalid(
                "failed to validate encrypted DEK source: encrypted DEK source is empty".to_owned(),
            ));
        }
        if source > SOURCE_LEN_MAX {
            return Err(TransformError::Invalid(format!(
                "failed to validate encrypted DEK source: it has {source} bytes, more than {SOURCE_LEN_MAX}"
            )));
        }

        check_key_id(&object.key_id)
            .map_err(|detail| TransformError::Invalid(format!("failed to validate key id: {detail}")))?;
        let annotations: usize = object.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if annotations > ANNOTATIONS_LEN_MAX {
            let detail = format!("they have {annotations} bytes, more than {ANNOTATIONS_LEN_MAX}");
            return Err(TransformError::Invalid(format!("failed to validate annotations: {detail}")));
        }
        Ok(Envelope(object))
    }

    pub fn key_id(&self) -> &str {
        &self.0.key_id
    }

    pub fn is_seed(&self) -> bool {
        self.0.encrypted_dek_source_type() == EncryptedDekSourceType::HkdfSha256XnonceAesGcmSeed
    }

    /// Appends the envelope with `data` in it.
    pub fn append(&self, data: Bytes, out: &mut Vec<u8>) {
        let object = EncryptedObject { encrypted_data: data, ..self.0.clone() };
        out.reserve(object.encoded_len());
        // Encoding into a `Vec` cannot fail.
        let _ = object.encode(out);
    }

    /// Builds the request that decrypts the seed.
    pub fn into_request(self) -> DecryptRequest {
        let EncryptedObject { key_id, encrypted_dek_source, annotations, .. } = self.0;
        DecryptRequest {
            ciphertext: encrypted_dek_source,
            uid: String::new(),
            key_id,
            annotations,
        }
    }

    /// Returns the cache key of the encrypted seed: a hash of everything that is sent to the plugin.
    pub fn id(&self) -> [u8; 32] {
        let mut hash = Context::new(&SHA256);
        let mut part = |bytes: &[u8]| {
            hash.update(&(bytes.len() as u64).to_le_bytes());
            hash.update(bytes);
        };
        part(&self.0.encrypted_dek_source_type.to_le_bytes());
        part(&self.0.encrypted_dek_source);
        part(self.0.key_id.as_bytes());

        for (key, value) in &self.0.annotations {
            part(key.as_bytes());
            part(value);
        }

        let hash = hash.finish();
        std::array::from_fn(|index| hash.as_ref()[index])
    }
}

pub fn check_key_id(id: &str) -> Result<(), TransformError> {
    match id.len() {
        0 => Err(TransformError::Invalid("keyID is empty".to_owned())),
        len if len > KEY_ID_LEN_MAX => Err(TransformError::Invalid(format!(
            "keyID is {len} bytes, which exceeds the max size of {KEY_ID_LEN_MAX}"
        ))),
        _ => Ok(()),
    }
}
