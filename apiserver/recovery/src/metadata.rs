//! Reads the metadata of an object of any kind.

use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::{ObjectMeta, PartialObjectMetadata};

pub(crate) fn metadata(object: &Value) -> &ObjectMeta {
    PartialObjectMetadata::of(object).metadata()
}

pub(crate) fn metadata_mut(object: &mut Value) -> &mut ObjectMeta {
    PartialObjectMetadata::of_mut(object).metadata_mut().or_insert()
}

pub(crate) fn api_version(object: &Value) -> &str {
    PartialObjectMetadata::of(object).api_version()
}

pub(crate) fn uid(object: &Value) -> &str {
    metadata(object).uid()
}

pub(crate) fn owner_uids(object: &Value) -> impl Iterator<Item = &str> {
    metadata(object).owner_references().iter().map(|owner| owner.uid())
}

pub(crate) fn is_terminating(object: &Value) -> bool {
    metadata(object).deletion_timestamp().is_some()
}
