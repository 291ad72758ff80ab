//! Encryption at rest. Values are encrypted, in Kubernetes' formats, before they leave a front-end.
//!
//! - [`Encryption`]: the active configuration, with reloading and health checks.
//! - [`config`]: `EncryptionConfiguration` v1.
//! - [`KeyFile`]: edits of that file.
//! - [`census`]: counts of the stored values by their keys.
//! - [`kms`]: the KMS v2 provider.
//! - [`Reencryptor`]: moves values to other keys when a cluster is imported or exported.
//!
//! The crate works on store keys and bytes, not on kinds. An encrypted value is `k8s:enc:<algorithm>:v1:<key name>:`
//! followed by the ciphertext. AES-GCM and KMS authenticate the store key, so a value that was moved to another key
//! fails to decrypt.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// Ciphers and keys.
pub mod cipher;
mod error;
mod key_tag;
mod nonce;
mod seed;
#[cfg(test)]
mod vectors;

// Providers, as a configuration names them.
pub mod config;
mod keyring;
pub mod kms;
mod transformers;
mod write_keys;

// What front-ends, imports and commands use.
pub mod census;
mod encryption;
mod key_file;
mod reencryptor;

pub use config::{ConfigError, IDENTITY};
pub use encryption::Encryption;
pub use error::{CallError, TransformError};
pub use key_file::{EditError, KeyFile};
pub use key_tag::KeyTag;
pub use keyring::{Difference, KeyId, Keyring};
pub use reencryptor::{ReencryptError, Reencryptor, describe};
pub use transformers::{Decrypted, ENCRYPTED_PREFIX};
pub use write_keys::WriteKeys;
