//! The active encryption configuration, loaded at startup and optionally reloaded when its file changes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use kuorum_platform::reloading::{Contents, ReloadError, WatchedFiles};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::{Config, ConfigError};
use crate::error::TransformError;
use crate::key_tag::{KeyTag, KeyTags};
use crate::keyring::{Difference, Keyring};
use crate::transformers::{Decrypted, Provider, Transformers};

/// Encryption at rest of one front-end.
pub struct Encryption {
    /// `None` unless the file is reloaded.
    file: Option<WatchedFiles>,
    key_tags: Arc<KeyTags>,
    current: ArcSwap<Transformers>,
    /// Notified when values that failed to decrypt may have become decryptable.
    changed: watch::Sender<()>,
    /// Counts the reloads that have dropped a key. Notified of every reload.
    losses: watch::Sender<u64>,
}

impl Encryption {
    /// Loads the file and polls its KMS plugins once. With `reload`, later changes to the file are applied.
    pub async fn load(path: &Path, reload: bool) -> Result<Self, ConfigError> {
        let key_tags = Arc::new(KeyTags::default());
        let file = reload.then(|| WatchedFiles::new("encryption configuration", [path]));
        let text = read(path)?;
        let changed = watch::Sender::new(());
        let transformers = Transformers::new(Config::parse(&text)?, &key_tags, &changed);

        // An unreachable plugin fails the health check but does not prevent startup.
        join_all(transformers.kms.iter().map(|kms| kms.poll())).await;
        Ok(Encryption {
            file,
            key_tags,
            current: ArcSwap::from_pointee(transformers),
            changed,
            losses: watch::Sender::new(0),
        })
    }

    /// Monitors the KMS plugins and the file until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let this = &self;
        let plugins = &parking_lot::Mutex::new(self.watch_plugins());
        let Some(file) = &self.file else {
            return std::future::pending().await;
        };

        let reload = |contents: Contents| async move {
            this.reload(contents.single()?).await?;
            *plugins.lock() = this.watch_plugins();
            Ok(())
        };
        file.watch(|contents| reload(contents).inspect(record_reload)).await;
    }

    fn watch_plugins(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for kms in &self.current.load().kms {
            let kms = kms.clone();
            tasks.spawn(async move { kms.watch().await });
        }
        tasks
    }

    /// Applies a new content of the file, if it is valid and its KMS plugins are healthy.
    pub async fn reload(&self, text: &[u8]) -> Result<(), ReloadError> {
        let config = Config::parse(text).map_err(ReloadError::invalid)?;
        let transformers = self.build_transformers(config).await.map_err(ReloadError::transient)?;

        let lost = transformers.keyring.missing_key(&self.keyring());
        if let Some(Difference { resources, key }) = &lost {
            tracing::info!(%resources, %key, "a key has left the file; checking whether stored values need it");
        }

        self.current.store(Arc::new(transformers));
        self.changed.send_replace(());
        self.losses.send_modify(|losses| *losses += u64::from(lost.is_some()));
        Ok(())
    }

    async fn build_transformers(&self, config: Config) -> Result<Transformers, TransformError> {
        let transformers = Transformers::new(config, &self.key_tags, &self.changed);
        for result in join_all(transformers.kms.iter().map(|kms| kms.poll())).await {
            result?;
        }
        Ok(transformers)
    }

    /// Returns a receiver that is notified when values that failed to decrypt may have become decryptable.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns a receiver that is notified of each reload, with the number of those that have dropped a key.
    pub fn losses(&self) -> watch::Receiver<u64> {
        self.losses.subscribe()
    }

    /// Returns the result of the `kms-providers` check, or `None` if there is no KMS plugin and reloading is disabled.
    pub fn is_healthy(&self) -> Option<bool> {
        let current = self.current.load();
        if current.kms.is_empty() && self.file.is_none() {
            return None;
        }
        Some(current.kms.iter().all(|kms| kms.health().is_ok()))
    }

    /// Returns why a KMS plugin has failed its last status check.
    pub fn kms_failure(&self) -> Option<TransformError> {
        self.current.load().kms.iter().find_map(|kms| kms.health().err())
    }

    /// Encrypts the value of a key under the resource `prefix`. Returns `None` if it is stored as plaintext.
    pub fn encrypt(&self, prefix: &str, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, TransformError> {
        self.current.load().encrypt(prefix, key, value)
    }

    pub fn decrypt(&self, prefix: &str, key: &[u8], stored: &Bytes) -> Result<Decrypted, TransformError> {
        self.current.load().decrypt(prefix, key, stored)
    }

    /// Names the provider and key that encrypt a resource, or `None` if no rule covers it.
    pub fn provider(&self, prefix: &str) -> Option<String> {
        self.current.load().provider(prefix)
    }

    /// Names the provider and key that a stored value states, if the resource has them.
    pub(crate) fn provider_of(&self, prefix: &str, stored: &[u8]) -> Option<String> {
        self.current.load().provider_of(prefix, stored)
    }

    pub fn keyring(&self) -> Keyring {
        self.current.load().keyring.clone()
    }

    /// If a KMS plugin encrypts a resource, adopts the plugin's current key without waiting for the next status poll.
    pub async fn refresh_key(&self, prefix: &str) -> Result<(), TransformError> {
        let providers = self.current.load().providers(prefix);
        match providers.as_ref().and_then(|providers| providers.first()) {
            Some(Provider::Kms { kms, .. }) => kms.poll().await,
            _ => Ok(()),
        }
    }

    /// Adopts the current key of each KMS plugin that encrypts. One that fails keeps its key, and is unhealthy.
    pub async fn refresh_write_keys(&self) {
        let current = self.current.load_full();
        let writing = current.rules.iter().filter_map(|(_, providers)| match providers.first()? {
            Provider::Kms { kms, .. } => Some(kms.poll()),
            _ => None,
        });
        join_all(writing.collect::<Vec<_>>()).await;
    }

    pub fn is_stale(&self, prefix: &str, key_tag: KeyTag) -> bool {
        self.current.load().is_stale(prefix, key_tag)
    }

    /// Has the KMS plugin decrypt the DEK source that [`Encryption::decrypt`] needs for this value. The future ends
    /// with the first call for that DEK source, or when that has lasted for `timeout`.
    pub fn prepare(&self, prefix: &str, stored: &Bytes, timeout: Duration) -> Option<BoxFuture<'static, ()>> {
        self.current.load().prepare(prefix, stored, timeout)
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })
}

fn record_reload(result: &Result<(), ReloadError>) {
    let labels = [("status", if result.is_ok() { "success" } else { "failure" })];
    metrics::counter!("apiserver_encryption_config_controller_automatic_reloads_total", &labels).increment(1);

    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    metrics::gauge!("apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds", &labels)
        .set(now.as_secs_f64());
}
