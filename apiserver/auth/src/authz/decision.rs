//! The [`Authorizer`] trait and its decision types.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use kuorum_schema::request::user::User;
use kuorum_schema::request::{Attributes, Dependency, Undecided};

use super::rbac::Grant;
use super::rbac::rule::PolicyRule;

/// The decision of one authorizer.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Allows the request without consulting later authorizers.
    Allow(Reason),
    /// Denies the request without consulting later authorizers.
    Deny(Denial),
    /// Defers to later authorizers.
    NoOpinion(Denial),
}

/// The reason why a request was allowed. It is formatted only when needed.
#[derive(Clone, Debug, Default)]
pub enum Reason {
    #[default]
    None,
    Text(String),
    /// The RBAC binding that allowed the request.
    Grant(Grant),
}

/// The reason why a request was not allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Denial {
    /// Returned to the client. May be empty.
    pub reason: String,
    /// The error that prevented a decision. The request fails with 500 unless another authorizer allows it.
    pub error: Option<String>,
    /// The first webhook that has had an error.
    pub failed_webhook: Option<Dependency>,
}

impl Denial {
    pub fn new(reason: impl Into<String>) -> Self {
        Denial { reason: reason.into(), ..Denial::default() }
    }
}

impl Decision {
    /// Returns no opinion, without a reason.
    pub fn none() -> Self {
        Decision::NoOpinion(Denial::default())
    }

    pub fn no_opinion(reason: impl Into<String>) -> Self {
        Decision::NoOpinion(Denial::new(reason))
    }

    pub fn is_allowed(&self) -> bool {
        matches!(self, Decision::Allow(_))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::None => Ok(()),
            Reason::Text(text) => f.write_str(text),
            Reason::Grant(grant) => grant.fmt(f),
        }
    }
}

/// An asynchronous decision.
pub type DecisionFuture<'a> = Pin<Box<dyn Future<Output = Result<Decision, Undecided>> + Send + 'a>>;

/// A decision that is ready or pending. Synchronous authorizers return it ready and avoid boxing a future.
pub enum MaybeDecision<'a> {
    Ready(Decision),
    Pending(DecisionFuture<'a>),
}

impl MaybeDecision<'_> {
    pub async fn decision(self) -> Result<Decision, Undecided> {
        match self {
            MaybeDecision::Ready(decision) => Ok(decision),
            MaybeDecision::Pending(future) => future.await,
        }
    }
}

/// The rules that apply to a user in a namespace, as far as authorizers can list them.
#[derive(Clone, Debug, Default)]
pub struct RuleList {
    pub rules: Vec<Arc<PolicyRule>>,
    /// Whether the list may be missing rules.
    pub incomplete: bool,
    pub errors: Vec<String>,
}

/// Decides whether a request is allowed. Upstream: `Authorizer` and `RuleResolver`.
pub trait Authorizer: Send + Sync {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a>;

    /// Adds a user's rules in a namespace to `list`.
    fn rules(&self, user: &User, namespace: &str, list: &mut RuleList);
}
