//! The KMS v2 provider. The front-end generates a seed and the plugin encrypts it. Every value encrypted with that seed
//! carries the encrypted seed.
//!
//! The plugin's status is polled continuously, and a new seed is generated when its key changes. While the plugin is
//! unavailable, the current seed stays valid for [`SEED_TTL`]. After that writes fail, but reads continue.

mod client;
mod dek_source;
mod envelope;
mod seeds;

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use kuorum_platform::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::KmsConfig;
use crate::error::{CallError, TransformError};
use crate::key_tag::{KeyTag, KeyTags};
use crate::nonce::Nonce;
use crate::seed::SEED_LEN;
use client::Client;
use dek_source::DekSource;
pub(crate) use envelope::Envelope;
use seeds::Seeds;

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

/// A KMS plugin, its current seed, and the cache of decrypted seeds.
pub struct Kms {
    name: String,
    client: Client,
    key_tags: Arc<KeyTags>,
    current: ArcSwapOption<CurrentSeed>,
    seeds: Seeds,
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
    /// Creates the provider. The plugin is not contacted before [`Kms::poll`]. `arrivals` is notified when values that
    /// could not be decrypted are worth another attempt.
    pub fn new(config: &KmsConfig, key_tags: Arc<KeyTags>, arrivals: watch::Sender<()>) -> Self {
        let client = Client::new(config);
        Kms {
            name: config.name.clone(),
            seeds: Seeds::new(&config.name, client.clone(), arrivals),
            client,
            key_tags,
            current: ArcSwapOption::empty(),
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

    /// Polls the plugin's status until the future is dropped.
    pub async fn watch(&self) {
        // Retry quickly at first, since the plugin may start just after the front-end.
        let mut backoff = Backoff::doubling(POLL_FIRST_RETRY, POLL_UNHEALTHY);
        loop {
            if self.health().is_ok() {
                tokio::time::sleep(POLL_HEALTHY).await;
                backoff.reset();
            } else {
                tokio::time::sleep(backoff.delay()).await;
                backoff.grow();
            }

            // `health` has the result.
            let _ = self.poll().await;
        }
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
            self.current
                .store(Some(Arc::new(CurrentSeed { expires, ..CurrentSeed::clone(&current) })));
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
        let dek_source = Arc::new(DekSource::from_seed(&seed)?);
        self.seeds.insert(&envelope, dek_source.clone());
        let key_tag = self.key_tags.tag_for(&format!("{}{}", self.prefix(), envelope.key_id()));
        tracing::info!(provider = self.name, "KMS seed renewed under the plugin's current key");
        self.current
            .store(Some(Arc::new(CurrentSeed { dek_source, envelope, key_tag, expires })));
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

        current
            .envelope
            .append(current.dek_source.encrypt(&Nonce::random(), plaintext, aad)?, out);
        Ok(())
    }

    /// Decrypts a value from [`Kms::encrypt`] of any front-end. This never calls the plugin; see [`Kms::prepare`].
    pub fn decrypt(&self, ciphertext: &Bytes, aad: &[u8]) -> Result<(Vec<u8>, KeyTag), TransformError> {
        let (envelope, data) = Envelope::decode(ciphertext)?;
        let dek_source = self
            .seeds
            .get(&envelope)
            .ok_or(TransformError::DekPending)?
            .map_err(TransformError::Dek)?;
        let plaintext = dek_source.decrypt(&data, aad)?;
        Ok((plaintext, self.key_tags.tag_for(&format!("{}{}", self.prefix(), envelope.key_id()))))
    }

    /// Has the plugin decrypt a value's seed, unless it is cached. The future ends with the first call for that seed,
    /// or when that has lasted for `timeout`.
    pub fn prepare(&self, ciphertext: &Bytes, timeout: Duration) -> Option<impl Future<Output = ()> + use<>> {
        self.seeds.request(&Envelope::decode(ciphertext).ok()?.0, timeout)
    }

    /// Returns the DEK source that writes use, if a poll has succeeded.
    pub(crate) fn current_data_key(&self) -> Option<DataKey> {
        let current = self.current.load_full()?;
        Some(DataKey {
            dek_source: current.dek_source.clone(),
            envelope: current.envelope.clone(),
        })
    }

    /// Returns a value's DEK source, from the cache or else from the plugin, even if it has just failed.
    pub(crate) async fn data_key(&self, envelope: Envelope) -> Result<DataKey, CallError> {
        let dek_source = match self.seeds.get(&envelope) {
            Some(Ok(cached)) => cached,
            _ => self.client.decrypt_seed(&envelope).await?,
        };
        self.seeds.insert(&envelope, dek_source.clone());
        Ok(DataKey { dek_source, envelope })
    }
}

#[cfg(test)]
mod tests;
