//! Wires encryption at rest into the front-end: the store's value transformer, and the task that tracks key changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_apiserver_options::Config;
use kuorum_cache::{Cache, KeyTag, TransformerError, ValueTransformer};
use kuorum_encryption::{ConfigError, ENCRYPTED_PREFIX, Encryption, describe};

/// Encrypts the values that the store writes and decrypts those that it reads.
struct Transformer(Arc<Encryption>);

impl ValueTransformer for Transformer {
    fn encrypt(&self, prefix: &str, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, TransformerError> {
        Ok(self.0.encrypt(prefix, key, value)?)
    }

    fn decrypt(&self, prefix: &str, key: &[u8], stored: &Bytes) -> Result<(Option<Vec<u8>>, KeyTag), TransformerError> {
        let (plain, key_tag) = self.0.decrypt(prefix, key, stored)?;
        Ok((plain, key_tag.0))
    }

    fn is_stale(&self, prefix: &str, key_tag: KeyTag) -> bool {
        self.0.is_stale(prefix, kuorum_encryption::KeyTag(key_tag))
    }

    fn prepare(&self, prefix: &str, stored: &Bytes, timeout: Duration) -> Option<BoxFuture<'static, ()>> {
        self.0.prepare(prefix, stored, timeout)
    }
}

/// Adds the encryption key of a value to the error about it. A running cluster's errors are upstream's, which lack it.
struct NamingKeys(Option<Transformer>);

impl ValueTransformer for NamingKeys {
    fn encrypt(&self, _: &str, _: &[u8], _: &[u8]) -> Result<Option<Vec<u8>>, TransformerError> {
        Ok(None)
    }

    fn decrypt(&self, prefix: &str, key: &[u8], stored: &Bytes) -> Result<(Option<Vec<u8>>, KeyTag), TransformerError> {
        let decrypted = match &self.0 {
            Some(transformer) => transformer.decrypt(prefix, key, stored),
            None if stored.starts_with(ENCRYPTED_PREFIX) => {
                Err("give that key with --encryption-provider-config".into())
            }
            None => Ok((None, 0)),
        };
        decrypted.map_err(|error| format!("it is {}: {error}", describe(stored)).into())
    }

    fn is_stale(&self, _: &str, _: KeyTag) -> bool {
        false
    }

    fn prepare(&self, prefix: &str, stored: &Bytes, timeout: Duration) -> Option<BoxFuture<'static, ()>> {
        self.0.as_ref()?.prepare(prefix, stored, timeout)
    }
}

/// Loads the EncryptionConfiguration, if any, and installs the transformer. Must be called before [`Cache::start`].
pub async fn load(config: &Config, cache: &Cache) -> Result<Option<Arc<Encryption>>, ConfigError> {
    let reload = config.serving.encryption_provider_config_automatic_reload;
    let encryption = match &config.serving.encryption_provider_config {
        Some(path) => Some(Arc::new(Encryption::load(path, reload).await?)),
        None => None,
    };
    match encryption.clone().map(Transformer) {
        transformer if config.is_read_only() => cache.set_transformer(Arc::new(NamingKeys(transformer))),
        Some(transformer) => cache.set_transformer(Arc::new(transformer)),
        None => {}
    }
    Ok(encryption)
}

/// Has the store try the values that it could not decrypt again, whenever a key has arrived.
pub async fn retry_unreadable(encryption: Arc<Encryption>, cache: Cache) {
    let mut changes = encryption.changes();
    loop {
        cache.retry_unreadable();
        if changes.changed().await.is_err() {
            return;
        }
    }
}
