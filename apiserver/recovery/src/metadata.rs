//! Reads the metadata of an object of any kind.

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::{OwnerReference, PartialObjectMetadata};
use kuorum_schema::{Value, json};

pub(crate) fn api_version(object: &Value) -> &str {
    PartialObjectMetadata::of(object).api_version()
}

pub(crate) fn uid(object: &Value) -> &str {
    object_meta(object).uid()
}

pub(crate) fn owner_uids(object: &Value) -> impl Iterator<Item = &str> {
    object_meta(object).owner_references().iter().map(|owner| owner.uid())
}

pub(crate) fn controller(object: &Value) -> Option<&OwnerReference> {
    object_meta(object)
        .owner_references()
        .iter()
        .find(|owner| owner.controller() == Some(true))
}

/// Returns an object with nothing but the API version, the UID, the owners and the mark of a deletion.
pub(crate) fn identity_of(object: &Value) -> Value {
    let meta = object_meta(object);
    let kept = json!({
        "uid": meta.uid(),
        "ownerReferences": meta.owner_references(),
        "deletionTimestamp": meta.deletion_timestamp(),
    });
    json!({"apiVersion": api_version(object), "metadata": kept})
}

pub(crate) fn is_terminating(object: &Value) -> bool {
    object_meta(object).deletion_timestamp().is_some()
}
