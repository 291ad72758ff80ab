//! Which requests a webhook, a policy or a binding is about: rules and label selectors.

use std::sync::Arc;

use kuorum_cache::Object;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::Scope;
use kuorum_kinds::value as json;
use kuorum_schema::selector::Selector;
use serde_json::{Value, json};

use crate::admission::{Operation, Review};
use crate::objects::{LabelView, fence};
use crate::status::ApiError;

pub struct Criteria {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Rules also match other versions of what they name.
    equivalent: bool,
    namespaces: Result<Selector, String>,
    objects: Result<Selector, String>,
}

struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// With their subresources.
    resources: Vec<(String, String)>,
    names: Vec<String>,
    scope: Option<Scope>,
}

impl Criteria {
    pub fn of_webhook(webhook: &Value) -> Self {
        Criteria::read(webhook, json::items(webhook, "rules"))
    }

    /// Of `matchConstraints` or `matchResources`, which match everything if they have no rule.
    pub fn of_policy(criteria: &Value) -> Self {
        match json::items(criteria, "resourceRules") {
            [] => Criteria::read(
                criteria,
                &[json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]})],
            ),
            rules => Criteria::read(criteria, rules),
        }
    }

    fn read(criteria: &Value, rules: &[Value]) -> Self {
        Criteria {
            rules: rules.iter().map(Rule::read).collect(),
            excluded: json::items(criteria, "excludeResourceRules").iter().map(Rule::read).collect(),
            equivalent: json::text(criteria, "matchPolicy") != "Exact",
            namespaces: selector(&criteria["namespaceSelector"]),
            objects: selector(&criteria["objectSelector"]),
        }
    }

    /// Whether a rule may match any request for the resource of this one, in any version.
    pub fn concerns(&self, review: &Review<'_>) -> bool {
        self.rules.iter().any(|rule| {
            rule.resources.iter().any(|(resource, _)| covers(resource, review.kind.row.plural))
                && (lists(&rule.groups, review.kind.row.group) || rule.equivalent(review).is_some())
        })
    }

    /// The version that the rules match the request in.
    pub fn version_for(&self, review: &Review<'_>) -> Option<Arc<Kind>> {
        self.first_match(&self.rules, review).filter(|_| self.first_match(&self.excluded, review).is_none())
    }

    fn first_match(&self, rules: &[Rule], review: &Review<'_>) -> Option<Arc<Kind>> {
        let mut rules = rules.iter().filter(|rule| rule.matches_but_for_version(review));
        if rules.clone().any(|rule| rule.names_version(review.kind)) {
            return Some(review.call.kind.clone());
        }
        rules.find_map(|rule| self.equivalent.then(|| rule.equivalent(review))?)
    }

    /// Whether the object selector matches none of `labels`.
    pub fn passes_over(&self, labels: &[Option<&Value>]) -> bool {
        self.objects.as_ref().is_ok_and(|objects| {
            !objects.is_everything() && !labels.iter().flatten().any(|labels| objects.matches(*labels))
        })
    }

    /// Whether the selectors match.
    pub async fn selects(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<bool, ApiError> {
        self.objects.as_ref().map_err(ApiError::internal)?;
        if self.passes_over(&labels_of(review, object, old)) {
            return Ok(false);
        }
        let namespaces = self.namespaces.as_ref().map_err(ApiError::internal)?;
        if namespaces.is_everything() {
            return Ok(true);
        }
        if review.kind.row.is_namespace {
            let itself = object.filter(|_| review.subresource.is_empty()).or(old).unwrap_or(&Value::Null);
            return Ok(namespaces.matches(json::get(itself, "metadata.labels")));
        }
        Ok(namespace_of(review).await?.is_none_or(|namespace| namespaces.matches(&LabelView(namespace.labels()))))
    }
}

/// Of the new and the old object. The options of a connection have none.
pub fn labels_of<'a>(review: &Review<'_>, object: Option<&'a Value>, old: Option<&'a Value>) -> [Option<&'a Value>; 2] {
    [object, old]
        .map(|object| Some(json::get(object.filter(|_| review.operation != Operation::Connect)?, "metadata.labels")))
}

/// An absent selector selects everything.
pub fn selector(selector: &Value) -> Result<Selector, String> {
    if selector.is_null() {
        return Ok(Selector::from_requirements(Vec::new()));
    }
    Selector::from_label_selector(selector).map_err(|why| why.to_string())
}

/// The namespace that the object is in, if it is in one.
pub async fn namespace_of(review: &Review<'_>) -> Result<Option<Arc<Object>>, ApiError> {
    if review.kind.row.scope == Scope::Cluster {
        return Ok(None);
    }
    let (_, namespaces) = review.call.app.resource_named("", "v1", "namespaces")?;
    if let found @ Some(_) = namespaces.get("", review.namespace) {
        return Ok(found);
    }
    fence(review.call.app, review.call.deadline).await?;
    namespaces
        .get("", review.namespace)
        .map(Some)
        .ok_or_else(|| ApiError::not_found("", "namespaces", review.namespace))
}

impl Rule {
    fn read(rule: &Value) -> Self {
        let texts = |key| json::items(rule, key).iter().filter_map(Value::as_str);
        let list = |key| texts(key).map(str::to_owned).collect();
        let resources = texts("resources").map(|name| name.split_once('/').unwrap_or((name, "")));
        Rule {
            operations: list("operations"),
            groups: list("apiGroups"),
            versions: list("apiVersions"),
            resources: resources.map(|(resource, subresource)| (resource.to_owned(), subresource.to_owned())).collect(),
            names: list("resourceNames"),
            scope: match json::text(rule, "scope") {
                "Namespaced" => Some(Scope::Namespaced),
                "Cluster" => Some(Scope::Cluster),
                _ => None,
            },
        }
    }

    fn matches_but_for_version(&self, review: &Review<'_>) -> bool {
        lists(&self.operations, review.operation.as_str())
            && self.scope.is_none_or(|scope| scope == review.kind.row.scope)
            && self.resources.iter().any(|(resource, subresource)| {
                covers(resource, review.resource) && covers(subresource, review.subresource)
            })
            && (self.names.is_empty() || self.names.iter().any(|name| name == review.name))
    }

    fn names_version(&self, kind: &Kind) -> bool {
        lists(&self.groups, kind.row.group) && lists(&self.versions, kind.row.version)
    }

    /// Another version of the request's objects that the rule names.
    fn equivalent(&self, review: &Review<'_>) -> Option<Arc<Kind>> {
        let row = &review.kind.row;
        // Only what expires (events) is served by two groups.
        let spans_groups = row.expires || row.storage_kind().0 != row.group;
        if !spans_groups && !lists(&self.groups, row.group) {
            return None;
        }
        let served = review.call.app.kinds.load();
        let groups = served.registry.groups().iter().filter(|group| lists(&self.groups, &group.name));
        let mut kinds = groups.flat_map(|group| group.kinds().iter().chain(group.unserved()));
        let has_subresource =
            |kind: &Kind| review.subresource.is_empty() || kind.row.subresource(review.subresource).is_some();
        kinds
            .find(|kind| {
                kind.storage_prefix == review.kind.storage_prefix && self.names_version(kind) && has_subresource(kind)
            })
            .cloned()
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern == "*" || pattern == name
}

fn lists(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| covers(pattern, name))
}
