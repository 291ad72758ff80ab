//! Reads the metadata of an object of any kind.

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;

pub(crate) fn api_version(object: &Value) -> &str {
    PartialObjectMetadata::of(object).api_version()
}

pub(crate) fn uid(object: &Value) -> &str {
    object_meta(object).uid()
}

pub(crate) fn owner_uids(object: &Value) -> impl Iterator<Item = &str> {
    object_meta(object).owner_references().iter().map(|owner| owner.uid())
}

pub(crate) fn is_terminating(object: &Value) -> bool {
    object_meta(object).deletion_timestamp().is_some()
}
