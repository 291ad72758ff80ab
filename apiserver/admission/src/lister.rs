//! Lets plugins read other objects from the cache, decoding only the fields that they need.
//!
//! Reads do not wait for the store and can be stale. [`check_with_fresh_retry`] compensates by repeating a failed check
//! once the cache is up to date, and [`check_with_namespace`] by waiting for a new namespace. An object that cannot be
//! decrypted is an error; it is never treated as absent.

use std::collections::BTreeMap;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::classes::Defaults;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::{fence, store_error};
use kuorum_cache::{Namespaces, Resource};
use kuorum_kinds::descriptor::Scope;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use super::{AdmissionFuture, Operation, Review, reject};

/// Reads a built-in resource, identified by group, version and plural, from the cache.
#[derive(Clone, Copy, Debug)]
pub struct Lister(pub &'static str, pub &'static str, pub &'static str);

impl Lister {
    fn resource(self, request: &ResourceRequest<'_>) -> Result<Resource, ApiError> {
        let Lister(group, version, plural) = self;
        request.app.resource_named(group, version, plural).map(|(_, resource)| resource)
    }

    /// Returns the named cluster-scoped object, if it is in the cache.
    pub fn get<T: DeserializeOwned>(self, request: &ResourceRequest<'_>, name: &str) -> Result<Option<T>, ApiError> {
        self.get_in(request, "", name)
    }

    /// Returns the named object in a namespace, if it is in the cache.
    pub fn get_in<T: DeserializeOwned>(
        self,
        request: &ResourceRequest<'_>,
        namespace: &str,
        name: &str,
    ) -> Result<Option<T>, ApiError> {
        let resource = self.resource(request)?;
        resource.check_readable(namespace, name).map_err(store_error)?;
        let object = resource.view()?.get(namespace, name);
        object.map(|object| parse(&object.json(), name)).transpose()
    }

    /// Returns the cached objects of a namespace.
    pub fn list_in<T: DeserializeOwned>(
        self,
        request: &ResourceRequest<'_>,
        namespace: &str,
    ) -> Result<Vec<T>, ApiError> {
        self.list(request, Namespaces::Only(namespace))
    }

    pub fn list<T: DeserializeOwned>(
        self,
        request: &ResourceRequest<'_>,
        namespaces: Namespaces<'_>,
    ) -> Result<Vec<T>, ApiError> {
        let resource = self.resource(request)?;
        resource.check_all_readable(namespaces).map_err(store_error)?;
        let mut cursor = resource.view()?.snapshot().cursor(namespaces, "");
        let mut objects = Vec::with_capacity(cursor.remaining());
        while let Some(object) = cursor.next_object() {
            objects.push(parse(&object.json(), object.name())?);
        }
        Ok(objects)
    }

    /// Returns the cached classes that may be the default. `defaults` must be the index of this resource.
    pub fn list_defaults<T: DeserializeOwned>(
        self,
        request: &ResourceRequest<'_>,
        defaults: &Defaults,
    ) -> Result<Vec<T>, ApiError> {
        self.resource(request)?
            .check_all_readable(Namespaces::All)
            .map_err(store_error)?;
        let candidates = defaults.candidates()?;
        candidates.iter().map(|object| parse(&object.json(), object.name())).collect()
    }
}

fn parse<T: DeserializeOwned>(json: &[u8], name: &str) -> Result<T, ApiError> {
    serde_json::from_slice(json).map_err(|error| ApiError::internal(format!("failed to read {name:?}: {error}")))
}

/// Runs `check` against the cache. A rejection may be based on stale data, so the check is repeated after a fence; it
/// must therefore have no side effects when it fails.
pub fn check_with_fresh_retry<'a>(
    request: &'a ResourceRequest<'_>,
    mut check: impl FnMut() -> Result<(), ApiError> + Send + 'a,
) -> Option<AdmissionFuture<'a>> {
    check().err()?;
    Some(Box::pin(async move {
        fence(request.app, request.deadline).await?;
        check()
    }))
}

/// Runs `check`, which reads the request's Namespace. If the cache lacks that, a fence comes first, where upstream
/// falls back to a live lookup. Only a create can need it, because a cache that has an object has seen its namespace.
pub fn check_with_namespace<'a>(
    review: &'a Review<'_>,
    check: impl FnOnce() -> Result<(), ApiError> + Send + 'a,
) -> Option<AdmissionFuture<'a>> {
    if review.operation != Operation::Create || !is_namespace_missing(review) {
        return check().err().map(reject);
    }
    Some(Box::pin(async move {
        fence(review.request.app, review.request.deadline).await?;
        check()
    }))
}

/// Whether the request is namespaced and its namespace is not in the cache.
pub fn is_namespace_missing(review: &Review<'_>) -> bool {
    if review.namespace.is_empty() || review.kind.descriptor.scope != Scope::Namespaced {
        return false;
    }
    let namespaces = review.request.app.resource_named("", "v1", "namespaces");
    !namespaces
        .is_ok_and(|(_, namespaces)| namespaces.view().is_ok_and(|view| view.get("", review.namespace).is_some()))
}

/// The `metadata` fields that plugins read.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub uid: String,
    /// RFC 3339 in UTC, so that it sorts as a string.
    #[serde(deserialize_with = "null_as_default")]
    pub creation_timestamp: String,
    #[serde(deserialize_with = "null_as_default")]
    pub annotations: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_default")]
    pub labels: BTreeMap<String, String>,
}

/// Deserializes `null` like an absent field.
pub fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// An object of which only the metadata is decoded.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct PartialObject {
    pub metadata: Metadata,
}

/// Returns the name of the newest class that one of `annotations` marks as the default. Ties are broken by name.
pub fn default_class(classes: Vec<PartialObject>, annotations: &[&str]) -> Option<String> {
    let marked = |m: &Metadata| annotations.iter().any(|a| m.annotations.get(*a).is_some_and(|v| v == "true"));
    let newer = |a: &Metadata, b: &Metadata| {
        a.creation_timestamp
            .cmp(&b.creation_timestamp)
            .then_with(|| b.name.cmp(&a.name))
    };
    classes
        .into_iter()
        .map(|c| c.metadata)
        .filter(marked)
        .max_by(newer)
        .map(|m| m.name)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn the_newest_class_is_the_default() {
        let class = |name: &str, created: &str, default: &str| {
            kuorum_schema::value::from_value::<PartialObject>(&json!({
                "metadata": {"name": name, "creationTimestamp": created, "annotations": {"is-default": default}}
            }))
            .unwrap()
        };

        let old = class("old", "2026-01-01T00:00:00Z", "true");
        let new = class("new", "2026-01-02T00:00:00Z", "true");
        let twin = class("a-twin", "2026-01-02T00:00:00Z", "true");
        let off = class("off", "2026-01-03T00:00:00Z", "false");
        let none = kuorum_schema::value::from_value::<PartialObject>(&json!({"metadata": {"name": "none"}})).unwrap();
        let cases: [(&[&PartialObject], Option<&str>); 5] = [
            (&[], None),
            (&[&off, &none], None),
            (&[&old, &new, &off], Some("new")),
            (&[&new, &old], Some("new")),
            (&[&new, &twin, &old], Some("a-twin")),
        ];

        for (classes, expected) in cases {
            let classes = classes.iter().map(|c| (*c).clone()).collect();
            assert_eq!(default_class(classes, &["is-default", "beta/is-default"]).as_deref(), expected);
        }
    }
}
