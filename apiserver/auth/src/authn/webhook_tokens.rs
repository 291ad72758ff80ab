//! The webhook token authenticator, which sends TokenReviews to an external server.

use std::path::Path;
use std::time::Duration;

use kuorum_diagnostics::steps::Step;
use kuorum_outbound::{Client, Kubeconfig};
use kuorum_platform::backoff::RetryPolicy;
use kuorum_platform::ttl_cache::TtlCache;
use kuorum_schema::api::Items;
use kuorum_schema::api::authentication_v1::{TokenReviewSpec, TokenReviewStatus};
use kuorum_schema::json;
use kuorum_schema::request::Dependency;
use kuorum_schema::request::user::User;

use super::{Authenticated, AuthnError, AuthnResult};

/// The timeout of one webhook call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of cached responses.
const CACHE_SIZE: usize = 16 * 1024;

/// An invalid webhook configuration.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Kubeconfig(#[from] kuorum_outbound::KubeconfigError),
    #[error(transparent)]
    Trust(#[from] kuorum_outbound::TrustError),
    #[error("unsupported authentication webhook version {0:?}, supported versions are \"v1\", \"v1beta1\"")]
    Version(String),
}

/// The webhook client and its response cache.
pub struct WebhookTokens {
    client: Client,
    version: String,
    /// How long responses are cached, including negative ones. Zero disables caching.
    ttl: Duration,
    backoff: RetryPolicy,
    cache: TtlCache<CacheKey, ReviewResult>,
}

/// A token and its requested audiences.
type CacheKey = (String, Vec<String>);

/// The webhook's response: an authenticated user, or unauthenticated with an optional error.
#[derive(Clone)]
enum ReviewResult {
    Authenticated(Authenticated),
    Unauthenticated(Option<String>),
}

impl WebhookTokens {
    pub fn load(kubeconfig: &Path, version: &str, ttl: Duration) -> Result<Self, SetupError> {
        let client = Client::from_kubeconfig(&Kubeconfig::load(kubeconfig)?)?;
        Self::new(client, version, ttl, RetryPolicy::default())
    }

    pub fn new(client: Client, version: &str, ttl: Duration, backoff: RetryPolicy) -> Result<Self, SetupError> {
        if !matches!(version, "v1" | "v1beta1") {
            return Err(SetupError::Version(version.to_owned()));
        }

        Ok(WebhookTokens {
            client,
            version: version.to_owned(),
            ttl,
            backoff,
            cache: TtlCache::new(CACHE_SIZE),
        })
    }

    /// Authenticates a token for one of the `requested` audiences. `api_audiences` applies if the webhook returns no
    /// audiences.
    pub async fn authenticate(
        &self,
        token: &str,
        requested: &[String],
        api_audiences: &[String],
        owner: &str,
    ) -> AuthnResult {
        let key = (token.to_owned(), requested.to_vec());
        let response = match self.cache.get(&key) {
            Some(response) => response,
            None => {
                let response = self.call_webhook(token, requested, api_audiences, owner).await?;
                // Errors are not cached, because they say nothing about the token's validity.
                if !matches!(response, ReviewResult::Unauthenticated(Some(_))) {
                    self.cache.put(key, response.clone(), self.ttl);
                }
                response
            }
        };

        match response {
            ReviewResult::Authenticated(authenticated) => Ok(Some(authenticated)),
            ReviewResult::Unauthenticated(None) => Ok(None),
            ReviewResult::Unauthenticated(Some(reason)) => Err(AuthnError::invalid(reason)),
        }
    }

