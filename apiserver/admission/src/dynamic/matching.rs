//! Matches requests against the rules and label selectors of a webhook, policy or binding.

use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::objects::fence;
use kuorum_cache::Object;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1::{
    MatchResources, MutatingWebhook, NamedRuleWithOperations, RuleWithOperations,
};
use kuorum_schema::selector::Selector;
use kuorum_schema::{Value, object};

use crate::{Operation, Review};

/// The rules and selectors of a webhook, policy or binding.
pub struct MatchCriteria {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// `matchPolicy: Equivalent`: rules also match other versions of the resources that they name.
    equivalent: bool,
    namespaces: Result<Selector, String>,
    objects: Result<Selector, String>,
}

struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<ResourcePattern>,
    names: Vec<String>,
    scope: Option<Scope>,
}

/// An entry of a rule's `resources`, such as `pods` or `*/status`.
struct ResourcePattern {
    resource: String,
    subresource: String,
}

impl ResourcePattern {
    fn parse(text: &str) -> Self {
        let (resource, subresource) = text.split_once('/').unwrap_or((text, ""));
        ResourcePattern {
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
        }
    }
}

impl MatchCriteria {
    pub fn from_webhook(webhook: &MutatingWebhook) -> Self {
        // A webhook has the selectors and the match policy of a policy, under the same names.
        MatchCriteria::parse(MatchResources::of(webhook), webhook.rules().as_slice())
    }

    /// Parses `matchConstraints` or `matchResources`, which match everything if they have no rules.
    pub fn from_policy(criteria: &MatchResources) -> Self {
        match criteria.resource_rules().as_slice() {
            [] => MatchCriteria::parse(
                criteria,
                &[object!(RuleWithOperations {
                    OPERATIONS: ["*"],
                    API_GROUPS: ["*"],
                    API_VERSIONS: ["*"],
                    RESOURCES: ["*/*"]
                })],
            ),
            rules => MatchCriteria::parse(criteria, rules),
        }
    }

    fn parse(criteria: &MatchResources, rules: &[Value]) -> Self {
        MatchCriteria {
            rules: rules.iter().map(NamedRuleWithOperations::of).map(Rule::parse).collect(),
            excluded: criteria.exclude_resource_rules().iter().map(Rule::parse).collect(),
            equivalent: criteria.match_policy() != Some("Exact"),
            namespaces: parse_selector(criteria.namespace_selector()),
            objects: parse_selector(criteria.object_selector()),
        }
    }

    /// Whether any rule could match a request for this resource, in any version.
    pub fn may_match_resource(&self, review: &Review<'_>) -> bool {
        self.rules.iter().any(|rule| {
            rule.resources
                .iter()
                .any(|pattern| matches_pattern(&pattern.resource, review.kind.descriptor.plural))
                && (matches_any(&rule.groups, review.kind.descriptor.group) || rule.equivalent_kind(review).is_some())
        })
    }

    /// Returns the API version in which the rules match the request, or `None` if they do not match.
    pub fn matching_version(&self, review: &Review<'_>) -> Option<Arc<Kind>> {
        let version = self.first_match(&self.rules, review)?;
        if self.first_match(&self.excluded, review).is_some() {
            return None;
        }
        Some(version)
    }

    fn first_match(&self, rules: &[Rule], review: &Review<'_>) -> Option<Arc<Kind>> {
        let mut rules = rules.iter().filter(|rule| rule.matches_ignoring_version(review));
        if rules.clone().any(|rule| rule.matches_version(review.kind)) {
            return Some(review.request.kind.clone());
        }
        rules.find_map(|rule| self.equivalent.then(|| rule.equivalent_kind(review))?)
    }

    /// Whether the object selector matches none of `labels`.
    pub fn excludes_labels(&self, labels: &[Option<&Value>]) -> bool {
        self.objects.as_ref().is_ok_and(|objects| {
            !objects.is_everything() && !labels.iter().flatten().any(|labels| objects.matches(*labels))
        })
    }

    /// Whether both the object selector and the namespace selector match.
    pub async fn matches_selectors(&self, request: &mut RequestLabels<'_>) -> Result<bool, ApiError> {
        self.objects.as_ref().map_err(ApiError::internal)?;
        if self.excludes_labels(&request.of_objects) {
            return Ok(false);
        }

        let namespaces = self.namespaces.as_ref().map_err(ApiError::internal)?;
        if namespaces.is_everything() {
            return Ok(true);
        }
        if let Some(labels) = request.of_written_namespace {
            return Ok(namespaces.matches(labels));
        }

        if request.namespace.is_none() {
            request.namespace = get_namespace(request.review).await?;
        }
        Ok(request
            .namespace
            .as_ref()
            .is_none_or(|namespace| namespaces.matches(&namespace.labels())))
    }
}

