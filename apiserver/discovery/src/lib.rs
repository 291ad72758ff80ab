//! Discovery and OpenAPI documents. Each is built lazily, once per registry, and then shared.

pub mod aggregated;
pub mod compressed;
pub mod groups;
pub mod merged;
pub mod openapi;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{Digest, SHA512, digest};
use bytes::Bytes;
use kuorum_kinds::registry::{Group, Registry};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::features::Release;

/// The lazily built documents of one registry, as compact JSON.
pub struct Documents {
    /// In the order of the registry.
    groups: Vec<Arc<GroupDocuments>>,
    /// `/apis`
    group_list: OnceLock<Bytes>,
    aggregated_core: OnceLock<aggregated::Document>,
    aggregated_groups: OnceLock<aggregated::Document>,
    pub openapi: openapi::Documents,
}

/// The documents of one group. They are reused across registries while the group is unchanged.
struct GroupDocuments {
    group: Arc<Group>,
    /// `/apis/<group>`
    api_group: OnceLock<Bytes>,
    /// `/apis/<group>/<version>`, `/api/v1`, in the order of the versions.
    versions: Vec<OnceLock<Bytes>>,
    /// This group's entry in the aggregated discovery document.
    aggregated: OnceLock<Bytes>,
}

impl Documents {
    /// Creates the documents for a registry, reusing those of `previous` for unchanged groups.
    pub fn new(registry: &Registry, previous: Option<&Documents>) -> Self {
        let groups = previous.into_iter().flat_map(|previous| &previous.groups);
        let existing: HashMap<*const Group, &Arc<GroupDocuments>> =
            groups.map(|existing| (Arc::as_ptr(&existing.group), existing)).collect();
        let for_group = |group: &Arc<Group>| match existing.get(&Arc::as_ptr(group)) {
            Some(existing) => (*existing).clone(),
            None => Arc::new(GroupDocuments {
                group: group.clone(),
                api_group: OnceLock::new(),
                versions: group.versions.iter().map(|_| OnceLock::new()).collect(),
                aggregated: OnceLock::new(),
            }),
        };

        Documents {
            groups: registry.groups().iter().map(for_group).collect(),
            group_list: OnceLock::new(),
            aggregated_core: OnceLock::new(),
            aggregated_groups: OnceLock::new(),
            openapi: openapi::Documents::new(registry, previous.map(|previous| &previous.openapi)),
        }
    }

    /// Returns the groups with at least one served version. A CRD may have versions that are only stored.
    fn served(&self) -> impl Iterator<Item = &Arc<GroupDocuments>> {
        self.groups.iter().filter(|group| !group.versions.is_empty())
    }

    pub fn group_list(&self) -> &Bytes {
        self.group_list
            .get_or_init(|| encode(&groups::group_list(self.served().map(|group| &*group.group))))
    }

    /// Aggregated discovery at `/api`.
    pub fn aggregated_core(&self) -> &aggregated::Document {
        self.aggregated_core
            .get_or_init(|| self.aggregate(|group| group.name.is_empty()))
    }

    /// Aggregated discovery at `/apis`.
    pub fn aggregated_groups(&self) -> &aggregated::Document {
        self.aggregated_groups
            .get_or_init(|| self.aggregate(|group| !group.name.is_empty()))
    }

    fn aggregate(&self, is_included: impl Fn(&Group) -> bool) -> aggregated::Document {
        let groups = self.served().filter(|documents| is_included(&documents.group));
        aggregated::Document::new(groups.map(|documents| documents.aggregated()))
    }

    /// The document at `/apis/<group>`, `/apis/<group>/<version>` or `/api/<version>`.
    pub fn get(&self, registry: &Registry, path: &str) -> Option<&Bytes> {
        let (name, version) = match path.strip_prefix("/apis/") {
            Some(rest) => rest
                .split_once('/')
                .map_or((rest, None), |(group, version)| (group, Some(version))),
            None => ("", Some(path.strip_prefix("/api/")?)),
        };
        if name.is_empty() && path.starts_with("/apis/") {
            return None;
        }

        let group = self
            .groups
            .get(registry.position(name)?)
            .filter(|group| !group.versions.is_empty())?;
        let Some(version) = version else {
            return Some(group.api_group.get_or_init(|| encode(&groups::group(&group.group))));
        };

        let index = group.group.versions.iter().position(|existing| existing.version == version)?;
        let list = || encode(&groups::resource_list(&group.group, &group.group.versions[index], registry.features()));
        Some(group.versions[index].get_or_init(list))
    }
}

impl GroupDocuments {
    fn aggregated(&self) -> &Bytes {
        self.aggregated.get_or_init(|| aggregated::encode_group(&self.group))
    }
}

pub fn encode(value: &impl serde::Serialize) -> Bytes {
    Bytes::from(serde_json::to_vec(value).or_report_bug())
}

/// Returns the compatible Kubernetes version, with kuorum's version as build metadata.
pub fn git_version(release: Release) -> String {
    format!("{}+kuorum.{}", release.tag(), env!("CARGO_PKG_VERSION"))
}

/// Returns the quoted ETag of a document.
pub fn etag(body: &[u8]) -> String {
    format!("\"{}\"", hash(body))
}

/// Returns the SHA-512 in uppercase hexadecimal, the format of document hashes.
pub fn hash(body: &[u8]) -> String {
    hex(digest(&SHA512, body))
}

/// Upper-case hexadecimal digits.
fn hex(digest: Digest) -> String {
    digest.as_ref().iter().map(|b| format!("{b:02X}")).collect()
}
