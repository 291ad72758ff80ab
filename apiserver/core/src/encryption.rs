//! Wires encryption at rest into the front-end: the store's value transformer, and the task that tracks key changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_apiserver_options::ServingOptions;
use kuorum_cache::{KeyTag, Store, TransformerError, ValueTransformer};
use kuorum_encryption::{ConfigError, Encryption};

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

/// Loads the EncryptionConfiguration, if any, and installs the transformer. Must be called before [`Store::start`].
pub async fn load(options: &ServingOptions, store: &Store) -> Result<Option<Arc<Encryption>>, ConfigError> {
    let Some(path) = &options.encryption_provider_config else { return Ok(None) };
    let reload = options.encryption_provider_config_automatic_reload;
    let encryption = Arc::new(Encryption::load(path, reload).await?);
    store.set_transformer(Arc::new(Transformer(encryption.clone())));
    Ok(Some(encryption))
}

/// Has the store try the values that it could not decrypt again, whenever a key has arrived.
pub async fn retry_unreadable(encryption: Arc<Encryption>, store: Store) {
    let mut changes = encryption.changes();
    loop {
        store.retry_unreadable();
        if changes.changed().await.is_err() {
            return;
        }
    }
}
