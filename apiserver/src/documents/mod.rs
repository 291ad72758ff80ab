//! The documents that describe what is served: made once per registry, when first asked for, and then shared.

pub mod aggregated;
mod compressed;
pub mod groups;
pub mod merged;
pub mod openapi;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kuorum_kinds::registry::{Group, Registry};
use sha2::{Digest, Sha512};

/// The documents of one registry, as compact JSON, each made when it is first asked for.
pub struct Documents {
    /// In the order of the registry.
    groups: Vec<Arc<OfGroup>>,
    /// `/apis`
    group_list: OnceLock<Bytes>,
    aggregated_core: OnceLock<aggregated::Document>,
    aggregated_groups: OnceLock<aggregated::Document>,
    pub openapi: openapi::Documents,
}

/// What is said of one group. Shared from registry to registry for as long as it is true.
struct OfGroup {
    group: Arc<Group>,
    /// `/apis/<group>`
    own: OnceLock<Bytes>,
    /// `/apis/<group>/<version>`, `/api/v1`, in the order of the versions.
    versions: Vec<OnceLock<Bytes>>,
    /// The item of aggregated discovery.
    aggregated: OnceLock<Bytes>,
}

impl Documents {
    /// The documents of a registry. What is still true of `previous` is taken over.
    pub fn of(registry: &Registry, previous: Option<&Documents>) -> Self {
        let groups = previous.into_iter().flat_map(|previous| &previous.groups);
        let known: HashMap<*const Group, &Arc<OfGroup>> =
            groups.map(|known| (Arc::as_ptr(&known.group), known)).collect();
        let of_group = |group: &Arc<Group>| match known.get(&Arc::as_ptr(group)) {
            Some(known) => (*known).clone(),
            None => Arc::new(OfGroup {
                group: group.clone(),
                own: OnceLock::new(),
                versions: group.versions.iter().map(|_| OnceLock::new()).collect(),
                aggregated: OnceLock::new(),
            }),
        };
        Documents {
            groups: registry.groups().iter().map(of_group).collect(),
            group_list: OnceLock::new(),
            aggregated_core: OnceLock::new(),
            aggregated_groups: OnceLock::new(),
            openapi: openapi::Documents::of(registry, previous.map(|previous| &previous.openapi)),
        }
    }

    /// Those that have something to show: a definition may have versions that are only stored.
    fn served(&self) -> impl Iterator<Item = &Arc<OfGroup>> {
        self.groups.iter().filter(|group| !group.versions.is_empty())
    }

    pub fn group_list(&self) -> &Bytes {
        self.group_list.get_or_init(|| encode(&groups::group_list(self.served().map(|group| &*group.group))))
    }

    pub fn aggregated(&self, core: bool) -> &aggregated::Document {
        let slot = if core { &self.aggregated_core } else { &self.aggregated_groups };
        slot.get_or_init(|| {
            let groups = self.served().filter(|group| group.group.name.is_empty() == core);
            aggregated::Document::new(groups.map(|group| group.aggregated()))
        })
    }
}

impl OfGroup {
    fn aggregated(&self) -> &Bytes {
        self.aggregated.get_or_init(|| aggregated::group(&self.group))
    }
}

impl Documents {
    /// The document at `/apis/<group>`, `/apis/<group>/<version>` or `/api/<version>`.
    pub fn at(&self, registry: &Registry, path: &str) -> Option<&Bytes> {
        let (name, version) = match path.strip_prefix("/apis/") {
            Some(rest) => rest.split_once('/').map_or((rest, None), |(group, version)| (group, Some(version))),
            None => ("", Some(path.strip_prefix("/api/")?)),
        };
        if name.is_empty() && path.starts_with("/apis/") {
            return None;
        }
        let group = self.groups.get(registry.position(name)?).filter(|group| !group.versions.is_empty())?;
        let Some(version) = version else {
            return Some(group.own.get_or_init(|| encode(&groups::group(&group.group))));
        };
        let at = group.group.versions.iter().position(|known| known.version == version)?;
        let list = || encode(&groups::resource_list(&group.group, &group.group.versions[at]));
        Some(group.versions[at].get_or_init(list))
    }
}

pub fn encode(value: &impl serde::Serialize) -> Bytes {
    // Structs of strings, numbers and lists always serialise.
    Bytes::from(serde_json::to_vec(value).unwrap_or_default())
}

/// The compatible release of Kubernetes, and ours.
pub const VERSION: &str = concat!("v1.36.2+kuorum.", env!("CARGO_PKG_VERSION"));

/// A quoted tag of a document's content.
pub fn etag(body: &[u8]) -> String {
    format!("\"{}\"", hash(body))
}

/// Upper-case hexadecimal SHA-512, as the hashes of documents are written.
pub fn hash(body: &[u8]) -> String {
    hex(&Sha512::digest(body))
}

/// Upper-case hexadecimal digits.
fn hex(digest: &[u8]) -> String {
    digest.iter().map(|b| format!("{b:02X}")).collect()
}
