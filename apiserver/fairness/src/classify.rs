//! Matches a request to a FlowSchema, using an index over the subjects of all schemas.
//!
//! Rules are numbered in matching order. The index maps each user, group and service account namespace to the set of
//! rules that name it. Only the union of a request's sets is checked for verbs and resources, and the first match wins,
//! so schemas for other subjects cost nothing.

use std::collections::HashMap;

use kuorum_schema::api::Items;
use kuorum_schema::api::flowcontrol_v1::{NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, Subject};
use kuorum_schema::request::Attributes;
use smallvec::SmallVec;

use crate::spec::FlowSchema;

/// Finds the FlowSchema that matches a request. Upstream: `matchesFlowSchema`.
#[derive(Debug, Default)]
pub struct Classifier {
    rules: Vec<Rule>,
    /// Rules with a wildcard user or group.
    wildcard: RuleSet,
    users: HashMap<Box<str>, RuleSet>,
    groups: HashMap<Box<str>, RuleSet>,
    /// Rules that match all service accounts of a namespace.
    namespaces: HashMap<Box<str>, RuleSet>,
}

/// A bitset of rule indexes.
type RuleSet = SmallVec<u64, 2>;

#[derive(Debug)]
struct Rule {
    /// Index of the rule's schema in matching order.
    schema: usize,
    resources: Vec<ResourceMatcher>,
    paths: Vec<NonResourceMatcher>,
}

#[derive(Debug)]
struct ResourceMatcher {
    verbs: NameMatcher,
    groups: NameMatcher,
    resources: NameMatcher,
    namespaces: NameMatcher,
    cluster_scope: bool,
}

#[derive(Debug)]
struct NonResourceMatcher {
    verbs: NameMatcher,
    paths: Vec<PathPattern>,
}

#[derive(Debug)]
enum PathPattern {
    Any,
    Exact(Box<str>),
    /// Matches every path below this prefix (the pattern without its trailing `*`).
    Prefix(Box<str>),
}

#[derive(Debug)]
enum NameMatcher {
    Any,
    OneOf(Vec<Box<str>>),
}

const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

impl Classifier {
    /// Builds the index. `schemas` must be in matching order: see [`sort_by_precedence`].
    pub fn new<'a>(schemas: impl IntoIterator<Item = &'a FlowSchema>) -> Self {
        let mut classifier = Classifier::default();
        for (index, schema) in schemas.into_iter().enumerate() {
            for rule in schema.rules() {
                classifier.add(index, rule);
            }
        }
        classifier
    }

    fn add(&mut self, schema: usize, rule: &PolicyRulesWithSubjects) {
        let index = self.rules.len();
        rule.subjects().iter().for_each(|subject| self.add_subject(subject, index));
        self.rules.push(Rule {
            schema,
            resources: rule.resource_rules().iter().map(ResourceMatcher::new).collect(),
            paths: rule.non_resource_rules().iter().map(NonResourceMatcher::new).collect(),
        });
    }

    fn add_subject(&mut self, subject: &Subject, rule: usize) {
        if let Some(user) = subject.user().present() {
            insert(self.entry(user.name(), |c| &mut c.users), rule);
        }
        if let Some(group) = subject.group().present() {
            insert(self.entry(group.name(), |c| &mut c.groups), rule);
        }

        match subject.service_account().present() {
            Some(account) if account.name() == "*" => {
                insert(self.namespaces.entry(account.namespace().into()).or_default(), rule);
            }
            Some(account) => {
                let user = [SERVICE_ACCOUNT_PREFIX, account.namespace(), ":", account.name()].concat();
                insert(self.users.entry(user.into()).or_default(), rule);
            }
            None => {}
        }
    }

    fn entry(&mut self, name: &str, map: fn(&mut Self) -> &mut HashMap<Box<str>, RuleSet>) -> &mut RuleSet {
        if name == "*" {
            &mut self.wildcard
        } else {
            map(self).entry(name.into()).or_default()
        }
    }

    /// Returns the index of the first matching schema.
    pub fn find(&self, request: &Attributes<'_>) -> Option<usize> {
        let mut candidates = self.wildcard.clone();
        union_with(&mut candidates, self.users.get(request.user.name.as_str()));
        for group in &request.user.groups {
            union_with(&mut candidates, self.groups.get(group.as_str()));
        }

        if !self.namespaces.is_empty()
            && let Some((namespace, _)) = request
                .user
                .name
                .strip_prefix(SERVICE_ACCOUNT_PREFIX)
                .and_then(|u| u.split_once(':'))
        {
            union_with(&mut candidates, self.namespaces.get(namespace));
        }

        indexes(&candidates)
            .map(|index| &self.rules[index])
            .find(|rule| rule.matches(request))
            .map(|rule| rule.schema)
    }
}

