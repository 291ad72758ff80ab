//! Authorizers that need no policy.

use std::sync::Arc;

use kuorum_schema::request::Attributes;
use kuorum_schema::request::user::{MASTERS, User};

use super::decision::{Authorizer, Decision, MaybeDecision, Reason, RuleList};
use super::rbac::rule::PolicyRule;

/// Allows every request from the group `system:masters`. It is always first in the chain.
pub struct Masters;

impl Authorizer for Masters {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        let allowed = attributes.user.is_in(MASTERS);
        MaybeDecision::Ready(if allowed { Decision::Allow(Reason::None) } else { Decision::none() })
    }

    fn rules(&self, _: &User, _: &str, _: &mut RuleList) {}
}

/// The authorizer of `--authorization-mode=AlwaysAllow`.
pub struct AlwaysAllow;

impl Authorizer for AlwaysAllow {
    fn authorize<'a>(&'a self, _: &'a Attributes<'a>) -> MaybeDecision<'a> {
        MaybeDecision::Ready(Decision::Allow(Reason::None))
    }

    fn rules(&self, _: &User, _: &str, list: &mut RuleList) {
        let any = || vec!["*".to_owned()];
        let resources = PolicyRule {
            verbs: any(),
            groups: any(),
            resources: any(),
            ..PolicyRule::default()
        };
        let urls = PolicyRule { verbs: any(), urls: any(), ..PolicyRule::default() };
        list.rules.extend([Arc::new(resources), Arc::new(urls)]);
    }
}

/// The authorizer of `--authorization-mode=AlwaysDeny`.
pub struct AlwaysDeny;

impl Authorizer for AlwaysDeny {
    fn authorize<'a>(&'a self, _: &'a Attributes<'a>) -> MaybeDecision<'a> {
        MaybeDecision::Ready(Decision::no_opinion("Everything is forbidden."))
    }

    fn rules(&self, _: &User, _: &str, _: &mut RuleList) {}
}
