//! The KMS v2 provider. The front-end generates a seed and the plugin encrypts it. Every value encrypted with that seed
//! carries the encrypted seed.
//!
//! The plugin's status is polled continuously, and a new seed is generated when its key changes. While the plugin is
//! unavailable, the current seed stays valid for [`SEED_TTL`]. After that writes fail, but reads continue.

mod client;
mod envelope;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::cipher::{CipherError, GcmKey};
use crate::config::KmsConfig;
use crate::error::{CallError, TransformError};
use crate::key_tag::{KeyTag, KeyTags};
use crate::nonce::{Nonce, NonceKey};
use crate::seed::{SEED_LEN, Seed};
use client::Client;
pub(crate) use envelope::Envelope;

/// The generated plugin API and envelope messages.
pub mod proto {
    tonic::include_proto!("v2");
}

pub const PREFIX: &str = "k8s:enc:kms:v2:";
/// Status polling intervals: for a healthy plugin, for the first retry, and the upper bound for an unhealthy plugin.
/// The first and the last are as in Kubernetes.
const POLL_HEALTHY: Duration = Duration::from_secs(60);
const POLL_FIRST_RETRY: Duration = Duration::from_millis(250);
const POLL_UNHEALTHY: Duration = Duration::from_secs(10);
/// How long writes continue without a healthy status.
const SEED_TTL: Duration = Duration::from_secs(180);
/// How long a failure to decrypt a seed is cached before the plugin is called again.
const FAILURE_TTL: Duration = Duration::from_secs(3);
/// Maximum number of cached seeds. There is one per plugin key and front-end start.
const CACHE_ENTRIES_MAX: usize = 10_000;

/// A KMS plugin, its current seed, and the cache of decrypted seeds.
pub struct Kms {
    name: String,
    client: Client,
    key_tags: Arc<KeyTags>,
    current: ArcSwapOption<CurrentSeed>,
    /// Keyed by [`Envelope::id`].
    cache: Mutex<HashMap<[u8; 32], CacheEntry>>,
    health: Mutex<Result<(), TransformError>>,
}

/// The seed that writes use.
#[derive(Clone)]
struct CurrentSeed {
    dek_source: Arc<DekSource>,
    envelope: Envelope,
    key_tag: KeyTag,
    expires: Instant,
}

/// A decrypted DEK source.
struct DekSource {
    material: KeyMaterial,
    nonce_key: NonceKey,
}

/// A seed, or the AES key of values from before seeds were introduced.
enum KeyMaterial {
    Seed(Seed),
    Key(GcmKey),
}

enum CacheEntry {
    Decrypted(Arc<DekSource>),
    Failed { error: CallError, until: Instant },
}

impl DekSource {
    fn new(plaintext: &[u8], is_seed: bool) -> Result<Self, CipherError> {
        let material =
            if is_seed { KeyMaterial::Seed(Seed::new(plaintext)?) } else { KeyMaterial::Key(GcmKey::new(plaintext)?) };
        Ok(DekSource { material, nonce_key: NonceKey::new(plaintext) })
    }

    fn encrypt(&self, nonce: &Nonce, plaintext: &[u8], aad: &[u8]) -> Result<Bytes, CipherError> {
        let mut data = Vec::new();
        let encrypted = match &self.material {
            KeyMaterial::Seed(seed) => seed.encrypt(nonce, plaintext, aad, &mut data),
            KeyMaterial::Key(key) => key.encrypt(nonce, plaintext, aad, &mut data),
        };
        encrypted.map(|()| data.into())
    }

    fn decrypt(&self, ciphertext: &[u8], aad: &[u8]) -> Result<Vec<u8>, CipherError> {
        match &self.material {
            KeyMaterial::Seed(seed) => seed.decrypt(ciphertext, aad),
            KeyMaterial::Key(key) => key.decrypt(ciphertext, aad),
        }
    }
}

/// A DEK source in both forms, which encrypts and decrypts without the plugin or the cache.
#[derive(Clone)]
pub(crate) struct DataKey {
    dek_source: Arc<DekSource>,
    envelope: Envelope,
}

impl DataKey {
    /// Like [`Kms::encrypt`], with a synthetic nonce.
    pub fn encrypt(&self, plaintext: &[u8], aad: &[u8], out: &mut Vec<u8>) -> Result<(), TransformError> {
        let nonce = self.dek_source.nonce_key.derive(plaintext, aad);
        self.envelope.append(self.dek_source.encrypt(&nonce, plaintext, aad)?, out);
        Ok(())
    }

