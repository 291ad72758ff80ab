//! The chain of bearer token authenticators, in kube-apiserver's order.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use kuorum_schema::messages::aggregate;
use kuorum_schema::request::{Cause, Undecided};

use super::bootstrap::BootstrapAuthenticator;
use super::cache::TokenCache;
use super::objects::Objects;
use super::oidc::Oidc;
use super::service_account::{ObjectDependencies, Verifier};
use super::static_tokens::StaticTokens;
use super::webhook_tokens::WebhookTokens;
use super::{Authenticated, AuthnError, AuthnResult, unix_now};

/// The error for a token that no authenticator accepts.
pub const INVALID: &str = "invalid bearer token";

/// The authenticators of bearer tokens.
pub struct TokenChain {
    /// The API audiences.
    pub audiences: Vec<String>,
    pub static_tokens: StaticTokens,
    pub service_accounts: Option<Verifier>,
    pub bootstrap: Option<BootstrapAuthenticator>,
    /// Replaced atomically when the configuration file changes.
    pub oidc: ArcSwap<Vec<Arc<Oidc>>>,
    pub webhook: Option<WebhookTokens>,
    pub objects: Arc<Objects>,
    pub cache: TokenCache,
}

impl TokenChain {
    /// Authenticates a request's token, which must be valid for the API audiences.
    pub async fn authenticate(&self, token: &str, client: IpAddr) -> Result<Arc<Authenticated>, AuthnError> {
        if let Some(authenticated) = self.static_tokens.get(token) {
            return Ok(authenticated.clone());
        }
        if let Some(authenticated) = self.cache.get(token, &self.objects) {
            return Ok(authenticated);
        }

        // Boxed so that the rarely used slow path does not enlarge every request's future.
        let (authenticated, dependencies) =
            Box::pin(self.run_authenticators(token, &self.audiences, &client.to_string()))
                .await
                .map_err(|errors| errors.for_log())?;
        let authenticated = Arc::new(authenticated);
        self.cache.put(token, authenticated.clone(), dependencies);
        Ok(authenticated)
    }

    /// Authenticates a token for the TokenReview of `reviewer`. The result lists the `requested` audiences for which it
    /// is valid.
    pub async fn review(&self, token: &str, requested: &[String], reviewer: &str) -> Result<Authenticated, AuthnError> {
        let (authenticated, _) = self
            .run_authenticators(token, requested, reviewer)
            .await
            .map_err(|errors| errors.for_review())?;
        Ok(authenticated)
    }

    /// Calls to the webhook count against the share of `owner`.
    async fn run_authenticators(
        &self,
        token: &str,
        requested: &[String],
        owner: &str,
    ) -> Result<(Authenticated, ObjectDependencies), Box<Errors>> {
        let now = unix_now();
        // Most authenticators are audience-agnostic: their tokens are valid only for the API audiences.
        let api_audiences: Vec<String> = requested.iter().filter(|a| self.audiences.contains(a)).cloned().collect();
        let for_this_api = self.audiences.is_empty() || !api_audiences.is_empty();
        let mut errors = Errors::default();
        if for_this_api && let Some(authenticated) = self.static_tokens.get(token) {
            return Ok((
                Authenticated { audiences: api_audiences, ..authenticated.as_ref().clone() },
                ObjectDependencies::default(),
            ));
        }

        if let Some(verifier) = &self.service_accounts {
            match verifier.authenticate(token, requested, now).await {
                Ok(Some(verified)) => return Ok((verified.authenticated, verified.dependencies)),
                Ok(None) => {}
                Err(error) => errors.add(error),
            }
        }

        if for_this_api && let Some(authenticated) = self.run_audience_agnostic(token, now, &mut errors).await {
            return Ok((Authenticated { audiences: api_audiences, ..authenticated }, ObjectDependencies::default()));
        }
        if let Some(webhook) = &self.webhook
            && let Some(authenticated) =
                errors.record(webhook.authenticate(token, requested, &self.audiences, owner).await)
        {
            return Ok((authenticated, ObjectDependencies::default()));
        }
        Err(Box::new(errors))
    }

    /// Runs the audience-agnostic authenticators. OIDC runs after service accounts, because it may have to fetch keys
    /// for a token that is not its own.
    async fn run_audience_agnostic(&self, token: &str, now: i64, errors: &mut Errors) -> Option<Authenticated> {
        if let Some(bootstrap) = &self.bootstrap {
            match bootstrap.authenticate(token, now).await {
                Ok(Some(authenticated)) => return Some(authenticated),
                Ok(None) => {}
                Err(AuthnError::Invalid(_, reason)) => errors.of_bootstrap_token = Some(reason),
                Err(undecided) => errors.add(undecided),
            }
        }

        let issuers = self.oidc.load_full();
        for issuer in issuers.iter() {
            if let Some(authenticated) = errors.record(issuer.authenticate(token, now).await) {
                return Some(authenticated);
            }
        }
        None
    }
}

/// Collects the errors of the authenticators that rejected a token.
#[derive(Default)]
struct Errors {
    texts: Vec<String>,
    /// The first that is more specific than [`Cause::Credentials`].
    cause: Option<Cause>,
    /// As upstream, a TokenReview does not tell which bootstrap tokens exist.
    of_bootstrap_token: Option<String>,
    undecided: Option<Undecided>,
}

impl Errors {
    fn add(&mut self, error: AuthnError) {
        match error {
            AuthnError::Invalid(cause, text) => {
                self.cause = self.cause.take().or((cause != Cause::Credentials).then_some(cause));
                self.texts.push(text);
            }
            AuthnError::Undecided(undecided) => self.undecided = Some(undecided),
        }
    }

    fn record(&mut self, result: AuthnResult) -> Option<Authenticated> {
        result.unwrap_or_else(|error| {
            self.add(error);
            None
        })
    }

    fn for_log(mut self) -> AuthnError {
        self.texts.extend(self.of_bootstrap_token.take());
        self.for_review()
    }

    fn for_review(self) -> AuthnError {
        match self.undecided {
            Some(undecided) => undecided.into(),
            None => {
                let text = aggregate(&[vec![INVALID.to_owned()], self.texts].concat());
                AuthnError::Invalid(self.cause.unwrap_or(Cause::Credentials), text)
            }
        }
    }
}
