//! RBAC policy rules: parsing, matching, coverage and formatting.

use std::cell::Cell;

use kuorum_go_syntax::quote_list;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::rbac_v1::{self, Role};
use kuorum_schema::request::Attributes;

/// A rule of a Role or ClusterRole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyRule {
    pub verbs: Vec<String>,
    pub groups: Vec<String>,
    /// Patterns such as `pods`, `pods/log`, `*/scale` or `*`.
    pub resources: Vec<String>,
    /// The resource names. An empty list matches all.
    pub names: Vec<String>,
    /// Patterns such as `/healthz`, `/apis/*` or `*`.
    pub urls: Vec<String>,
}

const ANY: &str = "*";

/// The comparisons remaining in one escalation check. It bounds the cost, since users can hold and request rules of any
/// length.
pub struct Budget(Cell<usize>);

impl Budget {
    pub fn new(comparisons: usize) -> Self {
        Budget(Cell::new(comparisons))
    }

    pub fn is_spent(&self) -> bool {
        self.0.get() == 0
    }

    /// Whether some entry of `list` passes `test`; false once the budget is spent.
    fn any(&self, list: &[String], test: impl Fn(&str) -> bool) -> bool {
        let found = list.iter().take(self.0.get()).position(|entry| test(entry));
        self.0.set(self.0.get().saturating_sub(found.unwrap_or(list.len()) + 1));
        found.is_some()
    }
}

fn has(list: &[String], requested: &str) -> bool {
    list.iter().any(|item| item == requested)
}

/// Whether the list contains `*` or `requested`.
fn allows(list: &[String], requested: &str) -> bool {
    list.iter().any(|item| item == ANY || item == requested)
}

impl PolicyRule {
    /// Parses a rule of a Role or ClusterRole.
    pub fn from_json(rule: &Value) -> Self {
        let rule = rbac_v1::PolicyRule::of(rule);
        let list = |items: Items<'_, &str>| items.iter().map(str::to_owned).collect();
        PolicyRule {
            verbs: list(rule.verbs()),
            groups: list(rule.api_groups()),
            resources: list(rule.resources()),
            names: list(rule.resource_names()),
            urls: list(rule.non_resource_urls()),
        }
    }

    /// Converts the rule to its stored form, omitting empty lists.
    pub fn to_json(&self) -> Value {
        let lists = [
            (rbac_v1::PolicyRule::API_GROUPS, &self.groups),
            (rbac_v1::PolicyRule::NON_RESOURCE_URLS, &self.urls),
            (rbac_v1::PolicyRule::RESOURCE_NAMES, &self.names),
            (rbac_v1::PolicyRule::RESOURCES, &self.resources),
            (rbac_v1::PolicyRule::VERBS, &self.verbs),
        ];
        lists
            .into_iter()
            .filter(|(_, list)| !list.is_empty())
            .map(|(field, list)| (field, list.as_slice()))
            .collect()
    }

    /// Parses all rules of a Role or ClusterRole.
    pub fn from_role(role: &Value) -> Vec<Self> {
        Role::of(role).rules().as_slice().iter().map(PolicyRule::from_json).collect()
    }

    /// Whether the rule allows a request. Upstream: `RuleAllows`.
    pub fn allows(&self, a: &Attributes<'_>) -> bool {
        if !allows(&self.verbs, a.verb) {
            return false;
        }

        if a.is_resource {
            allows(&self.groups, a.group)
                && self.resources.iter().any(|r| resource_allows(r, a.resource, a.subresource))
                && (self.names.is_empty() || has(&self.names, a.name))
        } else {
            self.urls.iter().any(|url| url_covers(url, a.path))
        }
    }

