//! Fetches and caches an OIDC issuer's discovery document and signing keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use kuorum_certificates::Roots;
use kuorum_diagnostics::steps::Step;
use kuorum_outbound::egress::Network;
use kuorum_outbound::{CallError, Client, LoadError, Pem, Route, TrustError};
use kuorum_schema::Value;
use kuorum_schema::request::{Dependency, GuardError, Undecided};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::fetches::Fetches;
use crate::jwt::{Jwt, PublicKey};

/// The timeout of a request to the issuer.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum interval between key fetches, however many tokens have unknown keys.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);

/// Why an issuer's keys are not available, or do not verify a token.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("{url}: {source}")]
    Fetch { url: String, source: CallError },
    #[error("oidc: issuer did not match the issuer returned by provider, expected {expected:?} got {got:?}")]
    WrongIssuer { expected: String, got: String },
    #[error("the issuer's document has no jwks_uri")]
    NoKeysUrl,
    #[error("{0}: no keys")]
    NoKeys(String),
    #[error("authenticator not initialized")]
    NotInitialized,
    #[error("fetching keys {0}")]
    Refetch(#[source] Box<ProviderError>),
    #[error("failed to verify id token signature")]
    Signature,
}

pub struct Provider {
    issuer: String,
    discovery_url: String,
    ca_pem: Option<String>,
    network: Option<Network>,
    client: Client,
    keys: ArcSwapOption<Keys>,
    has_failed_discovery: AtomicBool,
    /// The time of the last key fetch. The lock is held while fetching.
    fetched: Mutex<Option<Instant>>,
    pub fetches: Fetches,
}

struct Keys {
    url: String,
    keys: Vec<PublicKey>,
}

impl Provider {
    /// Creates a provider. `ca_pem` is the CA bundle; without it the system roots are trusted.
    pub fn new(
        issuer: &str,
        discovery_url: Option<&str>,
        ca_pem: Option<&str>,
        network: Option<Network>,
    ) -> Result<Self, TrustError> {
        let discovery_url = discovery_url.map_or_else(
            || format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')),
            str::to_owned,
        );

        let roots = match ca_pem {
            Some(pem) => {
                let invalid = |reason| LoadError::Ca { ca: Pem::Text(pem.into()), reason };
                Arc::new(Roots::from_pem(pem.as_bytes()).map_err(invalid)?)
            }
            None => Roots::system(),
        };

        let client = Client::anonymous(Route { network, ..Route::DIRECT }, &discovery_url, Some(roots))?;
        Ok(Provider {
            issuer: issuer.to_owned(),
            discovery_url,
            ca_pem: ca_pem.map(str::to_owned),
            network,
            client,
            keys: ArcSwapOption::empty(),
            has_failed_discovery: AtomicBool::new(false),
            fetched: Mutex::new(None),
            fetches: Fetches::default(),
        })
    }

    /// Returns a provider for another issuer, with the same CA and egress settings.
    pub fn for_issuer(&self, issuer: &str) -> Result<Self, TrustError> {
        Self::new(issuer, None, self.ca_pem.as_deref(), self.network)
    }

    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    pub fn dependency(&self) -> Dependency {
        Dependency::OidcIssuer(self.issuer.clone())
    }

    /// Fails without keys. That is the issuer's failure only after an attempt to fetch them.
    pub fn check_initialized(&self) -> Result<(), GuardError> {
        match self.keys.load().is_some() {
            true => Ok(()),
            false if self.has_failed_discovery.load(Ordering::Relaxed) => {
                Err(ProviderError::NotInitialized.to_string().into())
            }
            false => Err(Undecided::Unavailable(
                self.dependency().into(),
                "the keys of the token's issuer are not loaded yet".to_owned(),
            )
            .into()),
        }
    }

    /// Fetches the issuer's discovery document and then its keys.
    pub async fn discover(&self) -> Result<(), ProviderError> {
        self.load_keys()
            .await
            .inspect_err(|_| self.has_failed_discovery.store(true, Ordering::Relaxed))
    }

