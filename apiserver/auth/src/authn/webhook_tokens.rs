//! Tokens that somebody else knows: TokenReviews sent to a webhook.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use kuorum_outbound::{Answers, Backoff, Client, Kubeconfig};
use kuorum_request::user::User;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Authenticated, Outcome, Refusal};

/// How long the webhook may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Answers remembered at once.
const ANSWERS_MAX: usize = 16 * 1024;

/// Why the webhook cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Kubeconfig(#[from] kuorum_outbound::KubeconfigError),
    #[error(transparent)]
    Trust(#[from] kuorum_outbound::TrustError),
    #[error("unsupported authentication webhook version {0:?}, supported versions are \"v1\", \"v1beta1\"")]
    Version(String),
}

/// The webhook, with the answers of a while.
pub struct WebhookTokens {
    client: Client,
    version: String,
    /// How long answers count, those that refuse too. Zero: not at all.
    ttl: Duration,
    backoff: Backoff,
    answers: Answers<Question, Answer>,
}

/// A token, and the audiences that it was asked about with.
type Question = (String, Vec<String>);

/// What the webhook said: a user, or that the token is not known, perhaps with a reason.
#[derive(Clone)]
enum Answer {
    Known(Authenticated),
    Unknown(Option<String>),
}

impl WebhookTokens {
    pub fn load(kubeconfig: &Path, version: &str, ttl: Duration) -> Result<Self, SetupError> {
        let client = Client::of(&Kubeconfig::load(kubeconfig)?)?;
        Self::new(client, version, ttl, Backoff::default())
    }

    pub fn new(client: Client, version: &str, ttl: Duration, backoff: Backoff) -> Result<Self, SetupError> {
        if !matches!(version, "v1" | "v1beta1") {
            return Err(SetupError::Version(version.to_owned()));
        }
        Ok(WebhookTokens { client, version: version.to_owned(), ttl, backoff, answers: Answers::new(ANSWERS_MAX) })
    }

    /// The user of a token, for one of the audiences `wanted`. `own` are this API's: those of a webhook that does not
    /// know of audiences.
    pub async fn authenticate(&self, token: &str, wanted: &[String], own: &[String]) -> Outcome {
        let key = (token.to_owned(), wanted.to_vec());
        let answer = match self.answers.get(&key) {
            Some(answer) => answer,
            None => {
                let answer = self.ask(token, wanted, own).await?;
                // An error says nothing about the token.
                if !matches!(answer, Answer::Unknown(Some(_))) {
                    self.answers.put(key, answer.clone(), self.ttl);
                }
                answer
            }
        };
        match answer {
            Answer::Known(found) => Ok(Some(found)),
            Answer::Unknown(None) => Ok(None),
            Answer::Unknown(Some(why)) => Err(Refusal::Wrong(why)),
        }
    }

    async fn ask(&self, token: &str, wanted: &[String], own: &[String]) -> Result<Answer, Refusal> {
        let mut spec = json!({"token": token});
        if !wanted.is_empty() {
            spec["audiences"] = json!(wanted);
        }
        let review = json!({
            "kind": "TokenReview", "apiVersion": format!("authentication.k8s.io/{}", self.version),
            "metadata": {"creationTimestamp": null}, "spec": spec, "status": {"user": {}},
        });
        let answer = self.backoff.run(|| self.client.post(&review, TIMEOUT)).await;
        let answer = answer.map_err(|error| {
            tracing::error!(%error, "authentication webhook failed; the token is refused");
            Refusal::wrong(error.to_string())
        })?;
        Ok(read(&answer["status"], wanted, own))
    }
}

/// TokenReviewStatus. Any field may be absent or null, but one of another type fails the review, as it does in Go.
#[derive(Default, Deserialize)]
struct ReviewStatus {
    authenticated: Option<bool>,
    audiences: Option<Vec<String>>,
    error: Option<String>,
    user: Option<UserInfo>,
}

#[derive(Default, Deserialize)]
struct UserInfo {
    username: Option<String>,
    uid: Option<String>,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Option<Vec<String>>>>,
}