    pub fn decrypt(&self, ciphertext: &Bytes, aad: &[u8]) -> Result<Vec<u8>, TransformError> {
        let (_, data) = Envelope::decode(ciphertext)?;
        Ok(self.dek_source.decrypt(&data, aad)?)
    }
}

impl Kms {
    /// Creates the provider. The plugin is not contacted before [`Kms::poll`].
    pub fn new(config: &KmsConfig, key_tags: Arc<KeyTags>) -> Self {
        Kms {
            name: config.name.clone(),
            client: Client::new(config),
            key_tags,
            current: ArcSwapOption::empty(),
            cache: Mutex::default(),
            health: Mutex::new(Err(TransformError::NotPolled)),
        }
    }

    /// The result of the last status poll.
    pub fn health(&self) -> Result<(), TransformError> {
        self.health.lock().clone()
    }

    /// The prefix of values encrypted by this provider.
    pub fn prefix(&self) -> String {
        format!("{PREFIX}{}:", self.name)
    }

    /// The tag of the key that writes currently use.
    pub fn write_key_tag(&self) -> Option<KeyTag> {
        self.current.load().as_ref().map(|current| current.key_tag)
    }

    /// Polls the plugin's status until the future is dropped. Calls `recovered` when undecryptable values are worth
    /// retrying: after the plugin becomes healthy again, or after it failed to decrypt seeds while healthy. The latter
    /// backs off exponentially, because the key may be permanently lost.
    pub async fn watch(&self, recovered: impl Fn()) {
        let mut rounds_with_failures = 0u64;
        // Retry quickly at first, since the plugin may start just after the front-end.
        let mut retry = POLL_FIRST_RETRY;
        loop {
            let was_healthy = self.health().is_ok();
            tokio::time::sleep(if was_healthy { POLL_HEALTHY } else { retry }).await;
            retry = if was_healthy { POLL_FIRST_RETRY } else { (retry * 2).min(POLL_UNHEALTHY) };
            if self.poll().await.is_err() {
                continue;
            }
            rounds_with_failures = if self.has_failures() { rounds_with_failures + 1 } else { 0 };
            if !was_healthy || rounds_with_failures.is_power_of_two() {
                self.clear_failures();
                recovered();
            }
        }
    }

    fn has_failures(&self) -> bool {
        self.cache.lock().values().any(|entry| matches!(entry, CacheEntry::Failed { .. }))
    }

    fn clear_failures(&self) {
        self.cache.lock().retain(|_, entry| matches!(entry, CacheEntry::Decrypted(_)));
    }

    /// Polls the status once, and generates a new seed if the plugin's key has changed.
    pub async fn poll(&self) -> Result<(), TransformError> {
        let result = self.try_poll().await.map_err(|error| {
            let error = TransformError::Unhealthy { provider: self.name.clone(), source: Box::new(error) };
            tracing::warn!(%error, "KMS plugin failed its status check; retrying");
            error
        });
        self.health.lock().clone_from(&result);
        result
    }

    async fn try_poll(&self) -> Result<(), TransformError> {
        // Measured from before the call, because operators rely on this upper bound when they rotate keys.
        let expires = Instant::now() + SEED_TTL;
        let status = self.client.status().await?;
        if status.healthz != "ok" {
            return Err(TransformError::Invalid(format!("got unexpected healthz status: {}", status.healthz)));
        }
        if !matches!(status.version.as_str(), "v2" | "v2beta1") {
            return Err(TransformError::Invalid(format!("expected KMSv2 API version v2, got {}", status.version)));
        }
        envelope::check_key_id(&status.key_id)?;
        let current = self.current.load_full();
        if let Some(current) = current.filter(|current| current.envelope.key_id() == status.key_id) {
            self.current.store(Some(Arc::new(CurrentSeed { expires, ..CurrentSeed::clone(&current) })));
            return Ok(());
        }
        let seed: [u8; SEED_LEN] = rand::random();
        let response = self.client.encrypt(Bytes::copy_from_slice(&seed)).await?;
        if response.key_id != status.key_id {
            // The key is being rotated; the next poll picks up the new one.
            return Err(TransformError::Invalid(
                "the key ID of the Encrypt response differs from that of the Status response".to_owned(),
            ));
        }
        let envelope = Envelope::new(response)?;
        let dek_source = Arc::new(DekSource::new(&seed, true)?);
        self.cache_insert(envelope.id(), CacheEntry::Decrypted(dek_source.clone()));
        let key_tag = self.key_tags.tag_for(&format!("{}{}", self.prefix(), envelope.key_id()));
        tracing::info!(provider = self.name, "KMS seed renewed under the plugin's current key");
        self.current.store(Some(Arc::new(CurrentSeed { dek_source, envelope, key_tag, expires })));
        Ok(())
    }

