//! A signer outside of the server (`--service-account-signing-endpoint`), which keeps its keys to itself.
//!
//! It is asked for each signature. The public keys are fetched again when it says so, and when a token names one that is
//! not known yet.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;
use tonic::transport::Channel;

use super::keys::{Key, Keys};
use crate::jwt::{PublicKey, base64url};

/// The signer's messages.
pub mod proto {
    tonic::include_proto!("v1");
}
use proto::external_jwt_signer_client::ExternalJwtSignerClient;

/// Algorithms that it may sign with.
const ALGORITHMS: [&str; 4] = ["RS256", "ES256", "ES384", "ES512"];
const KEY_ID_BYTES_MAX: usize = 1024;
/// Of one call.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Between two attempts to reach a signer that may be starting.
const START_INTERVAL: Duration = Duration::from_millis(100);
/// Between two attempts to fetch keys when the first one failed, or when a token names a key that does not exist.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest life of tokens that it must allow, in seconds.
const EXPIRATION_SECONDS_MIN: i64 = 600;

/// Why the signer cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    #[error("rpc error: code = {:?} desc = {}", .0.code(), .0.message())]
    Call(Box<tonic::Status>),
    #[error("the signer did not answer within {0:?}")]
    Timeout(Duration),
    /// It answers what no signer should.
    #[error("{0}")]
    Answer(String),
}

impl SignerError {
    fn is_transient(&self) -> bool {
        match self {
            SignerError::Call(status) => status.code() == tonic::Code::Unavailable,
            SignerError::Timeout(_) => true,
            SignerError::Answer(_) => false,
        }
    }
}

impl From<tonic::Status> for SignerError {
    fn from(status: tonic::Status) -> Self {
        SignerError::Call(Box::new(status))
    }
}

fn wrong<T>(why: impl Into<String>) -> Result<T, SignerError> {
    Err(SignerError::Answer(why.into()))
}

/// The signer.
pub struct ExternalSigner {
    client: ExternalJwtSignerClient<Channel>,
    keys: Arc<Keys>,
    /// When the keys were fetched last, and when they should be fetched again.
    fetched: Mutex<(Instant, Instant)>,
    /// Set once the signer has been reached.
    expiration_seconds_max: OnceCell<i64>,
}

impl ExternalSigner {
    /// A signer that need not run yet. It fills `keys`.
    pub fn new(channel: Channel, keys: Arc<Keys>) -> Self {
        let (client, now) = (ExternalJwtSignerClient::new(channel), Instant::now());
        ExternalSigner { client, keys, fetched: Mutex::new((now, now)), expiration_seconds_max: OnceCell::new() }
    }

