//! The API version in which an object is exported.
//!
//! Front-ends store a kind as v1 even if their release has only its beta version, and kube-apiserver of that release
//! cannot read v1. Such a kind is exported in the beta version, which every release that serves it reads.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::codec;
use kuorum_schema::features::Release;

/// The version to export, by the prefix of the resource in the store.
static OLDER_VERSIONS: LazyLock<HashMap<String, Arc<Kind>>> = LazyLock::new(|| {
    let registry = Registry::builtin().expect("the catalog has every built-in kind");
    let predates_v1 = |kind: &Arc<Kind>| kind.descriptor.since < registry.storage_of(kind).descriptor.since;
    let older = registry.iter().filter(|kind| predates_v1(kind) && kind.descriptor.exists_in(Release::LATEST));
    older.map(|kind| (kind.storage_prefix.clone(), kind.clone())).collect()
});

/// Converts the JSON of a stored object, if a supported release cannot read it.
pub fn readable_by_all_releases(store_prefix: &str, json: Bytes) -> serde_json::Result<Bytes> {
    let Some(kind) = OLDER_VERSIONS.get(store_prefix) else { return Ok(json) };
    let mut object = codec::parse(&json)?;
    kind.from_storage(&mut object);
    let mut converted = Vec::with_capacity(json.len());
    codec::encode(&object, &kind.schema, &mut converted);
    Ok(converted.into())
}
