//! The JSON of a cached object in a served version. A custom resource is pruned and defaulted only once for each of its
//! versions and each change of its CRD, which mostly changes nothing.

use std::sync::Arc;

use kuorum_cache::{Object, SlowPath, Variant};
use kuorum_kinds::kind::Kind;
use kuorum_schema::codec::{self, stored};

/// Returns the JSON in the version of `kind`, unless that equals the stored JSON.
pub fn changed_json(kind: &Arc<Kind>, object: &Object) -> Option<Variant> {
    if object.is_unchanged_in(kind.schema_id()) {
        return in_api_version(kind, object);
    }
    if let Some(converted) = object.variant(kind) {
        return Some(converted);
    }

    SlowPath::Conversion.count();
    let mut value = object.value();
    let mut json = Vec::with_capacity(object.json_len() + 64);
    kind.from_storage(&mut value);
    codec::encode(&value, &kind.schema, &mut json);

    let renamed = in_api_version(kind, object);
    let is_unchanged = match &renamed {
        Some(renamed) => **renamed == json,
        None => *json == *object.json(),
    };
    if is_unchanged {
        object.set_unchanged_in(kind.schema_id());
        return renamed;
    }

    // A variant must not stand in for a webhook's result.
    let is_kept = kind.custom.is_some() && !needs_webhook(kind, object);
    Some(if is_kept {
        object.cache_variant(kind, json.into_boxed_slice().into())
    } else {
        Arc::new(json.into())
    })
}

/// Whether an object lacks a default that `kind`, the storage version of a built-in kind, adds on reads.
pub fn lacks_defaults(kind: &Kind, object: &Object) -> bool {
    let Some(default) = kind.descriptor.hooks.default_on_read else {
        return false;
    };
    if object.is_unchanged_in(kind.id) {
        return false;
    }

    let stored = object.value();
    let mut defaulted = stored.clone();
    default(&mut defaulted);
    let is_complete = defaulted == stored;
    if is_complete {
        object.set_unchanged_in(kind.id);
    }
    !is_complete
}

/// Replaces `apiVersion`, if the object has another one and its versions differ in nothing else.
fn in_api_version(kind: &Kind, object: &Object) -> Option<Variant> {
    if !kind.has_equal_versions() || begins_with_version(object, &kind.api_version) {
        return None;
    }

    let document = object.document();
    let json = &document.text()[..object.json_len()];
    let version = stored::member(json, "apiVersion")?.trim_matches('"');
    let range = json.substr_range(version)?;
    let parts = [&json[..range.start], &kind.api_version, &json[range.end..]];
    (version != kind.api_version).then(|| Arc::new(parts.concat().into()))
}

/// Compares in place, because reading the document of an object that shares a template would copy it.
fn begins_with_version(object: &Object, api_version: &str) -> bool {
    const HEAD: &[u8] = b"{\"apiVersion\":\"";
    object.json_starts_with(HEAD)
        && object.json_matches_at(HEAD.len(), api_version.as_bytes())
        && object.json_matches_at(HEAD.len() + api_version.len(), b"\"")
}

/// Returns the webhook's conversion of an object, if it needs one and has one.
pub fn webhook_result(kind: &Arc<Kind>, object: &Object) -> Option<Variant> {
    if needs_webhook(kind, object) { object.variant(kind) } else { None }
}

/// Whether only the conversion webhook can give the object the version of `kind`.
pub fn needs_webhook(kind: &Kind, object: &Object) -> bool {
    if kind.conversion_webhook().is_none() {
        return false;
    }
    // These two checks settle most objects without reading their document.
    if begins_with_version(object, &kind.api_version) || object.is_unchanged_in(kind.id) {
        return false;
    }

    let document = object.document();
    let stored_version = document.member("apiVersion").unwrap_or_default().trim_matches('"');
    stored_version != kind.api_version
}
