//! Runs authorizers in order until one allows or denies the request. Upstream: the `union` authorizer.

use std::sync::{Arc, OnceLock};

use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::request::user::User;
use kuorum_schema::request::{Attributes, Undecided};

use super::decision::{Authorizer, Decision, Denial, RuleList};

#[derive(Default)]
pub struct Chain {
    links: Vec<Link>,
    /// Unset until the cluster's release is known.
    features: Arc<OnceLock<Features>>,
}

struct Link {
    name: String,
    authorizer: Box<dyn Authorizer>,
}

impl Chain {
    pub fn new(features: Arc<OnceLock<Features>>) -> Self {
        Chain { links: Vec::new(), features }
    }

    /// Appends an authorizer, with the name that it has in the configuration.
    pub fn push(&mut self, name: String, authorizer: Box<dyn Authorizer>) {
        self.links.push(Link { name, authorizer });
    }

    /// Returns the first decision other than no opinion. An authorizer that could not be asked ends the chain, because
    /// it might deny what a later one allows.
    pub async fn authorize(&self, attributes: &Attributes<'_>) -> Result<Decision, Undecided> {
        let mut collected = Denial::default();
        for Link { name, authorizer } in &self.links {
            match authorizer.authorize(attributes).decision().await? {
                Decision::NoOpinion(mut denial) => {
                    let is_named = |features: &Features| features.has(Change::NAMED_AUTHORIZER_REASONS);
                    if !denial.reason.is_empty() && self.features.get().is_some_and(is_named) {
                        denial.reason = format!("{name}: {}", denial.reason);
                    }
                    merge(&mut collected, denial);
                }
                decided => return Ok(decided),
            }
        }
        Ok(Decision::NoOpinion(collected))
    }

    /// Returns a user's rules in a namespace from all authorizers.
    pub fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let mut list = RuleList::default();
        for link in &self.links {
            link.authorizer.rules(user, namespace, &mut list);
        }
        list
    }
}

/// Merges a no-opinion result: reasons are joined with newlines, and errors are formatted as a Go aggregate.
fn merge(all: &mut Denial, one: Denial) {
    if !one.reason.is_empty() {
        if !all.reason.is_empty() {
            all.reason.push('\n');
        }
        all.reason.push_str(&one.reason);
    }

    all.failed_webhook = all.failed_webhook.take().or(one.failed_webhook);
    if let Some(error) = one.error {
        all.error = Some(match all.error.take() {
            None => error,
            Some(before) => format!("[{}, {error}]", before.trim_start_matches('[').trim_end_matches(']')),
        });
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::authz::builtin::{AlwaysAllow, AlwaysDeny, Masters};
    use crate::authz::{MaybeDecision, Reason};
    use kuorum_schema::request::user::MASTERS;

    struct FixedAuthorizer(Decision);

    impl Authorizer for FixedAuthorizer {
        fn authorize<'a>(&'a self, _: &'a Attributes<'a>) -> MaybeDecision<'a> {
            let decision = self.0.clone();
            MaybeDecision::Pending(Box::pin(async move { Ok(decision) }))
        }
        fn rules(&self, _: &User, _: &str, _: &mut RuleList) {}
    }

    fn chain_of(authorizers: Vec<Box<dyn Authorizer>>) -> Chain {
        let mut chain = Chain::default();
        for authorizer in authorizers {
            chain.push("test".to_owned(), authorizer);
        }
        chain
    }

    async fn decide(chain: &Chain, user: &User) -> Decision {
        chain
            .authorize(&Attributes::for_resource(user, "get", "", "pods"))
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn the_first_opinion_decides_and_reasons_accumulate() {
        let user = User { name: "u".into(), ..User::default() };
        let root = User::loopback();
        assert!(root.is_in(MASTERS));

        let chain = chain_of(vec![Box::new(Masters), Box::new(AlwaysDeny)]);
        assert!(decide(&chain, &root).await.is_allowed());
        assert_matches!(decide(&chain, &user).await, Decision::NoOpinion(r) if r.reason == "Everything is forbidden.");

        let fixed = |d: Decision| -> Box<dyn Authorizer> { Box::new(FixedAuthorizer(d)) };
        let failed = Denial {
            reason: "b".into(),
            error: Some("down".into()),
            ..Denial::default()
        };
        let chain = chain_of(vec![
            fixed(Decision::no_opinion("a")),
            fixed(Decision::NoOpinion(failed.clone())),
            fixed(Decision::NoOpinion(failed.clone())),
            Box::new(AlwaysDeny),
        ]);
        let Decision::NoOpinion(denial) = decide(&chain, &user).await else {
            panic!("expected NoOpinion")
        };
        assert_eq!(denial.reason, "a\nb\nb\nEverything is forbidden.");
        assert_eq!(denial.error.as_deref(), Some("[down, down]"));

        // One authorizer's error does not stop a later one from allowing the request.
        let chain = chain_of(vec![fixed(Decision::NoOpinion(failed)), Box::new(AlwaysAllow)]);
        assert!(decide(&chain, &user).await.is_allowed());
        let chain = chain_of(vec![fixed(Decision::Deny(Denial::new("no"))), Box::new(AlwaysAllow)]);
        assert_matches!(decide(&chain, &user).await, Decision::Deny(r) if r.reason == "no");
        let chain = chain_of(vec![fixed(Decision::Allow(Reason::None)), Box::new(AlwaysDeny)]);
        assert!(decide(&chain, &user).await.is_allowed());
    }
}
