//! Counts what an authorizer decides; no opinion is no decision.

use kuorum_request::Attributes;
use kuorum_request::user::User;
use metrics::Counter;

use super::decision::{Answer, Authorizer, Decision, RuleList};

/// An authorizer with its two counters.
pub struct Counted {
    authorizer: Box<dyn Authorizer>,
    allowed: Counter,
    denied: Counter,
}

impl Counted {
    /// `kind`: its mode. `name`: the one that a configuration file gives it.
    pub fn new(authorizer: Box<dyn Authorizer>, kind: &'static str, name: &str) -> Self {
        let counter = |decision: &'static str| {
            let name = name.to_owned();
            metrics::counter!("apiserver_authorization_decisions_total", "type" => kind, "name" => name, "decision" => decision)
        };
        Counted { authorizer, allowed: counter("allowed"), denied: counter("denied") }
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

impl Authorizer for Counted {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> Answer<'a> {
        match self.authorizer.authorize(attributes) {
            Answer::Now(decision) => Answer::Now(self.count(decision)),
            Answer::Later(verdict) => Answer::Later(Box::pin(async move { self.count(verdict.await) })),
        }
    }

    fn rules(&self, user: &User, namespace: &str, list: &mut RuleList) {
        self.authorizer.rules(user, namespace, list);
    }
}