/// What selectors see of a request. It is looked up once, because there may be thousands of bindings.
pub struct RequestLabels<'a> {
    review: &'a Review<'a>,
    of_objects: [Option<&'a Value>; 2],
    /// Set if the object is itself a Namespace.
    of_written_namespace: Option<&'a Value>,
    /// Set when a selector first needs it.
    namespace: Option<Arc<Object>>,
}

impl<'a> RequestLabels<'a> {
    pub fn new(review: &'a Review<'a>, object: Option<&'a Value>, old: Option<&'a Value>) -> Self {
        let written = match object {
            Some(object) if review.subresource.is_empty() => object,
            _ => old.unwrap_or(&Value::Null),
        };
        RequestLabels {
            review,
            of_objects: object_labels(review, object, old),
            of_written_namespace: review.kind.descriptor.is_namespace.then(|| object_meta(written).labels().raw()),
            namespace: None,
        }
    }
}

/// Returns the labels of the new and the old object. The options object of a CONNECT request has none.
pub fn object_labels<'a>(
    review: &Review<'_>,
    object: Option<&'a Value>,
    old: Option<&'a Value>,
) -> [Option<&'a Value>; 2] {
    if review.operation == Operation::Connect {
        return [None, None];
    }
    [object, old].map(|object| Some(object_meta(object?).labels().raw()))
}

/// Parses a label selector. An absent selector matches everything.
pub fn parse_selector(selector: &Value) -> Result<Selector, String> {
    if selector.is_null() {
        return Ok(Selector::from_requirements(Vec::new()));
    }
    Selector::from_label_selector(selector).map_err(|reason| reason.to_string())
}

/// Returns the object's Namespace, or `None` for a cluster-scoped object.
pub async fn get_namespace(review: &Review<'_>) -> Result<Option<Arc<Object>>, ApiError> {
    if review.kind.descriptor.scope == Scope::Cluster {
        return Ok(None);
    }
    let (_, namespaces) = review.request.app.resource_named("", "v1", "namespaces")?;
    if let cached @ Some(_) = namespaces.view()?.get("", review.namespace) {
        return Ok(cached);
    }

    fence(review.request.app, review.request.deadline).await?;
    namespaces
        .check_readable("", review.namespace)
        .map_err(|error| error.into_undecided())?;
    namespaces
        .view()?
        .get("", review.namespace)
        .map(Some)
        .ok_or_else(|| ApiError::not_found("", "namespaces", review.namespace))
}

impl Rule {
    fn parse(rule: &NamedRuleWithOperations) -> Self {
        let list = |texts: Items<'_, &str>| texts.iter().map(str::to_owned).collect();
        Rule {
            operations: list(rule.operations()),
            groups: list(rule.api_groups()),
            versions: list(rule.api_versions()),
            resources: rule.resources().iter().map(ResourcePattern::parse).collect(),
            names: list(rule.resource_names()),
            scope: match rule.scope().unwrap_or_default() {
                "Namespaced" => Some(Scope::Namespaced),
                "Cluster" => Some(Scope::Cluster),
                _ => None,
            },
        }
    }

    fn matches_ignoring_version(&self, review: &Review<'_>) -> bool {
        matches_any(&self.operations, review.operation.as_str())
            && self.scope.is_none_or(|scope| scope == review.kind.descriptor.scope)
            && self.resources.iter().any(|ResourcePattern { resource, subresource }| {
                matches_pattern(resource, review.resource) && matches_pattern(subresource, review.subresource)
            })
            && (self.names.is_empty() || self.names.iter().any(|name| name == review.name))
    }

    fn matches_version(&self, kind: &Kind) -> bool {
        matches_any(&self.groups, kind.descriptor.group) && matches_any(&self.versions, kind.descriptor.version)
    }

    /// Returns another version of the requested resource that the rule matches.
    fn equivalent_kind(&self, review: &Review<'_>) -> Option<Arc<Kind>> {
        let descriptor = &review.kind.descriptor;
        // Only events, the one kind that expires, are served by two groups.
        let spans_groups = descriptor.expires || descriptor.storage_kind().group != descriptor.group;
        if !spans_groups && !matches_any(&self.groups, descriptor.group) {
            return None;
        }

        let served = review.request.app.kinds.load();
        let groups = served
            .registry
            .groups()
            .iter()
            .filter(|group| matches_any(&self.groups, &group.name));

        let mut kinds = groups.flat_map(|group| group.kinds().iter().chain(group.unserved()));
        let has_subresource =
            |kind: &Kind| review.subresource.is_empty() || kind.descriptor.subresource(review.subresource).is_some();
        kinds
            .find(|kind| {
                kind.storage_prefix == review.kind.storage_prefix && self.matches_version(kind) && has_subresource(kind)
            })
            .cloned()
    }
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    pattern == "*" || pattern == name
}

fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, name))
}
