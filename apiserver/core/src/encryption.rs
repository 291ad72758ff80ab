//! Wires encryption at rest into the front-end: the store's value transformer, and the task that tracks key changes.

use std::sync::Arc;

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

    fn prepare<'a>(&'a self, prefix: &'a str, stored: &'a Bytes) -> Option<BoxFuture<'a, ()>> {
        // Only KMS values need a remote call before decryption.
        let remote = stored.starts_with(kuorum_encryption::kms::PREFIX.as_bytes());
        remote.then(|| Box::pin(self.0.prepare(prefix, stored)) as BoxFuture<'a, ()>)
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

/// Watches the KMS plugins and the configuration file. After each change, the store retries the values that it could
/// not decrypt.
pub async fn run(encryption: Arc<Encryption>, store: Store) {
    let mut changes = encryption.changes();
    let retry_on_change = async {
        while changes.changed().await.is_ok() {
            store.reload_unreadable();
        }
    };
    tokio::join!(encryption.clone().run(), retry_on_change);
}
