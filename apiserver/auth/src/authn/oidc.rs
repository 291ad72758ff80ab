//! Authenticates OpenID Connect ID tokens, as configured by the `--oidc-*` flags or an AuthenticationConfiguration.
//!
//! An issuer's keys are fetched at startup, and again when a token has an unknown key ID.

mod claims;
mod config;
mod fetches;
mod mapping;
mod provider;

#[cfg(test)]
mod tests;

use std::time::Duration;

use kuorum_diagnostics::record_background_failure;
use kuorum_platform::problems::Severity;
use kuorum_schema::request::user::User;
use kuorum_schema::request::{Cause, GuardError};
use kuorum_schema::{Map, Value, codec};

use super::{Authenticated, AuthnError, AuthnResult};
use crate::jwt::{Jwt, LEEWAY_SECONDS, has_passed};
use claims::Registered;
use provider::{Provider, ProviderError};

pub use config::{AnonymousSpec, AuthenticationConfiguration, ConfigError, Flags, JwtSpec};
pub use mapping::{ClaimRule, Mapping, Mappings, UserRule};

/// The delay before discovery is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The authenticator for one issuer.
pub struct Oidc {
    spec: JwtSpec,
    provider: Provider,
}

/// Why a token is not valid.
struct Rejection(Cause, String);

impl From<String> for Rejection {
    fn from(reason: String) -> Self {
        Rejection(Cause::Credentials, reason)
    }
}

impl Oidc {
    /// Creates the authenticator. Nothing is fetched until [`Oidc::initialize`] is called.
    pub fn new(spec: JwtSpec) -> Result<Self, ConfigError> {
        let provider = Provider::new(
            &spec.issuer_url,
            spec.discovery_url.as_deref(),
            spec.certificate_authority.as_deref(),
            spec.network,
        )
        .map_err(|source| ConfigError::Issuer { url: spec.issuer_url.clone(), source })?;
        Ok(Oidc { spec, provider })
    }