fn read(status: &Value, wanted: &[String], own: &[String]) -> Answer {
    // The parser's message would quote the value, which may be the token.
    let Ok(status) = Option::<ReviewStatus>::deserialize(status) else {
        return Answer::Unknown(Some("the authentication webhook sent a malformed TokenReview".to_owned()));
    };
    let status = status.unwrap_or_default();
    let mut audiences = status.audiences.filter(|audiences| !audiences.is_empty()).unwrap_or_else(|| own.to_vec());
    audiences.retain(|a| wanted.contains(a));
    if audiences.is_empty() && !wanted.is_empty() {
        return Answer::Unknown(None);
    }
    if status.authenticated != Some(true) {
        return Answer::Unknown(status.error.filter(|e| !e.is_empty()));
    }
    let user = status.user.unwrap_or_default();
    let user = User {
        name: user.username.unwrap_or_default(),
        uid: user.uid.unwrap_or_default(),
        groups: user.groups.unwrap_or_default(),
        extra: user.extra.into_iter().flatten().map(|(key, values)| (key, values.unwrap_or_default())).collect(),
    };
    Answer::Known(Authenticated { audiences, ..Authenticated::new(user.authenticated()) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_https_server::{Answers as Script, TestServer};

    async fn hook(ttl: Duration) -> (WebhookTokens, TestServer) {
        let server = TestServer::start(Script::default()).await;
        let roots = kuorum_certificates::Roots::from_pem(server.ca_pem.as_bytes()).unwrap();
        let client = Client::new(&format!("{}/review", server.url), Some(roots.into())).unwrap();
        let backoff = Backoff { first: Duration::from_millis(1), ..Backoff::default() };
        (WebhookTokens::new(client, "v1", ttl, backoff).unwrap(), server)
    }

    fn api() -> Vec<String> {
        vec!["api".to_owned()]
    }

    #[tokio::test]
    async fn the_webhook_says_who_it_is() {
        let (hook, server) = hook(Duration::from_secs(60)).await;
        let user = json!({"username": "bob", "uid": "7", "groups": ["g"], "extra": {"k": ["v"]}});
        server.answers.set("/review", 201, json!({"status": {"authenticated": true, "user": user}}));
        for _ in 0..3 {
            let found = hook.authenticate("t", &api(), &api()).await.unwrap().unwrap();
            assert_eq!((found.user.name.as_str(), found.user.uid.as_str()), ("bob", "7"));
            assert_eq!(found.user.groups, ["g", "system:authenticated"]);
            assert_eq!(found.user.extra["k"], ["v"]);
            assert_eq!(found.audiences, api());
        }
        let asked = server.answers.requests();
        assert_eq!(asked.len(), 1, "the answer is remembered");
        assert_eq!(asked[0].body["apiVersion"], "authentication.k8s.io/v1");
        assert_eq!(asked[0].body["spec"], json!({"token": "t", "audiences": ["api"]}));
    }

    #[tokio::test]
    async fn what_it_refuses_is_refused() {
        let (hook, server) = hook(Duration::ZERO).await;
        let yes = json!({"username": "bob"});
        let malformed = "the authentication webhook sent a malformed TokenReview";
        for (status, wanted) in [
            (json!({"authenticated": false}), Ok(false)),
            (json!({"authenticated": false, "error": "expired"}), Err("expired")),
            (json!({"authenticated": true, "user": yes, "audiences": ["other"]}), Ok(false)),
            (json!({"authenticated": true, "user": yes, "audiences": ["other", "api"]}), Ok(true)),
            (json!({"authenticated": true, "user": {"username": "bob", "groups": null}, "audiences": null}), Ok(true)),
            (json!({"authenticated": true, "user": yes, "audiences": "other"}), Err(malformed)),
            (json!({"authenticated": true, "user": {"username": 7}}), Err(malformed)),
            (json!({"authenticated": true, "user": {"username": "bob", "groups": [7]}}), Err(malformed)),
            (json!({}), Ok(false)),
        ] {
            server.answers.set("/review", 200, json!({"status": status}));
            let got = hook.authenticate("t", &api(), &api()).await.map(|f| f.is_some()).map_err(|e| e.to_string());
            assert_eq!(got.as_ref().map_err(String::as_str).copied(), wanted, "{status}");
        }
    }

    #[tokio::test]
    async fn it_is_asked_again_while_it_may_heal() {
        let (hook, server) = hook(Duration::ZERO).await;
        server.answers.set("/review", 500, json!({"message": "down"}));
        assert_eq!(hook.authenticate("t", &api(), &api()).await.unwrap_err().to_string(), "down");
        assert_eq!(server.answers.requests().len(), 5);
        server.answers.set("/review", 403, json!({"message": "no"}));
        assert_eq!(hook.authenticate("t", &api(), &api()).await.unwrap_err().to_string(), "no");
        assert_eq!(server.answers.requests().len(), 6);
    }

    #[test]
    fn only_known_versions_are_spoken() {
        let client = Client::new("https://x", None).unwrap();
        assert!(WebhookTokens::new(client, "v2", Duration::ZERO, Backoff::default()).is_err());
    }
}
