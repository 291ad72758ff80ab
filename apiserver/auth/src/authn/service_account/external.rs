//! The client of an external JWT signer (`--service-account-signing-endpoint`), which holds the private keys.
//!
//! Every signature is an RPC. The public keys are refetched at the signer's refresh hint, and when a token has an
//! unknown key ID.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kuorum_diagnostics::record_background_failure;
use kuorum_platform::problems::Severity;
use kuorum_schema::Value;
use kuorum_schema::request::Dependency;
use metrics::{counter, gauge, histogram};
use serde::Deserialize;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;
use tonic::transport::Channel;

use super::keys::{Key, Keys};
use crate::jwt::{PublicKey, base64url};

/// The generated gRPC types.
pub mod proto {
    tonic::include_proto!("v1");
}
use proto::external_jwt_signer_client::ExternalJwtSignerClient;

/// The algorithms that the signer may use.
const ALGORITHMS: [&str; 7] = ["RS256", "ES256", "ES384", "ES512", "ML-DSA-44", "ML-DSA-65", "ML-DSA-87"];
const KEY_ID_BYTES_MAX: usize = 1024;
/// The timeout of one RPC.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The delay between connection attempts while the signer may be starting.
const START_INTERVAL: Duration = Duration::from_millis(100);
/// The delay after a failed key refresh, and the minimum interval between fetches for an unknown key ID.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_secs(1);
/// The smallest maximum token lifetime that the signer must support, in seconds.
const EXPIRATION_SECONDS_MIN: i64 = 600;

/// A failure of the external signer.
#[derive(Debug, thiserror::Error)]
pub enum SignerError {
    #[error("rpc error: code = {:?} desc = {}", .0.code(), .0.message())]
    Call(Box<tonic::Status>),
    #[error("the signer did not respond within {0:?}")]
    Timeout(Duration),
    /// The signer's response is invalid.
    #[error("{0}")]
    InvalidResponse(String),
}

impl SignerError {
    fn is_transient(&self) -> bool {
        match self {
            SignerError::Call(status) => status.code() == tonic::Code::Unavailable,
            SignerError::Timeout(_) => true,
            SignerError::InvalidResponse(_) => false,
        }
    }
}

impl From<tonic::Status> for SignerError {
    fn from(status: tonic::Status) -> Self {
        SignerError::Call(Box::new(status))
    }
}

fn invalid_response<T>(reason: impl Into<String>) -> Result<T, SignerError> {
    Err(SignerError::InvalidResponse(reason.into()))
}

