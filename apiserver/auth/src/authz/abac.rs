//! The ABAC authorizer, which reads a policy file with one JSON object per line.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::bail;
use kuorum_schema::Value;
use kuorum_schema::Verb;
use kuorum_schema::configuration::{self, StrictError};
use kuorum_schema::request::Attributes;
use kuorum_schema::request::user::{AUTHENTICATED, User};
use kuorum_schema::text::{EncodingError, decode};
use serde::Deserialize;

use super::decision::{Authorizer, Decision, MaybeDecision, Reason, RuleList};
use super::rbac::rule::PolicyRule;

const API_VERSION: &str = "abac.authorization.kubernetes.io/v1beta1";

/// An unreadable or invalid policy file.
#[derive(Debug, thiserror::Error)]
pub enum AbacError {
    #[error("cannot read the policy file {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("policy file {}: {reason}", path.display())]
    NotText { path: PathBuf, reason: EncodingError },
    /// `line` is 1-based.
    #[error("policy file {}, line {line}: {source}", path.display())]
    BadLine { path: PathBuf, line: usize, source: anyhow::Error },
}

/// The authorizer of `--authorization-mode=ABAC`.
#[derive(Debug, Default)]
pub struct Abac(Vec<PolicySpec>);

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
struct PolicySpec {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    non_resource_path: String,
}

impl PolicySpec {
    /// Parses one line: a versioned Policy or the legacy unversioned format.
    fn parse_line(line: &str) -> anyhow::Result<Self> {
        let policy: Value = serde_json::from_str(line)?;
        let text = |key: &str| policy.get(key).and_then(Value::as_str).unwrap_or_default();
        let versioned = !text("apiVersion").is_empty() || !text("kind").is_empty();
        if versioned && (text("apiVersion"), text("kind")) != (API_VERSION, "Policy") {
            let kind = text("kind");
            let version = text("apiVersion");
            bail!("no kind {kind:?} is registered for version {version:?}");
        }

        let raw_spec = if versioned {
            policy.get("spec").cloned().unwrap_or_default()
        } else {
            policy
        };
        if let Ok((_, unknown)) = configuration::File::from(raw_spec.clone()).decode::<PolicySpec>()
            && !unknown.is_empty()
        {
            tracing::warn!(fields = StrictError::join(&unknown), "fields of an ABAC policy are ignored");
        }

        let mut spec: PolicySpec = match raw_spec {
            Value::Null => PolicySpec::default(),
            raw_spec => kuorum_schema::value::from_value(&raw_spec)?,
        };
        if !versioned {
            spec.apply_unversioned_defaults();
        }

        if spec.user == "*" || spec.group == "*" {
            spec.user.clear();
            spec.group = AUTHENTICATED.to_owned();
        }
        Ok(spec)
    }

    /// Converts an unversioned policy, in which an omitted field matches everything.
    fn apply_unversioned_defaults(&mut self) {
        if self.user.is_empty() && self.group.is_empty() {
            self.group = AUTHENTICATED.to_owned();
        }
        if self.namespace.is_empty() && self.resource.is_empty() {
            self.non_resource_path = "*".to_owned();
        }

        for field in [&mut self.namespace, &mut self.resource] {
            if field.is_empty() {
                *field = "*".to_owned();
            }
        }

        if !matches!(self.api_group.as_str(), "" | "*") {
            tracing::warn!("the apiGroup of an ABAC policy without an apiVersion is ignored");
        }
        self.api_group = "*".to_owned();
    }

    fn matches_subject(&self, user: &User) -> bool {
        let by_user = self.user.is_empty() || self.user == user.name;
        let by_group = self.group.is_empty() || user.is_in(&self.group);
        // A policy without a user or group matches no one.
        by_user && by_group && !(self.user.is_empty() && self.group.is_empty())
    }

    fn allows(&self, a: &Attributes<'_>) -> bool {
        if !self.matches_subject(a.user) || self.readonly && !a.api_verb().is_some_and(Verb::is_read) {
            return false;
        }

        let matches = |pattern: &str, value: &str| pattern == "*" || pattern == value;
        if a.is_resource {
            return matches(&self.namespace, a.namespace)
                && matches(&self.resource, a.resource)
                && matches(&self.api_group, a.group);
        }

        let pattern = &self.non_resource_path;
        matches(pattern, a.path) || pattern.ends_with('*') && a.path.starts_with(pattern.trim_end_matches('*'))
    }
}

impl Abac {
    /// Loads a policy file, skipping empty lines and `#` comments.
    pub fn load(path: &Path) -> Result<Self, AbacError> {
        let bytes = std::fs::read(path).map_err(|source| AbacError::Unreadable { path: path.to_owned(), source })?;
        let text = decode(&bytes).map_err(|reason| AbacError::NotText { path: path.to_owned(), reason })?;
        Self::parse(&text).map_err(|(line, source)| AbacError::BadLine { path: path.to_owned(), line, source })
    }

    fn parse(text: &str) -> Result<Self, (usize, anyhow::Error)> {
        let lines = text.lines().enumerate().map(|(i, line)| (i + 1, line.trim()));
        let policies = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let policies = policies.map(|(number, line)| PolicySpec::parse_line(line).map_err(|error| (number, error)));
        policies.collect::<Result<_, _>>().map(Abac)
    }
}