    async fn call_webhook(
        &self,
        token: &str,
        requested: &[String],
        api_audiences: &[String],
        owner: &str,
    ) -> Result<ReviewResult, AuthnError> {
        let mut spec = json!({"token": token});
        if !requested.is_empty() {
            TokenReviewSpec::of_mut(&mut spec).audiences_mut().set(requested);
        }

        let review = json!({
            "kind": "TokenReview", "apiVersion": format!("authentication.k8s.io/{}", self.version),
            "metadata": {"creationTimestamp": null}, "spec": spec, "status": {"user": {}},
        });

        let _step = Step::Call(Dependency::TokenWebhook).begin();
        let status = self
            .client
            .review(owner, &review, TIMEOUT, self.backoff)
            .await
            .map_err(|error| {
                let error = error.map(|error| {
                    let error = error.to_string();
                    tracing::error!(
                        error = without_token(&error, token),
                        "authentication webhook failed; rejecting the token"
                    );
                    error
                });
                AuthnError::of_guard(Dependency::TokenWebhook, error)
            })?;
        Ok(parse_status(TokenReviewStatus::of(&status), requested, api_audiences))
    }
}

/// Removes a token from the reason for its rejection, in which the webhook may have quoted it.
pub fn without_token(reason: &str, token: &str) -> String {
    reason.replace(token, "[redacted]")
}

/// Converts a TokenReviewStatus, whose types the client has checked.
fn parse_status(status: &TokenReviewStatus, requested: &[String], api_audiences: &[String]) -> ReviewResult {
    let texts = |list: Items<'_, &str>| list.iter().map(str::to_owned).collect::<Vec<_>>();
    let mut audiences = texts(status.audiences());
    if audiences.is_empty() {
        audiences = api_audiences.to_vec();
    }

    audiences.retain(|a| requested.contains(a));
    if audiences.is_empty() && !requested.is_empty() {
        return ReviewResult::Unauthenticated(None);
    }
    if !status.authenticated() {
        return ReviewResult::Unauthenticated(status[TokenReviewStatus::ERROR].as_str().map(str::to_owned));
    }

    let user = status.user();
    let user = User {
        name: user.username().to_owned(),
        uid: user.uid().to_owned(),
        groups: texts(user.groups()),
        extra: user
            .extra()
            .iter()
            .map(|(key, values)| (key.to_owned(), texts(values)))
            .collect(),
    };
    ReviewResult::Authenticated(Authenticated { audiences, ..Authenticated::new(user.authenticated()) })
}

#[cfg(test)]
mod tests {

    use super::*;
    use kuorum_apiserver_testing::https::{MockResponses, TestServer};
    use kuorum_apiserver_testing::log::logged;

    async fn hook(ttl: Duration) -> (WebhookTokens, TestServer) {
        hook_of(TestServer::start(MockResponses::default()).await, ttl)
    }

    fn hook_of(server: TestServer, ttl: Duration) -> (WebhookTokens, TestServer) {
        let roots = kuorum_certificates::Roots::from_pem(server.ca_pem.as_bytes()).unwrap();
        let client = Client::new(&format!("{}/review", server.url), Some(roots.into())).unwrap();
        let backoff = RetryPolicy {
            initial_delay: Duration::from_millis(1),
            ..RetryPolicy::default()
        };
        (WebhookTokens::new(client, "v1", ttl, backoff).unwrap(), server)
    }

    fn api() -> Vec<String> {
        vec!["api".to_owned()]
    }

    #[tokio::test]
    async fn the_webhook_identifies_the_user() {
        let (hook, server) = hook(Duration::from_secs(60)).await;
        let user = json!({"username": "bob", "uid": "7", "groups": ["g"], "extra": {"k": ["v"]}});
        server
            .responses
            .set("/review", 201, json!({"status": {"authenticated": true, "user": user}}));

        for _ in 0..3 {
            let authenticated = hook.authenticate("t", &api(), &api(), "client").await.unwrap().unwrap();
            assert_eq!((authenticated.user.name.as_str(), authenticated.user.uid.as_str()), ("bob", "7"));
            assert_eq!(authenticated.user.groups, ["g", "system:authenticated"]);
            assert_eq!(authenticated.user.extra["k"], ["v"]);
            assert_eq!(authenticated.audiences, api());
        }

        let requests = server.responses.requests();
        assert_eq!(requests.len(), 1, "the response is cached");
        assert_eq!(requests[0].body["apiVersion"], "authentication.k8s.io/v1");
        assert_eq!(requests[0].body["spec"], json!({"token": "t", "audiences": ["api"]}));
    }

