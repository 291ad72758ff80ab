//! Counts an authorizer's allow and deny decisions. No-opinion results are not counted.

use kuorum_schema::request::Attributes;
use kuorum_schema::request::user::User;
use metrics::Counter;

use super::decision::{Authorizer, Decision, MaybeDecision, RuleList};

/// Wraps an authorizer with decision counters.
pub struct InstrumentedAuthorizer {
    authorizer: Box<dyn Authorizer>,
    allowed: Counter,
    denied: Counter,
}

impl InstrumentedAuthorizer {
    /// `kind` is the authorizer's mode and `name` is its name in the configuration file.
    pub fn new(authorizer: Box<dyn Authorizer>, kind: &'static str, name: &str) -> Self {
        let counter = |decision: &'static str| {
            let name = name.to_owned();
            metrics::counter!("apiserver_authorization_decisions_total", "type" => kind, "name" => name, "decision" => decision)
        };
        InstrumentedAuthorizer {
            authorizer,
            allowed: counter("allowed"),
            denied: counter("denied"),
        }
    }

    fn count(&self, decision: Decision) -> Decision {
        match decision {
            Decision::Allow(_) => self.allowed.increment(1),
            Decision::Deny(_) => self.denied.increment(1),
            Decision::NoOpinion(_) => {}
        }
        decision
    }
}

impl Authorizer for InstrumentedAuthorizer {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        match self.authorizer.authorize(attributes) {
            MaybeDecision::Ready(decision) => MaybeDecision::Ready(self.count(decision)),
            MaybeDecision::Pending(future) => {
                MaybeDecision::Pending(Box::pin(async move { Ok(self.count(future.await?)) }))
            }
        }
    }

    fn rules(&self, user: &User, namespace: &str, list: &mut RuleList) {
        self.authorizer.rules(user, namespace, list);
    }
}