    /// Encrypts `plaintext` and appends its envelope to `out`, without the prefix.
    pub fn encrypt(&self, plaintext: &[u8], aad: &[u8], out: &mut Vec<u8>) -> Result<(), TransformError> {
        let current = self.current.load();
        let Some(current) = current.as_ref() else {
            return Err(self.health().err().unwrap_or(TransformError::NoSeed));
        };
        if Instant::now() > current.expires {
            return Err(TransformError::SeedExpired(self.name.clone()));
        }
        current.envelope.append(current.dek_source.encrypt(&Nonce::random(), plaintext, aad)?, out);
        Ok(())
    }

    /// Decrypts a value from [`Kms::encrypt`] of any front-end. This never calls the plugin; see [`Kms::prepare`].
    pub fn decrypt(&self, ciphertext: &Bytes, aad: &[u8]) -> Result<(Vec<u8>, KeyTag), TransformError> {
        let (envelope, data) = Envelope::decode(ciphertext)?;
        let dek_source = match self.cache.lock().get(&envelope.id()) {
            Some(CacheEntry::Decrypted(dek_source)) => dek_source.clone(),
            Some(CacheEntry::Failed { error, .. }) => return Err(TransformError::Dek(error.clone())),
            None => return Err(TransformError::DekNotRequested),
        };
        let plaintext = dek_source.decrypt(&data, aad)?;
        Ok((plaintext, self.key_tags.tag_for(&format!("{}{}", self.prefix(), envelope.key_id()))))
    }

    /// Has the plugin decrypt a value's seed, unless it is cached.
    pub async fn prepare(&self, ciphertext: &Bytes) {
        let Ok((envelope, _)) = Envelope::decode(ciphertext) else { return };
        match self.cache.lock().get(&envelope.id()) {
            Some(CacheEntry::Decrypted(_)) => return,
            Some(CacheEntry::Failed { until, .. }) if Instant::now() < *until => return,
            _ => {}
        }
        // `decrypt` reports the failure.
        let _ = self.data_key(envelope).await;
    }

    /// Returns the DEK source that writes use, if a poll has succeeded.
    pub(crate) fn current_data_key(&self) -> Option<DataKey> {
        let current = self.current.load_full()?;
        Some(DataKey { dek_source: current.dek_source.clone(), envelope: current.envelope.clone() })
    }

    /// Returns a value's DEK source, from the cache or else from the plugin, even if it has just failed.
    pub(crate) async fn data_key(&self, envelope: Envelope) -> Result<DataKey, CallError> {
        let id = envelope.id();
        if let Some(CacheEntry::Decrypted(dek_source)) = self.cache.lock().get(&id) {
            return Ok(DataKey { dek_source: dek_source.clone(), envelope });
        }
        let decrypted = self.client.decrypt(envelope.clone().into_request()).await.and_then(|plaintext| {
            let invalid = |error: CipherError| CallError { message: error.to_string(), is_transient: false };
            DekSource::new(&plaintext, envelope.is_seed()).map(Arc::new).map_err(invalid)
        });
        let entry = match &decrypted {
            Ok(dek_source) => CacheEntry::Decrypted(dek_source.clone()),
            Err(error) => {
                tracing::warn!(provider = self.name, %error, "KMS plugin failed to decrypt a seed; values under it stay unreadable until it does");
                CacheEntry::Failed { error: error.clone(), until: Instant::now() + FAILURE_TTL }
            }
        };
        self.cache_insert(id, entry);
        decrypted.map(|dek_source| DataKey { dek_source, envelope })
    }

    fn cache_insert(&self, id: [u8; 32], entry: CacheEntry) {
        let mut cache = self.cache.lock();
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.clear();
            if let Some(current) = self.current.load().as_ref() {
                cache.insert(current.envelope.id(), CacheEntry::Decrypted(current.dek_source.clone()));
            }
        }
        cache.insert(id, entry);
    }
}

#[cfg(test)]
mod tests;