    /// Waits for the signer to start, and fetches its keys. Returns the longest lifetime of a token, in seconds.
    pub async fn connect(&self) -> Result<i64, SignerError> {
        loop {
            match self.expiration_seconds_max().await {
                Err(error) if error.is_transient() => tokio::time::sleep(START_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }

    /// The longest lifetime of a token, in seconds. Fails while the signer has never been reached.
    pub async fn expiration_seconds_max(&self) -> Result<i64, SignerError> {
        self.expiration_seconds_max.get_or_try_init(|| self.try_connect()).await.copied()
    }

    async fn try_connect(&self) -> Result<i64, SignerError> {
        let answered = tokio::time::timeout(TIMEOUT, self.client.clone().metadata(proto::MetadataRequest {})).await;
        let metadata = answered.map_err(|_| SignerError::Timeout(TIMEOUT))??.into_inner();
        let expiration_seconds_max = metadata.max_token_expiration_seconds;
        if expiration_seconds_max < EXPIRATION_SECONDS_MIN {
            return wrong(format!(
                "max token life supported by external-jwt-signer ({expiration_seconds_max}s) is less than acceptable (min {EXPIRATION_SECONDS_MIN}s)"
            ));
        }
        self.fetch(&mut *self.fetched.lock().await).await?;
        Ok(expiration_seconds_max)
    }

    /// Whether tokens can be verified.
    pub fn has_keys(&self) -> bool {
        !self.keys.all().is_empty()
    }

    /// A token of these claims.
    pub async fn sign(&self, claims: &Value) -> Result<String, SignerError> {
        let payload = base64url(claims.to_string().as_bytes());
        let request = proto::SignJwtRequest { claims: payload.clone() };
        let answered = tokio::time::timeout(TIMEOUT, self.client.clone().sign(request)).await;
        let answer = answered.map_err(|_| SignerError::Timeout(TIMEOUT))??.into_inner();
        let id = key_id(&answer.header)?;
        if answer.signature.is_empty() {
            return wrong("empty signature returned");
        }
        self.look_for(&id).await;
        if self.keys.all().iter().any(|key| key.key.id() == id && !key.is_published) {
            return wrong(format!("key used for signing JWT (kid: {id}) is excluded from OIDC discovery docs"));
        }
        Ok(format!("{}.{payload}.{}", answer.header, answer.signature))
    }

    /// Fetches the keys if this one is not there. Whoever makes up ids cannot make the server ask all the time.
    pub async fn look_for(&self, id: &str) {
        let is_known = || self.keys.all().iter().any(|key| key.key.id() == id);
        if is_known() {
            return;
        }
        let mut fetched = self.fetched.lock().await;
        if is_known() || fetched.0.elapsed() < SEARCH_INTERVAL {
            return;
        }
        if let Err(error) = self.fetch(&mut fetched).await {
            tracing::error!(%error, "external signer did not return its keys; tokens with unknown keys are refused");
        }
    }

    /// Keeps the keys up to date. Never returns.
    pub async fn keep_keys(&self) {
        loop {
            let next = self.fetched.lock().await.1;
            tokio::time::sleep_until(next).await;
            let mut fetched = self.fetched.lock().await;
            if Instant::now() < fetched.1 {
                continue;
            }
            if let Err(error) = self.fetch(&mut fetched).await {
                tracing::error!(%error, "external signer did not return its keys; keeping the old ones");
                fetched.1 = Instant::now() + RETRY_INTERVAL;
            }
        }
    }

    async fn fetch(&self, fetched: &mut (Instant, Instant)) -> Result<(), SignerError> {
        fetched.0 = Instant::now();
        let answered = tokio::time::timeout(TIMEOUT, self.client.clone().fetch_keys(proto::FetchKeysRequest {})).await;
        let answer = answered.map_err(|_| SignerError::Timeout(TIMEOUT))??.into_inner();
        let Some(refresh) = u64::try_from(answer.refresh_hint_seconds).ok().filter(|seconds| *seconds > 0) else {
            return wrong(format!("found invalid refresh hint ({}s)", answer.refresh_hint_seconds));
        };
        if answer.keys.is_empty() {
            return wrong("found no keys");
        }
        self.keys.replace(answer.keys.into_iter().map(read).collect::<Result<_, _>>()?);
        fetched.1 = fetched.0 + Duration::from_secs(refresh.min(REFRESH_SECONDS_MAX));
        Ok(())
    }
}

/// However long the signer thinks that its keys stay, they are looked at once a day.
const REFRESH_SECONDS_MAX: u64 = 24 * 60 * 60;

fn read(key: proto::Key) -> Result<Key, SignerError> {
    let id = key.key_id;
    if id.is_empty() || id.len() > KEY_ID_BYTES_MAX {
        return wrong(format!("found invalid public key id {id:?}"));
    }
    match PublicKey::from_der(&key.key, &id) {
        Ok(public) => Ok(Key { key: public, is_published: !key.exclude_from_oidc_discovery }),
        Err(error) => wrong(format!("while parsing external public keys: {error}")),
    }
}

/// The id of the key that signed, if the header is as it should be.
fn key_id(header: &str) -> Result<String, SignerError> {
    #[derive(Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Header {
        alg: String,
        kid: String,
        typ: String,
    }
    let invalid = |why: String| SignerError::Answer(format!("while validating header: {why}"));
    let json = URL_SAFE_NO_PAD.decode(header).map_err(|e| invalid(format!("while unwrapping header: {e}")))?;
    let header: Header =
        serde_json::from_slice(&json).map_err(|e| invalid(format!("while parsing header JSON: {e}")))?;
    if header.typ != "JWT" {
        return Err(invalid("bad type".to_owned()));
    }
    if header.kid.is_empty() {
        return Err(invalid("key id missing".to_owned()));
    }
    if header.kid.len() > KEY_ID_BYTES_MAX {
        return Err(invalid("key id longer than 1 kb".to_owned()));
    }
    if !ALGORITHMS.contains(&header.alg.as_str()) {
        return Err(invalid(format!("bad signing algorithm {:?}", header.alg)));
    }
    Ok(header.kid)
}

#[cfg(test)]
mod tests;
