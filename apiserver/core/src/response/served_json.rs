//! The JSON of a cached object in a served version. A custom resource is pruned and defaulted only once for each of its
//! versions and each change of its CRD, which mostly changes nothing.

use std::sync::Arc;

use kuorum_cache::{Object, Variant};
use kuorum_kinds::kind::Kind;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::codec;

/// Returns the JSON in the version of `kind`, unless that equals the stored JSON.
pub fn changed_json(kind: &Arc<Kind>, object: &Object) -> Option<Variant> {
    if object.is_unchanged_in(kind.id) {
        return None;
    }
    if let Some(converted) = object.variant(kind) {
        return Some(converted);
    }
    metrics::counter!("kuorum_read_conversions_total").increment(1);
    let (mut value, mut json) = (object.value(), Vec::with_capacity(object.json_len() + 64));
    kind.from_storage(&mut value);
    codec::encode(&value, &kind.schema, &mut json);
    if json.len() == object.json_len() && *json == *object.json() {
        object.set_unchanged_in(kind.id);
        return None;
    }
    // A variant must not stand in for a webhook's result.
    let is_kept = kind.custom.is_some() && !needs_webhook(kind, object);
    Some(if is_kept { object.cache_variant(kind, json.into_boxed_slice().into()) } else { Arc::new(json.into()) })
}

pub(crate) fn needs_webhook(kind: &Kind, object: &Object) -> bool {
    kind.conversion_webhook().is_some()
        && !object.is_unchanged_in(kind.id)
        && PartialObjectMetadata::of(&object.value()).api_version() != kind.api_version
}
