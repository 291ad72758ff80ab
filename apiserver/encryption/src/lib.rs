//! Encryption at rest. Values are encrypted, in Kubernetes' formats, before they leave a front-end.
//!
//! - [`Encryption`]: the active configuration, with reloading and health checks.
//! - [`config`]: `EncryptionConfiguration` v1.
//! - [`kms`]: the KMS v2 provider.
//! - [`Reencryptor`]: moves values to other keys when a cluster is imported or exported.
//!
//! The crate works on store keys and bytes, not on kinds. An encrypted value is `k8s:enc:<algorithm>:v1:<key name>:`
//! followed by the ciphertext. AES-GCM and KMS authenticate the store key, so a value that was moved to another key
//! fails to decrypt.

pub mod cipher;
pub mod config;
mod encryption;
mod key_tag;
pub mod kms;
mod nonce;
mod reencryptor;
mod seed;
mod transformers;
#[cfg(test)]
mod vectors;

pub use config::ConfigError;
pub use encryption::Encryption;
pub use key_tag::KeyTag;
pub use reencryptor::{ReencryptError, Reencryptor};
pub use transformers::{Decrypted, ENCRYPTED_PREFIX, IDENTITY};
