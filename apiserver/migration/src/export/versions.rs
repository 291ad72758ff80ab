//! The API version in which an object is exported.
//!
//! Front-ends store a kind in its latest version even if their release has only an earlier one, and kube-apiserver of
//! that release cannot read the latest. Such a kind is exported in the most stable of the earlier versions.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::codec;
use kuorum_schema::features::Release;

/// The version to export, by the prefix of the resource in the store.
pub struct EarlierVersions(HashMap<String, Arc<Kind>>);

impl EarlierVersions {
    /// Chooses for a cluster of `release`. For a kind that it lacks, the choice is that of the next release.
    pub fn new(release: Release) -> Self {
        let registry = Registry::builtin().expect("the catalog has every built-in kind");
        let choose = |stored: &Arc<Kind>| {
            let versions: Vec<_> = registry
                .iter()
                .filter(|kind| kind.storage_prefix == stored.storage_prefix)
                .collect();
            let release = release.max(versions.iter().map(|kind| kind.descriptor.since).min()?);
            let mut earlier = versions
                .into_iter()
                .filter(|kind| kind.descriptor.since < stored.descriptor.since);
            Some((stored.storage_prefix.clone(), earlier.find(|kind| kind.descriptor.exists_in(release))?.clone()))
        };
        EarlierVersions(registry.stored().filter_map(choose).collect())
    }

    /// Converts the JSON of a stored object, if its kind has an earlier version.
    pub fn convert(&self, store_prefix: &str, json: Bytes) -> serde_json::Result<Bytes> {
        let Some(kind) = self.0.get(store_prefix) else { return Ok(json) };
        let mut object = codec::parse(&json)?;
        kind.from_storage(&mut object);
        let mut converted = Vec::with_capacity(json.len());
        codec::encode(&object, &kind.schema, &mut converted);
        Ok(converted.into())
    }
}