    /// Fetches the issuer's discovery document and keys, retrying until it succeeds.
    pub async fn initialize(&self) {
        while let Err(error) = self.provider.discover().await {
            tracing::error!(issuer = self.spec.issuer_url, %error, "OIDC issuer cannot be reached; its tokens are rejected until a retry succeeds");
            record_background_failure(self.provider.dependency(), Severity::Problem, &error);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Like [`Oidc::initialize`], with one attempt.
    pub async fn discover(&self) -> Result<(), String> {
        self.provider
            .discover()
            .await
            .map_err(|error| format!("the issuer {}: {error}", self.spec.issuer_url))
    }

    /// Sets the gauges of the issuer's key fetches in the current recorder.
    pub fn record_metrics(&self) {
        self.provider.fetches.record_metrics(&self.spec.issuer_url);
    }

    /// Authenticates a token. Returns `Ok(None)` if it is not from this issuer.
    pub async fn authenticate(&self, token: &str, now: i64) -> AuthnResult {
        let Some(jwt) = Jwt::parse(token) else { return Ok(None) };
        if jwt
            .unverified_issuer()
            .is_none_or(|issuer| canonical_issuer(&issuer) != self.spec.issuer_url)
        {
            return Ok(None);
        }

        let invalid = |reason: String| AuthnError::invalid(format!("oidc: {reason}"));
        let of_issuer = |error: GuardError, context: &str| {
            AuthnError::of_guard(self.provider.dependency(), error.map(|e| format!("oidc: {context}{e}")))
        };
        self.provider.check_initialized().map_err(|error| of_issuer(error, ""))?;

        let verified = self.verify(&self.provider, &jwt, now).await;
        let (mut claims, registered) =
            verified.map_err(|Rejection(cause, e)| AuthnError::Invalid(cause, format!("oidc: verify token: {e}")))?;
        self.resolve_distributed_claims(&mut claims, &registered, now)
            .await
            .map_err(|error| of_issuer(error, "could not expand distributed claims: "))?;

        let user = self.map_user(claims).map_err(invalid)?;
        Ok(Some(Authenticated {
            expires: Some(registered.expires),
            ..Authenticated::new(user.authenticated())
        }))
    }

    /// Verifies a token's signature, issuer, audience and validity period, and returns its claims.
    async fn verify(&self, provider: &Provider, jwt: &Jwt<'_>, now: i64) -> Result<(Map, Registered), Rejection> {
        if !self.spec.signing_algorithms.iter().any(|a| a == jwt.algorithm()) {
            let expected = &self.spec.signing_algorithms;
            let got = jwt.algorithm();
            return Err(
                format!("oidc: malformed jwt: unexpected signature algorithm {got:?}; expected {expected:?}").into()
            );
        }

        let payload = provider.verify(jwt).await.map_err(|error| {
            // Fetches have a rate limit, so most tokens with a new key do not see the failure of one.
            let is_of_issuer = !matches!(error, ProviderError::Signature) || provider.fetches.has_last_failed();
            let cause = if is_of_issuer {
                provider.dependency().into()
            } else {
                Cause::Credentials
            };
            Rejection(cause, format!("failed to verify signature: {error}"))
        })?;
        let Ok(Value::Object(claims)) = codec::parse(&payload) else {
            return Err("oidc: failed to unmarshal claims".to_owned().into());
        };
        let registered = Registered::read(&claims)?;
        let Registered { issuer, audiences, expires, not_before, .. } = &registered;
        if canonical_issuer(issuer) != provider.issuer() {
            let expected = provider.issuer();
            return Err(
                format!("oidc: id token issued by a different provider, expected {expected:?} got {issuer:?}").into()
            );
        }

        if has_passed(*expires, now) {
            let at = kuorum_schema::time::Timestamp { seconds: (*expires).max(0), nanos: 0 }.to_rfc3339();
            return Err(format!("oidc: token is expired (Token Expiry: {at})").into());
        }
        if not_before.is_some_and(|at| now.saturating_add(LEEWAY_SECONDS) < at) {
            return Err("oidc: current time is before the nbf (not before) time".to_owned().into());
        }

        if !audiences.iter().any(|a| self.spec.audiences.contains(a)) {
            let expected = &self.spec.audiences;
            return Err(format!("oidc: expected audience in {expected:?} got {audiences:?}").into());
        }
        Ok((claims, registered))
    }

    /// Resolves a distributed groups claim (OpenID Connect Core, section 5.6.2).
    async fn resolve_distributed_claims(
        &self,
        claims: &mut Map,
        registered: &Registered,
        now: i64,
    ) -> Result<(), GuardError> {
        let Some(claim) = self.spec.mappings.groups_claim() else {
            return Ok(());
        };
        if claims.contains_key(claim) {
            return Ok(());
        }
        if claims.contains_key("_claim_names") && !claims.contains_key("_claim_sources") {
            return Err("oidc: no claim sources".to_owned().into());
        }
        let Some(source) = registered.source_of(claim) else { return Ok(()) };

        let url = &source.endpoint;
        let access = Some(source.access_token.as_str()).filter(|token| !token.is_empty());
        let token = self.provider.fetch_claim(url, access).await;
        let token = token.map_err(|error| error.map(|e| format!("while getting distributed claim {claim:?}: {e}")))?;
        let jwt = Jwt::parse(&token).ok_or("malformed distributed claim token".to_owned())?;
        let issuer = jwt
            .unverified_issuer()
            .ok_or("distributed claim token has no issuer".to_owned())?;
        let issuer = canonical_issuer(&issuer);

        let other;
        let provider = if issuer == self.provider.issuer() {
            &self.provider
        } else {
            other = self.provider.for_issuer(issuer).map_err(|e| e.to_string())?;
            other.discover().await.map_err(|e| e.to_string())?;
            &other
        };

        let verified = self.verify(provider, &jwt, now).await;
        let (mut distributed, _) =
            verified.map_err(|Rejection(_, e)| format!("verify distributed claim token: {e}"))?;
        let value = distributed.remove(claim).ok_or_else(|| {
            format!("jwt returned by distributed claim endpoint {url:?} did not contain claim: {claim}")
        })?;
        claims.insert(claim.to_owned(), value);
        Ok(())
    }

    fn map_user(&self, claims: Map) -> Result<User, String> {
        let mappings = &self.spec.mappings;
        let mut claims = Value::Object(claims);
        claims::convert_numbers(&mut claims);
        let user = mappings.user(&claims)?;
        for rule in &self.spec.claim_rules {
            rule.check(&claims)?;
        }

        if !self.spec.user_rules.is_empty() {
            let variable = user_value(&user);
            for rule in &self.spec.user_rules {
                rule.check(&variable)?;
            }
        }
        Ok(user)
    }
}

/// Converts a user to the `user` variable of CEL expressions.
fn user_value(user: &User) -> Value {
    kuorum_schema::json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra})
}

/// Some of Google's tokens name their issuer without the scheme (OpenID Connect Core, section 15.6.2).
fn canonical_issuer(claim: &str) -> &str {
    if claim == "accounts.google.com" {
        "https://accounts.google.com"
    } else {
        claim
    }
}
