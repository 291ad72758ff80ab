//! Which objects a list, a watch or a collection delete means: namespace, name, label and field selectors.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use kuorum_cache::watch::{Filter, Scope};
use kuorum_cache::{Object, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::selector::{FieldSelector, Selector};
use serde_json::Value;

use crate::call::Call;
use crate::conversion;
use crate::objects::LabelView;
use crate::request::negotiate::View;
use crate::request::options::ListOptions;
use crate::status::ApiError;

/// A parsed selection of objects of one resource.
pub struct Selection {
    /// What the cache's index can answer.
    pub scope: Scope,
    /// What must be tested beside it; `None`: nothing.
    pub filter: Option<Filter>,
    /// Whether the client named no selector: a partial list can then say how many objects remain.
    pub everything: bool,
    /// Whether it looks at fields that only the served version has.
    pub reads_served_fields: bool,
}

impl Selection {
    /// Reads the selectors of a request; 400 for bad ones and for fields that the kind does not know. In between the other
    /// options are judged, as by the real server.
    pub fn parse(call: &Call<'_>, resource: &Resource, options: &ListOptions) -> Result<Self, ApiError> {
        let labels = Selector::parse(&options.label_selector).map_err(|e| ApiError::bad_request(e.to_string()))?;
        let fields = FieldSelector::parse(&options.field_selector).map_err(|e| ApiError::bad_request(e.to_string()))?;
        options.validate()?;
        for term in fields.terms() {
            call.kind.check_selectable(&term.field).map_err(ApiError::bad_request)?;
        }
        let name = call.info.name();
        if !name.is_empty() && !fields.is_everything() && fields.requires_exact_match("metadata.name") != Some(name) {
            return Err(ApiError::bad_request("fieldSelector metadata.name doesn't match requested name"));
        }
        let mut scope = Scope::default();
        let namespaced = resource.spec().namespaced;
        if namespaced && !call.info.namespace.is_empty() {
            scope.namespace = Some(call.info.namespace.to_owned());
        }
        if !name.is_empty() {
            scope.name = Some(name.to_owned());
        }
        let mut rest: BTreeMap<&str, Condition> = BTreeMap::new();
        for term in fields.terms() {
            let indexed = term.equal && index_term(&mut scope, resource, namespaced, &term.field, &term.value);
            if !indexed {
                let condition = rest.entry(&term.field).or_insert_with(|| Condition {
                    field: FieldOf::find(call.kind, resource, &term.field),
                    equal: HashSet::new(),
                    unequal: HashSet::new(),
                });
                let values = if term.equal { &mut condition.equal } else { &mut condition.unequal };
                values.insert(term.value.clone());
            }
        }
        let rest: Vec<Condition> = rest.into_values().collect();
        let everything = labels.is_everything() && fields.is_everything();
        let reads_served_fields = rest.iter().any(|condition| matches!(condition.field, FieldOf::Served(_)));
        let filter = (!labels.is_everything() || !rest.is_empty()).then(|| -> Filter {
            let labels = (!labels.is_everything()).then_some(labels);
            let kind = call.kind.clone();
            Arc::new(move |object: &Object| {
                let served = LazyCell::new(|| conversion::shown(&kind, object).unwrap_or_default());
                labels.as_ref().is_none_or(|labels| labels.matches(&LabelView(object.labels())))
                    && rest.iter().all(|condition| condition.matches(object, &served))
            })
        });
        Ok(Selection { scope, filter, everything, reads_served_fields })
    }

    /// Whether it selects by nothing but namespace and name.
    pub fn is_key_range(&self) -> bool {
        self.filter.is_none() && self.scope.field.is_none()
    }

    /// Whether objects must pass a conversion webhook. Metadata alone does not: garbage collectors go on when it is down.
    pub fn needs_conversion(&self, call: &Call<'_>) -> bool {
        call.kind.conversion_webhook().is_some()
            && (self.reads_served_fields || matches!(call.accept.view, View::Object | View::Table))
    }

    pub fn matches(&self, object: &Object) -> bool {
        self.scope.matches(object) && self.filter.as_ref().is_none_or(|filter| filter(object))
    }
}

/// Moves an equality into the scope, if there is an index for it and no other value is demanded there.
fn index_term(scope: &mut Scope, resource: &Resource, namespaced: bool, field: &str, value: &str) -> bool {
    let slot = match field {
        "metadata.name" => &mut scope.name,
        "metadata.namespace" if namespaced => &mut scope.namespace,
        _ => {
            let Some(index) = resource.field_index(field).filter(|_| scope.field.is_none()) else { return false };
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

/// All terms on one field that no index answers.
struct Condition {
    field: FieldOf,
    equal: HashSet<String>,
    unequal: HashSet<String>,
}

impl Condition {
    /// `served` is the object in the served version, converted at most once for all conditions.
    fn matches(&self, object: &Object, served: &LazyCell<Value, impl FnOnce() -> Value>) -> bool {
        let allows = |value: &str| self.equal.iter().all(|wanted| wanted == value) && !self.unequal.contains(value);
        match &self.field {
            FieldOf::Name => allows(object.name()),
            FieldOf::Namespace => allows(object.namespace()),
            FieldOf::Index(index) => allows(object.field(*index)),
            FieldOf::Served(read) => allows(&read(served)),
        }
    }
}

/// Where a field's value is.
enum FieldOf {
    Name,
    Namespace,
    /// Of the cache.
    Index(usize),
    /// Only the served version has it (`regarding.kind` of events.k8s.io): the object is converted.
    Served(Box<dyn Fn(&Value) -> String + Send + Sync>),
}

impl FieldOf {
    fn find(kind: &Kind, resource: &Resource, field: &str) -> Self {
        match (field, resource.field_index(field)) {
            ("metadata.name", _) => FieldOf::Name,
            ("metadata.namespace", _) => FieldOf::Namespace,
            (_, Some(index)) => FieldOf::Index(index),
            (_, None) => {
                let read = kind.row.fields.iter().find(|known| known.name == field).map(|known| known.value);
                let custom = kind.defined_fields().iter().find(|known| known.name == field).cloned();
                FieldOf::Served(Box::new(move |object| {
                    let custom = || custom.as_ref().map(|field| field.value(object));
                    read.map(|read| read(object)).or_else(custom).unwrap_or_default()
                }))
            }
        }
    }
}