impl Authorizer for Abac {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        let allowed = self.0.iter().any(|policy| policy.allows(attributes));
        MaybeDecision::Ready(if allowed {
            Decision::Allow(Reason::None)
        } else {
            Decision::no_opinion("No policy matched.")
        })
    }

    fn rules(&self, user: &User, namespace: &str, list: &mut RuleList) {
        let applies = |p: &&PolicySpec| p.matches_subject(user) && (p.namespace == "*" || p.namespace == namespace);
        for policy in self.0.iter().filter(applies) {
            let verbs: &[&str] = if policy.readonly { &["get", "list", "watch"] } else { &["*"] };
            let verbs: Vec<String> = verbs.iter().map(|v| (*v).to_owned()).collect();
            if !policy.resource.is_empty() {
                list.rules.push(Arc::new(PolicyRule {
                    verbs: verbs.clone(),
                    groups: vec![policy.api_group.clone()],
                    resources: vec![policy.resource.clone()],
                    ..PolicyRule::default()
                }));
            }

            if !policy.non_resource_path.is_empty() {
                let urls = vec![policy.non_resource_path.clone()];
                list.rules.push(Arc::new(PolicyRule { verbs, urls, ..PolicyRule::default() }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kuorum_apiserver_testing::log::logged;
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    const FILE: &str = r#"
# who may do what
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"user": "alice", "namespace": "*", "resource": "*", "apiGroup": "*"}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"user": "bob", "namespace": "a", "resource": "pods", "readonly": true}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"group": "ops", "nonResourcePath": "/metrics*", "readonly": true}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"group": "*", "nonResourcePath": "/version"}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"nonResourcePath": "*", "resource": "*", "namespace": "*", "apiGroup": "*"}}
{"user": "old", "resource": "pods"}
"#;

    fn user(name: &str, groups: &[&str]) -> User {
        User {
            name: name.into(),
            groups: groups.iter().map(|g| g.to_string()).collect(),
            ..User::default()
        }
    }

    #[test]
    fn policies_match_resources_and_paths() {
        let abac = Abac::parse(FILE).unwrap();
        let allows = |attributes: Attributes<'_>| {
            matches!(abac.authorize(&attributes), MaybeDecision::Ready(Decision::Allow(_)))
        };

        // Columns: user, group, verb, API group, resource, namespace, allowed.
        for (name, group, verb, api_group, resource, namespace, allowed) in [
            ("alice", "", "delete", "apps", "deployments", "x", true),
            ("bob", "", "get", "", "pods", "a", true),
            ("bob", "", "list", "", "pods", "", false),
            ("bob", "", "delete", "", "pods", "a", false),
            ("bob", "", "get", "", "secrets", "a", false),
            ("bob", "", "get", "", "pods", "b", false),
            ("bob", "", "get", "apps", "pods", "a", false),
            ("carol", "ops", "get", "", "pods", "a", false),
            ("old", "", "delete", "any", "pods", "x", true),
            ("old", "", "delete", "any", "secrets", "x", false),
            ("nobody", AUTHENTICATED, "get", "", "pods", "a", false),
        ] {
            let subject = user(name, &[group]);
            let request = Attributes {
                namespace,
                ..Attributes::for_resource(&subject, verb, api_group, resource)
            };
            assert_eq!(allows(request), allowed, "{name} {verb} {resource} {namespace}");
        }

        for (name, group, verb, path, allowed) in [
            ("carol", "ops", "get", "/metrics/x", true),
            ("carol", "ops", "post", "/metrics", false),
            ("carol", "ops", "get", "/version", false),
            ("carol", AUTHENTICATED, "post", "/version", true),
            ("alice", "", "get", "/metrics", false),
            ("old", "", "get", "/metrics", false),
        ] {
            let subject = user(name, &[group]);
            assert_eq!(allows(Attributes::for_path(&subject, verb, path)), allowed, "{name} {verb} {path}");
        }

        let mut list = RuleList::default();
        abac.rules(&user("bob", &["ops"]), "a", &mut list);
        let formatted: Vec<String> = list.rules.iter().map(|rule| rule.compact_string()).collect();
        assert_eq!(formatted, [r#"{APIGroups:[""], Resources:["pods"], Verbs:["get" "list" "watch"]}"#]);
    }

    #[test]
    fn errors_report_the_line_number() {
        for (text, line) in
            [("\n{", 2), ("[1]", 1), (r#"{"apiVersion": "v1", "kind": "Policy"}"#, 1), (r#"{"user": 1}"#, 1)]
        {
            assert_eq!(Abac::parse(text).unwrap_err().0, line, "{text}");
        }
        assert_matches!(Abac::load(Path::new("/nonexistent")), Err(AbacError::Unreadable { .. }));
    }

    #[test]
    fn every_field_has_an_effect() {
        let spec = "{user: a, group: b, readonly: true, apiGroup: c, resource: d, namespace: e, nonResourcePath: /f}";
        let describe = |policy: &Value| Some(format!("{:?}", PolicySpec::parse_line(&policy.to_string()).ok()?));
        assert_fields_have_effects(&shape::<PolicySpec>(), &[spec], describe);
        assert_fields_have_effects(&shape::<PolicySpec>(), &[spec], |spec| {
            describe(&kuorum_schema::json!({"apiVersion": API_VERSION, "kind": "Policy", "spec": spec}))
        });
        assert!(
            logged(|| PolicySpec::parse_line(r#"{"user": "a", "readOnly": true}"#))
                .1
                .contains("readOnly")
        );
    }
}