/// Awaits an RPC, and records its duration.
async fn call<T>(method: &str, rpc: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> Result<T, SignerError> {
    let started = Instant::now();
    let result = match tokio::time::timeout(TIMEOUT, rpc).await {
        Ok(response) => response.map(tonic::Response::into_inner).map_err(SignerError::from),
        Err(_) => Err(SignerError::Timeout(TIMEOUT)),
    };
    let labels = [("method", format!("/v1.ExternalJWTSigner/{method}")), ("code", code(&result))];
    histogram!("apiserver_externaljwt_request_duration_seconds", &labels).record(started.elapsed());
    result
}

/// Returns the `code` label of a result, as grpc-go spells it. Upstream: `getErrorCode`.
fn code<T>(result: &Result<T, SignerError>) -> String {
    match result {
        Ok(_) => "OK".to_owned(),
        Err(SignerError::Call(status)) if status.code() == tonic::Code::Cancelled => "Canceled".to_owned(),
        Err(SignerError::Call(status)) => format!("{:?}", status.code()),
        Err(SignerError::Timeout(_)) => "DeadlineExceeded".to_owned(),
        Err(SignerError::InvalidResponse(_)) => "unknown-non-grpc".to_owned(),
    }
}

/// A client of the external signer.
pub struct ExternalSigner {
    client: ExternalJwtSignerClient<Channel>,
    keys: Arc<Keys>,
    fetched: Mutex<LastFetch>,
    /// Set once the signer has been reached.
    expiration_seconds_max: OnceCell<i64>,
}

/// The latest attempt to fetch the keys.
struct LastFetch {
    started: Instant,
    succeeded: bool,
    next_refresh: Instant,
}

impl ExternalSigner {
    /// Creates a client that stores the public keys in `keys`. The signer need not be running yet.
    pub fn new(channel: Channel, keys: Arc<Keys>) -> Self {
        let client = ExternalJwtSignerClient::new(channel);
        let now = Instant::now();
        let fetched = Mutex::new(LastFetch { started: now, succeeded: false, next_refresh: now });
        ExternalSigner {
            client,
            keys,
            fetched,
            expiration_seconds_max: OnceCell::new(),
        }
    }

    /// Waits for the signer to start and fetches its keys. Returns the maximum token lifetime in seconds.
    pub async fn connect(&self) -> Result<i64, SignerError> {
        loop {
            match self.expiration_seconds_max().await {
                Err(error) if error.is_transient() => tokio::time::sleep(START_INTERVAL).await,
                result => return result,
            }
        }
    }

    /// Returns the maximum token lifetime in seconds. Fails until the signer has been reached once.
    pub async fn expiration_seconds_max(&self) -> Result<i64, SignerError> {
        self.expiration_seconds_max
            .get_or_try_init(|| self.try_connect())
            .await
            .copied()
    }

    async fn try_connect(&self) -> Result<i64, SignerError> {
        let metadata = call("Metadata", self.client.clone().metadata(proto::MetadataRequest {})).await?;
        let expiration_seconds_max = metadata.max_token_expiration_seconds;
        if expiration_seconds_max < EXPIRATION_SECONDS_MIN {
            return invalid_response(format!(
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

    /// Signs `claims` and returns the token.
    pub async fn sign(&self, claims: &Value) -> Result<String, SignerError> {
        let result = self.try_sign(claims).await;
        counter!("apiserver_externaljwt_sign_request_total", "code" => code(&result)).increment(1);
        result
    }

    async fn try_sign(&self, claims: &Value) -> Result<String, SignerError> {
        let payload = base64url(claims.to_string().as_bytes());
        let request = proto::SignJwtRequest { claims: payload.clone() };
        let response = call("Sign", self.client.clone().sign(request)).await?;
        let id = key_id(&response.header)?;
        if !self.is_known(&id) {
            self.fetch_unless_started_after(Instant::now()).await?;
        }

        if self.keys.all().iter().any(|key| key.key.id() == id && !key.is_published) {
            return invalid_response(format!(
                "while validating header: key used for signing JWT (kid: {id}) is excluded from OIDC discovery docs"
            ));
        }
        if response.signature.is_empty() {
            return invalid_response("empty signature returned");
        }
        Ok(format!("{}.{payload}.{}", response.header, response.signature))
    }

    /// Refetches the keys if the key ID of a client's token is unknown. Such fetches are shared and spaced out, so that
    /// forged key IDs cannot flood the signer.
    pub async fn ensure_key(&self, id: &str) {
        if self.is_known(id) {
            return;
        }

        let asked = Instant::now();
        let last = self.fetched.lock().await.started;
        if last < asked {
            tokio::time::sleep_until(last + UNKNOWN_KEY_INTERVAL).await;
        }
        if let Err(error) = self.fetch_unless_started_after(asked).await {
            tracing::debug!(%error, "token with an unknown key is rejected");
        }
    }

    fn is_known(&self, id: &str) -> bool {
        self.keys.all().iter().any(|key| key.key.id() == id)
    }

    /// Makes the keys at least as recent as `time`. Concurrent callers share one fetch.
    async fn fetch_unless_started_after(&self, time: Instant) -> Result<(), SignerError> {
        let mut fetched = self.fetched.lock().await;
        if fetched.started <= time {
            return self.fetch(&mut fetched).await.inspect_err(|error| {
                tracing::error!(%error, "external signer did not return its keys; tokens with unknown keys are rejected");
            });
        }

        if fetched.succeeded {
            Ok(())
        } else {
            invalid_response("the signer did not return its keys")
        }
    }

    /// Refreshes the keys periodically. Never returns.
    pub async fn run_key_refresh(&self) {
        loop {
            let next = self.fetched.lock().await.next_refresh;
            tokio::time::sleep_until(next).await;
            let mut fetched = self.fetched.lock().await;
            if Instant::now() < fetched.next_refresh {
                continue;
            }
            if let Err(error) = self.fetch(&mut fetched).await {
                tracing::error!(%error, "external signer did not return its keys; keeping the old ones");
                record_background_failure(Dependency::TokenSigner, Severity::Problem, &error);
                fetched.next_refresh = Instant::now() + RETRY_INTERVAL;
            }
        }
    }

    async fn fetch(&self, fetched: &mut LastFetch) -> Result<(), SignerError> {
        fetched.started = Instant::now();
        fetched.succeeded = false;
        let result = self.replace_keys().await;
        counter!("apiserver_externaljwt_fetch_keys_request_total", "code" => code(&result)).increment(1);
        fetched.next_refresh = fetched.started + result?;
        fetched.succeeded = true;
        gauge!("apiserver_externaljwt_fetch_keys_success_timestamp").set(UNIX_EPOCH.elapsed().unwrap_or_default());
        Ok(())
    }

    /// Replaces the keys with the signer's, and returns the time until the next refresh.
    async fn replace_keys(&self) -> Result<Duration, SignerError> {
        let response = call("FetchKeys", self.client.clone().fetch_keys(proto::FetchKeysRequest {})).await?;
        let Some(refresh) = u64::try_from(response.refresh_hint_seconds).ok().filter(|seconds| *seconds > 0) else {
            return invalid_response(format!("found invalid refresh hint ({}s)", response.refresh_hint_seconds));
        };
        if response.keys.is_empty() {
            return invalid_response("found no keys");
        }

        self.keys
            .replace(response.keys.into_iter().map(parse_key).collect::<Result<_, _>>()?);
        if let Some(proto::Timestamp { seconds, nanos }) = response.data_timestamp {
            gauge!("apiserver_externaljwt_fetch_keys_data_timestamp").set(seconds as f64 + f64::from(nanos) / 1e9);
        }
        Ok(Duration::from_secs(refresh.min(REFRESH_SECONDS_MAX)))
    }
}

/// Keys are refreshed at least once a day, whatever the signer's hint.
const REFRESH_SECONDS_MAX: u64 = 24 * 60 * 60;

fn parse_key(key: proto::Key) -> Result<Key, SignerError> {
    let id = key.key_id;
    if id.is_empty() || id.len() > KEY_ID_BYTES_MAX {
        return invalid_response(format!("found invalid public key id {id:?}"));
    }

    match PublicKey::from_der(&key.key, &id) {
        Ok(public) => Ok(Key { key: public, is_published: !key.exclude_from_oidc_discovery }),
        Err(error) => invalid_response(format!("while parsing external public keys: {error}")),
    }
}

/// Validates a JWT header and returns its key ID.
fn key_id(header: &str) -> Result<String, SignerError> {
    #[derive(Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Header {
        alg: String,
        kid: String,
        typ: String,
    }

    let invalid = |reason: String| SignerError::InvalidResponse(format!("while validating header: {reason}"));
    let json = URL_SAFE_NO_PAD
        .decode(header)
        .map_err(|e| invalid(format!("while unwrapping header: {e}")))?;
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
