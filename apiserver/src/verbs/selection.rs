//! Selects the objects of a list, watch or deletecollection by namespace, name, and label, field and shard selectors.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use kuorum_apiserver_http::request::negotiate::View;
use kuorum_apiserver_http::request::options::ListOptions;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::conversion::{self, WebhookUse};
use kuorum_apiserver_state::response::served_json::needs_webhook;
use kuorum_cache::watch::{Filter, Scope};
use kuorum_cache::{LabelSummary, Object, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::features::Gate;
use kuorum_schema::selector::shard::{Shard, ShardSelector};
use kuorum_schema::selector::{FieldSelector, Selector};

/// A few required labels already reject nearly all other objects.
const SUMMARIZED_LABELS_MAX: usize = 4;

/// A parsed selection of objects of one resource.
pub struct Selection {
    /// The part that the cache's indexes can evaluate.
    pub scope: Scope,
    /// The remaining conditions, if any.
    pub filter: Option<Filter>,
    /// The selector of the scope's shard.
    pub shard_selector: Option<ShardSelector>,
    /// Whether there are no selectors, in which case a page can report `remainingItemCount`.
    pub everything: bool,
    /// Whether the filter reads fields or labels that the storage version may lack.
    pub reads_served_fields: bool,
    /// The labels that the filter requires to have one value.
    required_labels: LabelSummary,
}

impl Selection {
    /// Parses the selectors. Fails with 400 for invalid syntax or unsupported fields. The other options are validated
    /// between these two checks, as in kube-apiserver.
    pub fn parse(request: &ResourceRequest<'_>, resource: &Resource, options: &ListOptions) -> Result<Self, ApiError> {
        let labels = Selector::parse(&options.label_selector).map_err(|e| ApiError::bad_request(e.to_string()))?;
        let fields = FieldSelector::parse(&options.field_selector).map_err(|e| ApiError::bad_request(e.to_string()))?;
        options.validate()?;
        for term in fields.terms() {
            request.kind.check_selectable(&term.field).map_err(ApiError::bad_request)?;
        }

        let name = request.info.name();
        if !name.is_empty() && !fields.is_everything() && fields.requires_exact_match("metadata.name") != Some(name) {
            return Err(ApiError::bad_request("fieldSelector metadata.name doesn't match requested name"));
        }

        let shard_selector = parse_shard_selector(request, &options.shard_selector)?;
        let mut scope = Scope {
            shard: shard_selector.as_ref().map(Shard::new),
            ..Scope::default()
        };
        if resource.spec().namespaced && !request.info.namespace.is_empty() {
            scope.namespace = Some(request.info.namespace.to_owned());
        }
        if !name.is_empty() {
            scope.name = Some(name.to_owned());
        }

        let conditions = index_fields(&mut scope, request.kind, resource, &fields);
        let everything = labels.is_everything() && fields.is_everything() && shard_selector.is_none();

        // A conversion webhook may change labels, and the cache's indexes know only the stored ones.
        let reads_served_labels = !labels.is_everything() && request.kind.conversion_webhook().is_some();
        let reads_served_fields = reads_served_labels
            || conditions
                .iter()
                .any(|condition| matches!(condition.field, FieldSource::Served(_)));
        let exact = if reads_served_labels { Vec::new() } else { exact_labels(&labels) };
        let required_labels = exact.iter().copied().collect();

        // A long value, such as the name of a node or an instance, tends to select the fewest objects.
        let rarest = exact.into_iter().max_by_key(|(_, value)| value.len());
        let required_label = rarest.map(|(key, value)| Box::new((key.to_owned(), value.to_owned())));

        let labels = if labels.is_everything() { None } else { Some(labels) };
        let filter = if labels.is_none() && conditions.is_empty() {
            None
        } else {
            let predicate = Predicate { kind: request.kind.clone(), labels, fields: conditions };
            let accepts = Arc::new(move |object: &Object| predicate.accepts(object));
            Some(Filter { accepts, reads_bodies: reads_served_fields, required_label })
        };

        Ok(Selection {
            scope,
            filter,
            shard_selector,
            everything,
            reads_served_fields,
            required_labels,
        })
    }

    /// Whether it selects by nothing but namespace and name.
    pub fn is_key_range(&self) -> bool {
        self.filter.is_none() && self.scope.is_key_range()
    }

    /// Returns `None` if the kind has no conversion webhook.
    pub fn webhook_use(&self, request: &ResourceRequest<'_>) -> Option<WebhookUse> {
        request.kind.conversion_webhook()?;

        // The garbage collector lists and watches metadata, and must work while the webhook is down. A selector cannot
        // fall back to the stored labels, because a watch would then report objects as deleted.
        let is_metadata = matches!(request.accept.view, View::PartialObjectMetadata | View::PartialObjectMetadataList);
        if is_metadata && !self.reads_served_fields {
            return Some(WebhookUse::Optional);
        }
        Some(WebhookUse::Required)
    }

    pub fn matches(&self, object: &Object) -> bool {
        object.label_summary().may_contain(self.required_labels)
            && self.scope.matches(object)
            && self.filter.as_ref().is_none_or(|filter| (filter.accepts)(object))
    }
}

/// Without its gate, the selector is ignored. A client sees that a list has no `shardInfo`, and selects by itself.
fn parse_shard_selector(request: &ResourceRequest<'_>, text: &str) -> Result<Option<ShardSelector>, ApiError> {
    let is_in_force = !text.is_empty() && request.app.features().enabled(Gate::ShardedListAndWatch);
    let selector = is_in_force.then(|| kuorum_cel::shard_selector::parse(text)).transpose();
    selector.map_err(|problem| ApiError::bad_request(format!("invalid shard selector: {problem}")))
}

/// The part of a selection that no index can evaluate.
struct Predicate {
    kind: Arc<Kind>,
    labels: Option<Selector>,
    fields: Vec<FieldCondition>,
}

impl Predicate {
    fn accepts(&self, object: &Object) -> bool {
        let served = LazyCell::new(|| conversion::in_served_version(&self.kind, object).unwrap_or_default());
        let has_labels = match &self.labels {
            None => true,
            Some(labels) if needs_webhook(&self.kind, object) => labels.matches(object_meta(&served).labels().raw()),
            Some(labels) => labels.matches(&object.labels()),
        };
        has_labels && self.fields.iter().all(|condition| condition.matches(object, &served))
    }
}

/// Returns the first labels that `selector` requires to have one value.
fn exact_labels(selector: &Selector) -> Vec<(&str, &str)> {
    let keys = selector.requirements().iter().map(|requirement| requirement.key());
    keys.take(SUMMARIZED_LABELS_MAX)
        .filter_map(|key| Some((key, selector.requires_exact_match(key)?)))
        .collect()
}

/// Moves the terms that an index can evaluate into `scope`, and returns the conditions that remain.
fn index_fields(scope: &mut Scope, kind: &Kind, resource: &Resource, fields: &FieldSelector) -> Vec<FieldCondition> {
    let mut conditions: BTreeMap<&str, FieldCondition> = BTreeMap::new();
    for term in fields.terms() {
        if term.equal && index_term(scope, resource, &term.field, &term.value) {
            continue;
        }

        let condition = conditions.entry(&term.field).or_insert_with(|| FieldCondition {
            field: FieldSource::find(kind, resource, &term.field),
            equal: HashSet::new(),
            unequal: HashSet::new(),
        });
        let values = if term.equal { &mut condition.equal } else { &mut condition.unequal };
        values.insert(term.value.clone());
    }
    conditions.into_values().collect()
}

/// Moves an equality term into the scope, if it has an index and does not conflict with another term. Returns whether
/// the scope now implies the term.
fn index_term(scope: &mut Scope, resource: &Resource, field: &str, value: &str) -> bool {
    let slot = match field {
        "metadata.name" => &mut scope.name,
        "metadata.namespace" if resource.spec().namespaced => &mut scope.namespace,
        // A scope has room for only one other field.
        _ if scope.field.is_some() => return false,
        _ => {
            let Some(index) = resource.field_index(field) else {
                return false;
            };
            scope.field = Some((index, value.to_owned()));
            return true;
        }
    };

    match slot {
        Some(already) => already == value,
        None => {
            *slot = Some(value.to_owned());
            true
        }
    }
}

/// All unindexed terms on one field.
struct FieldCondition {
    field: FieldSource,
    equal: HashSet<String>,
    unequal: HashSet<String>,
}

impl FieldCondition {
    /// `served` is the object in the served version, converted at most once for all conditions.
    fn matches(&self, object: &Object, served: &LazyCell<Value, impl FnOnce() -> Value>) -> bool {
        let allows = |value: &str| self.equal.iter().all(|required| required == value) && !self.unequal.contains(value);
        match &self.field {
            FieldSource::Name => allows(object.name()),
            FieldSource::Namespace => allows(object.namespace()),
            FieldSource::Index(index) => allows(object.field(*index)),
            FieldSource::Served(read) => allows(&read(served)),
        }
    }
}

/// The source of a field's value.
enum FieldSource {
    Name,
    Namespace,
    /// A field that the cache indexes.
    Index(usize),
    /// Only the served version has it (`regarding.kind` of events.k8s.io): the object is converted.
    Served(Box<dyn Fn(&Value) -> String + Send + Sync>),
}

impl FieldSource {
    fn find(kind: &Kind, resource: &Resource, field: &str) -> Self {
        match (field, resource.field_index(field)) {
            ("metadata.name", _) => FieldSource::Name,
            ("metadata.namespace", _) => FieldSource::Namespace,
            (_, Some(index)) => FieldSource::Index(index),
            (_, None) => {
                let read = kind
                    .descriptor
                    .fields
                    .iter()
                    .find(|candidate| candidate.name == field)
                    .map(|candidate| candidate.value);

                let custom = kind
                    .crd_selectable_fields()
                    .iter()
                    .find(|candidate| candidate.name == field)
                    .cloned();
                FieldSource::Served(Box::new(move |object| {
                    let custom = || custom.as_ref().map(|field| field.value(object));
                    read.map(|read| read(object)).or_else(custom).unwrap_or_default()
                }))
            }
        }
    }
}