    /// Formats the rule for escalation errors. Upstream: `CompactString`.
    pub fn compact_string(&self) -> String {
        let parts: Vec<String> = [
            ("APIGroups", &self.groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.urls),
            ("ResourceNames", &self.names),
            ("Verbs", &self.verbs),
        ]
        .into_iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(name, list)| format!("{name}:{}", quote_list(list)))
        .collect();
        format!("{{{}}}", parts.join(", "))
    }

    /// Whether this rule alone allows everything that `part` does. Returns `false` if `budget` runs out. Upstream:
    /// `ruleCovers`.
    pub fn covers(&self, part: &PolicyRule, budget: &Budget) -> bool {
        let has = |held: &[String], requested: &str| budget.any(held, |entry| entry == requested);
        let all = |held: &[String], requested: &[String]| has(held, ANY) || requested.iter().all(|w| has(held, w));
        let covers_resource = |resource: &String| {
            let subresource = resource.split_once('/').map(|(_, subresource)| subresource);
            budget.any(&self.resources, |held| {
                held == resource.as_str() || subresource.is_some() && held.strip_prefix("*/") == subresource
            })
        };

        all(&self.verbs, &part.verbs)
            && all(&self.groups, &part.groups)
            && (has(&self.resources, ANY) || part.resources.iter().all(covers_resource))
            && part
                .urls
                .iter()
                .all(|url| budget.any(&self.urls, |held| url.as_str() == held || url_prefix_covers(held, url)))
            && (self.names.is_empty() || !part.names.is_empty() && part.names.iter().all(|n| has(&self.names, n)))
    }

    /// Returns an upper bound on the text size of one of [`PolicyRule::parts`].
    pub fn part_bytes_max(&self) -> usize {
        let lists = [&self.verbs, &self.groups, &self.resources, &self.names, &self.urls];
        lists.iter().filter_map(|list| list.iter().map(String::len).max()).sum()
    }

    /// Returns the number of [`PolicyRule::parts`].
    pub fn parts_count(&self) -> usize {
        let count = |list: &[String]| list.len();
        let resources = [count(&self.groups), count(&self.resources), count(&self.verbs), count(&self.names).max(1)];
        let resources = resources.into_iter().fold(1usize, usize::saturating_mul);
        resources.saturating_add(count(&self.urls).saturating_mul(count(&self.verbs)))
    }

    /// Splits the rule into parts with one group, resource, verb and name, or one URL and verb. Upstream:
    /// `BreakdownRule`.
    pub fn parts(&self) -> impl Iterator<Item = PolicyRule> + '_ {
        let one = |text: &String| vec![text.clone()];
        let resources = self.groups.iter().flat_map(move |group| {
            self.resources.iter().flat_map(move |resource| {
                self.verbs.iter().flat_map(move |verb| {
                    let names = self.names.iter().map(one).chain(self.names.is_empty().then(Vec::new));
                    names.map(move |names| PolicyRule {
                        groups: one(group),
                        resources: one(resource),
                        verbs: one(verb),
                        names,
                        urls: Vec::new(),
                    })
                })
            })
        });

        let urls = self.urls.iter().flat_map(move |url| {
            self.verbs
                .iter()
                .map(move |verb| PolicyRule { urls: one(url), verbs: one(verb), ..PolicyRule::default() })
        });
        resources.chain(urls)
    }
}

/// Whether a rule's resource matches the request, without allocating the combined `pods/log` string.
fn resource_allows(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == ANY {
        return true;
    }
    if subresource.is_empty() {
        return rule == resource;
    }

    match rule.strip_suffix(subresource).and_then(|head| head.strip_suffix('/')) {
        Some(head) => head == ANY || head == resource,
        None => false,
    }
}

/// Whether a rule's URL equals the path or is a wildcard prefix of it.
fn url_covers(rule: &str, path: &str) -> bool {
    rule == ANY || rule == path || url_prefix_covers(rule, path)
}