    async fn load_keys(&self) -> Result<(), ProviderError> {
        let document = self.fetch(&self.discovery_url).await?;
        let issuer = document["issuer"].as_str().unwrap_or_default();
        if issuer != self.issuer {
            return Err(ProviderError::WrongIssuer { expected: self.issuer.clone(), got: issuer.to_owned() });
        }

        let url = document["jwks_uri"].as_str().ok_or(ProviderError::NoKeysUrl)?;
        let keys = self.fetch_keys(url).await?;
        self.keys.store(Some(Arc::new(Keys { url: url.to_owned(), keys })));
        *self.fetched.lock().await = Some(Instant::now());
        Ok(())
    }

    /// Verifies a token's signature and returns its payload. Refetches the keys if none of the cached ones matches.
    pub async fn verify(&self, jwt: &Jwt<'_>) -> Result<Vec<u8>, ProviderError> {
        let cached = self.keys.load_full().ok_or(ProviderError::NotInitialized)?;
        if let Some(payload) = verify_with(jwt, &cached) {
            return Ok(payload);
        }

        let _step = Step::Call(self.dependency()).begin();
        let asked = Instant::now();
        let mut fetched = self.fetched.lock().await;

        // The issuer may have published the key since the last fetch. Our rate limit is no reason to reject the token.
        let names_new_key = !cached.keys.iter().any(|key| jwt.matches_key_id(key.id()));
        if let Some(last) = fetched.filter(|last| names_new_key && *last < asked) {
            tokio::time::sleep_until(last + FETCH_INTERVAL).await;
        }

        // Another task may have fetched the keys while this one waited for the lock.
        let mut current = self.keys.load_full().ok_or(ProviderError::NotInitialized)?;
        if Arc::ptr_eq(&cached, &current) && fetched.is_none_or(|at| at.elapsed() >= FETCH_INTERVAL) {
            *fetched = Some(Instant::now());
            let keys = self
                .fetch_keys(&cached.url)
                .await
                .map_err(|e| ProviderError::Refetch(Box::new(e)))?;
            current = Arc::new(Keys { url: cached.url.clone(), keys });
            self.keys.store(Some(current.clone()));
        }

        drop(fetched);
        verify_with(jwt, &current).ok_or(ProviderError::Signature)
    }

    /// Fetches the token from a distributed claim's endpoint.
    pub async fn fetch_claim(&self, url: &str, access_token: Option<&str>) -> Result<String, GuardError> {
        // With an owner of their own, these calls leave room for the fetches of keys.
        let response = self
            .client
            .get_url("distributed claims", url, access_token, FETCH_TIMEOUT)
            .await;
        let response = response.map_err(|error| GuardError::<CallError>::from(error).map(|error| error.to_string()))?;
        String::from_utf8(response.trim_ascii().to_vec())
            .map_err(|_| "could not decode distributed claim response".to_owned().into())
    }

    async fn fetch(&self, url: &str) -> Result<Value, ProviderError> {
        let document = self.client.get_object(url, FETCH_TIMEOUT).await;
        document.map_err(|source| ProviderError::Fetch { url: url.to_owned(), source })
    }

    async fn fetch_keys(&self, url: &str) -> Result<Vec<PublicKey>, ProviderError> {
        let set = self.fetch(url).await;
        self.fetches.observe(set.as_ref().ok().filter(|set| set["keys"].is_array()));
        let set = set?;
        let mut keys = Vec::new();

        for jwk in set["keys"].as_array().ok_or_else(|| ProviderError::NoKeys(url.to_owned()))? {
            match PublicKey::from_jwk(jwk) {
                Ok(Some(key)) => keys.push(key),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(issuer = self.issuer, %error, "OIDC issuer publishes an unusable key; skipping that key")
                }
            }
        }
        Ok(keys)
    }
}

fn verify_with(jwt: &Jwt<'_>, cached: &Keys) -> Option<Vec<u8>> {
    let candidates = cached.keys.iter().filter(|key| jwt.matches_key_id(key.id()));
    candidates.filter_map(|key| jwt.verify(key).ok()).next().map(<[u8]>::to_vec)
}