    #[tokio::test]
    async fn a_minimal_server_is_understood() {
        let (hook, server) = hook_of(TestServer::start_minimal(MockResponses::default()).await, Duration::ZERO);
        let review = json!({"kind": null, "status": {"authenticated": true, "user": {"username": "bob", "uid": null}}});
        server.responses.set_text("/review", 201, format!("\u{feff}{review}"));
        assert_eq!(
            hook.authenticate("t", &api(), &api(), "client")
                .await
                .unwrap()
                .unwrap()
                .user
                .name,
            "bob"
        );
        assert_eq!(server.responses.requests()[0].body["spec"]["token"], "t");
    }

    #[tokio::test]
    async fn review_statuses_are_interpreted() {
        let (hook, server) = hook(Duration::ZERO).await;
        let yes = json!({"username": "bob"});
        let malformed = "json: cannot unmarshal";

        for (status, expected) in [
            (json!({"authenticated": false}), Ok(false)),
            (json!({"authenticated": false, "error": "expired"}), Err("expired")),
            (json!({"authenticated": true, "user": yes, "audiences": ["other"]}), Ok(false)),
            (json!({"authenticated": true, "user": yes, "audiences": ["other", "api"]}), Ok(true)),
            (json!({"authenticated": true, "user": {"username": "bob", "groups": null}, "audiences": null}), Ok(true)),
            (json!({"authenticated": true, "user": yes, "audiences": "other"}), Err(malformed)),
            (json!({"authenticated": true, "user": {"username": 7}}), Err(malformed)),
            (json!({"authenticated": true, "user": {"username": "bob", "groups": [7]}}), Err(malformed)),
            (json!({"authenticated": true, "user": {"username": "bob", "groups": ["g", null]}}), Ok(true)),
            (json!({"authenticated": false, "error": ""}), Ok(false)),
            (json!({}), Ok(false)),
        ] {
            server.responses.set("/review", 200, json!({"status": status}));
            let got = hook
                .authenticate("t", &api(), &api(), "client")
                .await
                .map(|f| f.is_some())
                .map_err(|e| e.to_string());
            let got = got
                .as_ref()
                .copied()
                .map_err(|e| if e.starts_with(malformed) { malformed } else { e.as_str() });
            assert_eq!(got, expected, "{status}");
        }
    }

    #[tokio::test]
    async fn only_transient_errors_are_retried() {
        let (hook, server) = hook(Duration::ZERO).await;
        server.responses.set("/review", 500, json!({"message": "down"}));
        assert_eq!(hook.authenticate("t", &api(), &api(), "client").await.unwrap_err().to_string(), "down");
        assert_eq!(server.responses.requests().len(), 5);
        server.responses.set("/review", 403, json!({"message": "no"}));
        assert_eq!(hook.authenticate("t", &api(), &api(), "client").await.unwrap_err().to_string(), "no");
        assert_eq!(server.responses.requests().len(), 6);
    }

    #[test]
    fn a_token_that_the_webhook_quotes_is_not_logged() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (hook, server) = runtime.block_on(hook(Duration::ZERO));
        server.responses.set("/review", 403, json!({"message": "cannot parse hunter2"}));

        let (_, log) = logged(|| runtime.block_on(hook.authenticate("hunter2", &api(), &api(), "client")));
        assert!(log.contains("cannot parse [redacted]") && !log.contains("hunter2"), "{log}");
    }

    #[test]
    fn unknown_versions_are_rejected() {
        let client = Client::new("https://x", None).unwrap();
        assert!(matches!(
            WebhookTokens::new(client, "v2", Duration::ZERO, RetryPolicy::default()),
            Err(SetupError::Version(_))
        ));
    }
}