fn url_prefix_covers(rule: &str, path: &str) -> bool {
    rule.ends_with('*') && path.starts_with(rule.trim_end_matches('*'))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;
    use kuorum_schema::request::user::User;

    fn rule(value: Value) -> PolicyRule {
        PolicyRule::from_json(&value)
    }

    #[test]
    fn resource_requests_are_matched() {
        let user = User::anonymous();
        // Columns: rule, [verb, group, resource, subresource, name], allowed.
        type Case = (Value, [&'static str; 5], bool);

        let pods = || json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
        let table: Vec<Case> = vec![
            (pods(), ["get", "", "pods", "", "x"], true),
            (pods(), ["get", "", "pods", "", ""], true),
            (pods(), ["list", "", "pods", "", ""], false),
            (pods(), ["get", "apps", "pods", "", ""], false),
            (pods(), ["get", "", "pods", "log", "x"], false),
            (pods(), ["get", "", "pod", "", ""], false),
            (json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}), ["x", "y", "z", "w", ""], true),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}),
                ["get", "", "pods", "log", "x"],
                true,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}),
                ["get", "", "pods", "", "x"],
                false,
            ),
            // A review may pass resource and subresource as one string.
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}),
                ["get", "", "pods/log", "", "x"],
                true,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["*/scale"]}),
                ["get", "", "rc", "scale", "x"],
                true,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["*/scale"]}),
                ["get", "", "rc", "upscale", "x"],
                false,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["*/scale"]}),
                ["get", "", "scale", "", "x"],
                false,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["/scale"]}),
                ["get", "", "rc", "scale", "x"],
                false,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["a", "b"]}),
                ["get", "", "pods", "", "b"],
                true,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["a"]}),
                ["get", "", "pods", "", "c"],
                false,
            ),
            (
                json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["a"]}),
                ["get", "", "pods", "", ""],
                false,
            ),
            (json!({"verbs": ["get"], "nonResourceURLs": ["*"]}), ["get", "", "pods", "", ""], false),
            (json!({}), ["get", "", "pods", "", ""], false),
        ];

        for (value, [verb, group, resource, subresource, name], allowed) in table {
            let attributes = Attributes {
                subresource,
                name,
                ..Attributes::for_resource(&user, verb, group, resource)
            };
            assert_eq!(rule(value.clone()).allows(&attributes), allowed, "{value} {attributes:?}");
        }
    }

    #[test]
    fn non_resource_paths_are_matched() {
        let user = User::anonymous();
        for (url, path, allowed) in [
            ("*", "/anything", true),
            ("/healthz", "/healthz", true),
            ("/healthz", "/healthz/", false),
            ("/healthz/*", "/healthz/ping", true),
            ("/healthz/*", "/healthz", false),
            ("/custom*", "/custom-thing", true),
            ("/api**", "/apis", true),
            ("", "", true),
            ("/*", "/", true),
        ] {
            let get = rule(json!({"verbs": ["get"], "nonResourceURLs": [url]}));
            assert_eq!(get.allows(&Attributes::for_path(&user, "get", path)), allowed, "{url} {path}");
            assert!(!get.allows(&Attributes::for_path(&user, "post", path)));
        }

        let all = rule(json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
        assert!(!all.allows(&Attributes::for_path(&user, "get", "/metrics")));
    }

    #[test]
    fn a_rule_is_formatted_and_split() {
        let one = rule(
            json!({"verbs": ["get", "list"], "apiGroups": ["", "apps"], "resources": ["a", "b"], "resourceNames": ["n"]}),
        );
        assert_eq!(
            one.compact_string(),
            r#"{APIGroups:["" "apps"], Resources:["a" "b"], ResourceNames:["n"], Verbs:["get" "list"]}"#
        );
        assert_eq!((one.parts().count(), one.parts_count()), (8, 8));
        assert!(one.parts().all(|part| one.covers(&part, &Budget::new(100))));

        let urls = rule(json!({"verbs": ["get"], "nonResourceURLs": ["/a", "/b/*"]}));
        let formatted: Vec<String> = urls.parts().map(|p| p.compact_string()).collect();
        assert_eq!(
            formatted,
            [r#"{NonResourceURLs:["/a"], Verbs:["get"]}"#, r#"{NonResourceURLs:["/b/*"], Verbs:["get"]}"#]
        );
    }

    #[test]
    fn rules_cover_their_parts() {
        let pods = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
        let named = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["x"]});
        for (held, part, covered) in [
            (&pods, &pods, true),
            (&pods, &named, true),
            (&named, &pods, false),
            (&json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}), &pods, true),
            (
                &json!({"verbs": ["get"], "apiGroups": [""], "resources": ["*/log"]}),
                &json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}),
                true,
            ),
            (&json!({"verbs": ["get"], "apiGroups": [""], "resources": ["*/log"]}), &pods, false),
            (
                &json!({"verbs": ["get"], "nonResourceURLs": ["/a/*"]}),
                &json!({"verbs": ["get"], "nonResourceURLs": ["/a/b/*"]}),
                true,
            ),
            (
                &json!({"verbs": ["get"], "nonResourceURLs": ["/a/b"]}),
                &json!({"verbs": ["get"], "nonResourceURLs": ["/a/*"]}),
                false,
            ),
            (
                &json!({"verbs": ["get"], "nonResourceURLs": ["*"]}),
                &json!({"verbs": ["get"], "nonResourceURLs": ["/a"]}),
                true,
            ),
            (
                &json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}),
                &json!({"verbs": ["get"], "nonResourceURLs": ["/a"]}),
                false,
            ),
        ] {
            assert_eq!(rule(held.clone()).covers(&rule(part.clone()), &Budget::new(100)), covered, "{held} {part}");
        }
    }
}