/// Sorts schemas into matching order: by precedence, then by name.
pub fn sort_by_precedence(schemas: &mut [FlowSchema]) {
    schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
}

fn insert(set: &mut RuleSet, index: usize) {
    let word = index / 64;
    if set.len() <= word {
        set.resize(word + 1, 0);
    }
    set[word] |= 1 << (index % 64);
}

fn union_with(set: &mut RuleSet, other: Option<&RuleSet>) {
    let Some(other) = other else { return };
    if set.len() < other.len() {
        set.resize(other.len(), 0);
    }
    for (word, bits) in set.iter_mut().zip(other) {
        *word |= bits;
    }
}

/// Iterates over the indexes in `set` in ascending order.
fn indexes(set: &RuleSet) -> impl Iterator<Item = usize> {
    set.iter().enumerate().flat_map(|(word, bits)| {
        let mut remaining = *bits;
        std::iter::from_fn(move || {
            let bit = remaining.trailing_zeros() as usize;
            remaining &= remaining.wrapping_sub(1);
            (bit < 64).then_some(word * 64 + bit)
        })
    })
}

impl Rule {
    fn matches(&self, request: &Attributes<'_>) -> bool {
        if request.is_resource {
            self.resources.iter().any(|r| r.match_request(request))
        } else {
            self.paths.iter().any(|p| p.match_request(request))
        }
    }
}

impl ResourceMatcher {
    fn new(rule: &ResourcePolicyRule) -> Self {
        ResourceMatcher {
            verbs: NameMatcher::new(rule.verbs()),
            groups: NameMatcher::new(rule.api_groups()),
            resources: NameMatcher::new(rule.resources()),
            namespaces: NameMatcher::new(rule.namespaces()),
            cluster_scope: rule.cluster_scope(),
        }
    }

    fn match_request(&self, request: &Attributes<'_>) -> bool {
        self.verbs.contains(request.verb)
            && self.groups.contains(request.group)
            && self.resources.contains_resource(request.resource, request.subresource)
            && if request.namespace.is_empty() {
                self.cluster_scope
            } else {
                self.namespaces.contains(request.namespace)
            }
    }
}

impl NonResourceMatcher {
    fn new(rule: &NonResourcePolicyRule) -> Self {
        let pattern = |text: &str| match text.strip_suffix('*') {
            Some("") => PathPattern::Any,
            // The wildcard matches whole segments only: `/debug*` and `/debug/*` both match paths below /debug/.
            Some(prefix) => PathPattern::Prefix(format!("{}/", prefix.trim_end_matches('/')).into()),
            None => PathPattern::Exact(text.into()),
        };
        NonResourceMatcher {
            verbs: NameMatcher::new(rule.verbs()),
            paths: rule.non_resource_urls().iter().map(pattern).collect(),
        }
    }

    fn match_request(&self, request: &Attributes<'_>) -> bool {
        self.verbs.contains(request.verb) && self.paths.iter().any(|pattern| pattern.matches(request.path))
    }
}

impl PathPattern {
    fn matches(&self, path: &str) -> bool {
        match self {
            PathPattern::Any => true,
            // A path without a wildcard also matches its subpaths: /healthz matches /healthz/etcd.
            PathPattern::Exact(candidate) => path
                .strip_prefix(&**candidate)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || candidate.ends_with('/')),
            PathPattern::Prefix(prefix) => path.starts_with(&**prefix),
        }
    }
}

impl NameMatcher {
    fn new(names: Items<'_, &str>) -> Self {
        if names.contains("*") {
            return NameMatcher::Any;
        }
        NameMatcher::OneOf(names.iter().map(Box::from).collect())
    }

    fn contains(&self, name: &str) -> bool {
        match self {
            NameMatcher::Any => true,
            NameMatcher::OneOf(names) => names.iter().any(|candidate| **candidate == *name),
        }
    }

    /// A subresource only matches an entry of the form `resource/subresource`.
    fn contains_resource(&self, resource: &str, subresource: &str) -> bool {
        let NameMatcher::OneOf(names) = self else { return true };
        names.iter().any(|candidate| match candidate.split_once('/') {
            None => **candidate == *resource && subresource.is_empty(),
            Some((first, second)) => first == resource && second == subresource,
        })
    }
}

#[cfg(test)]
mod tests;
