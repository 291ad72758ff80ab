//! Which objects a watcher wants.

use std::sync::Arc;

use kuorum_schema::selector::shard::Shard;

use super::bucket::{BucketKey, label_hash};
use super::event::Inspects;
use super::shards::ScopedShard;
use crate::namespaces::Namespaces;
use crate::object::Object;

/// The indexable part of a watch's selection. The default selects all objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub namespace: Option<String>,
    pub name: Option<String>,
    /// A selectable field (its index in the resource) and the value that it must have.
    pub field: Option<(usize, String)>,
    pub shard: Option<Shard>,
}

impl Scope {
    pub fn of(namespaces: Namespaces<'_>) -> Self {
        match namespaces {
            Namespaces::All => Scope::default(),
            Namespaces::Only(name) => Scope { namespace: Some(name.to_owned()), ..Scope::default() },
        }
    }

    pub fn namespaces(&self) -> Namespaces<'_> {
        self.namespace.as_deref().map_or(Namespaces::All, Namespaces::Only)
    }

    /// Returns the object's key, if the scope has only one.
    pub fn key(&self, namespaced: bool) -> Option<String> {
        let name = self.name.as_deref()?;
        Some(if namespaced {
            [self.namespace.as_deref()?, "/", name].concat()
        } else {
            name.to_owned()
        })
    }

    /// Whether it selects by nothing but namespace and name.
    pub fn is_key_range(&self) -> bool {
        self.field.is_none() && self.shard.is_none()
    }

    pub fn matches(&self, object: &Object) -> bool {
        // The hash of the UID is in the object itself, and the texts are one cache miss further.
        self.shard.as_ref().is_none_or(|shard| object.is_in(shard))
            && self
                .namespace
                .as_deref()
                .is_none_or(|namespace| namespace == object.namespace())
            && self.name.as_deref().is_none_or(|name| name == object.name())
            && self.field.as_ref().is_none_or(|(index, value)| value == object.field(*index))
    }
}

/// A predicate for selection beyond the [`Scope`].
#[derive(Clone)]
pub struct Filter {
    pub accepts: Arc<dyn Fn(&Object) -> bool + Send + Sync>,
    /// Whether `accepts` reads more than an object's key, labels and selectable fields.
    pub reads_bodies: bool,
    /// The key and the value of a label without which it accepts no object.
    pub required_label: Option<Box<(String, String)>>,
}

#[derive(Clone)]
pub(crate) struct Selection {
    pub scope: Scope,
    pub filter: Option<Filter>,
    /// Whether the watcher selects exactly its bucket's events, so that encoded chunks can be shared.
    pub shareable: bool,
}

impl Selection {
    pub fn new(scope: Scope, filter: Option<Filter>, namespaced: bool) -> Self {
        let is_whole_bucket = match (&scope.namespace, &scope.name, &scope.field) {
            (_, None, None) => true,
            _ if scope.shard.is_some() => false,
            (None, None, Some(_)) => true,
            (namespace, Some(_), None) => namespace.is_some() == namespaced,
            _ => false,
        };
        Selection {
            shareable: is_whole_bucket && filter.is_none(),
            scope,
            filter,
        }
    }

    pub fn selects(&self, object: &Object) -> bool {
        self.scope.matches(object) && self.filter.as_ref().is_none_or(|filter| (filter.accepts)(object))
    }

    /// Like [`Selection::selects`], as far as that can be told without the object's body.
    pub fn may_select(&self, object: &Object) -> bool {
        if self.inspects() == Inspects::Body {
            self.scope.matches(object)
        } else {
            self.selects(object)
        }
    }

    pub(super) fn inspects(&self) -> Inspects {
        match &self.filter {
            Some(filter) if filter.reads_bodies => Inspects::Body,
            None if self.scope.is_key_range() => Inspects::Key,
            _ => Inspects::Metadata,
        }
    }

    /// Returns the most selective index that applies.
    pub fn bucket_key(&self, namespaced: bool) -> BucketKey {
        if let Some(key) = self.scope.key(namespaced) {
            return BucketKey::Object(key.into());
        }
        if let Some((index, value)) = &self.scope.field {
            return BucketKey::Field(*index, value.as_str().into());
        }

        let namespace = self.scope.namespace.as_deref();
        // All shards of a controller have the same label selector, so that label's bucket would wake each of them.
        if let Some(shard) = self.scope.shard.clone() {
            return BucketKey::Shard(Box::new(ScopedShard { namespace: namespace.map(Box::from), shard }));
        }
        if let Some((key, value)) = self.filter.as_ref().and_then(|filter| filter.required_label.as_deref()) {
            return BucketKey::Label {
                hash: label_hash(namespace, key, value),
                namespace: namespace.map(Box::from),
            };
        }
        namespace.map_or(BucketKey::All, |namespace| BucketKey::Namespace(namespace.into()))
    }
}
