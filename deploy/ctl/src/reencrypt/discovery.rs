//! Finds the resources that the cluster keeps in its own store.

use std::collections::HashSet;

use anyhow::Result;
use http::Method;
use kuorum_kinds::builtin::storagemigration_v1::STORAGE_VERSION_MIGRATION;
use kuorum_schema::api::Items;
use kuorum_schema::api::apiregistration_v1::APIService;
use kuorum_schema::api::meta_v1::{APIGroupList, APIResourceList};
use kuorum_schema::value::name::ITEMS;

use crate::api::{ApiClient, call};

pub struct StoredResource {
    pub group: String,
    pub plural: String,
    /// The path of the most preferred group version that serves it.
    pub base_path: String,
}

impl StoredResource {
    /// Returns the name as in an EncryptionConfiguration.
    pub fn name(&self) -> String {
        if self.group.is_empty() {
            self.plural.clone()
        } else {
            format!("{}.{}", self.plural, self.group)
        }
    }

    /// Returns the prefix of its keys, as a front-end sees them.
    pub fn prefix(&self) -> String {
        format!("/registry/{}/{}/", if self.group.is_empty() { "core" } else { &self.group }, self.plural)
    }
}

/// Returns each resource once. Those with the same storage version hash are one, such as Events in their two groups.
///
/// Each group takes a request, so `names`, unless empty, limits them to theirs, the core group and that of migrations.
pub fn stored_resources(api: &ApiClient, names: &[String]) -> Result<Vec<StoredResource>> {
    let named_groups = names.iter().filter_map(|name| Some(name.split_once('.')?.1));
    let needed: HashSet<&str> = named_groups.chain(["", STORAGE_VERSION_MIGRATION.group]).collect();

    let mut resources = Vec::new();
    let mut hashes = HashSet::new();
    for (group, base_path) in local_group_versions(api)? {
        if !names.is_empty() && !needed.contains(group.as_str()) {
            continue;
        }

        let list = call(api, Method::GET, &base_path, None)?;
        for resource in APIResourceList::of(&list).resources() {
            let hash = resource.storage_version_hash();
            if !hash.is_empty() && hashes.insert(hash.to_owned()) {
                let plural = resource.name().to_owned();
                resources.push(StoredResource { group: group.clone(), plural, base_path: base_path.clone() });
            }
        }
    }
    Ok(resources)
}

/// Returns the group and path of each group version, without those of extension API servers, which have their own
/// store.
fn local_group_versions(api: &ApiClient) -> Result<Vec<(String, String)>> {
    let services = call(api, Method::GET, "/apis/apiregistration.k8s.io/v1/apiservices", None)?;
    let specs = Items::<&APIService>::of(&services[ITEMS]).iter().map(APIService::spec);
    let remote: HashSet<(&str, &str)> = specs
        .filter(|spec| spec.service().is_object())
        .map(|spec| (spec.group(), spec.version()))
        .collect();

    let groups = call(api, Method::GET, "/apis", None)?;
    let mut local = vec![(String::new(), "/api/v1".to_owned())];
    for group in APIGroupList::of(&groups).groups() {
        let versions = group
            .versions()
            .iter()
            .filter(|version| !remote.contains(&(group.name(), version.version())));
        local.extend(versions.map(|version| (group.name().to_owned(), format!("/apis/{}", version.group_version()))));
    }
    Ok(local)
}
