//! The unaggregated discovery documents. Fields are in the order of the Go types, because scripts depend on it.

use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::{Group, GroupVersion};
use kuorum_schema::Verb;
use kuorum_schema::features::{Features, Gate};
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiVersions<'a> {
    kind: &'static str,
    versions: [&'static str; 1],
    #[serde(rename = "serverAddressByClientCIDRs")]
    server_addresses: [ServerAddress<'a>; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerAddress<'a> {
    #[serde(rename = "clientCIDR")]
    client_cidr: &'static str,
    server_address: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version<'a> {
    group_version: &'a str,
    version: &'a str,
}

impl<'a> Version<'a> {
    fn new(version: &'a GroupVersion) -> Self {
        Version {
            group_version: &version.api_version,
            version: &version.version,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiGroup<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    api_version: &'static str,
    name: &'a str,
    versions: Vec<Version<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    preferred_version: Option<Version<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiGroupList<'a> {
    kind: &'static str,
    api_version: &'static str,
    groups: Vec<ApiGroup<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiResourceList<'a> {
    kind: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    api_version: &'static str,
    group_version: &'a str,
    resources: Vec<ApiResource<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ApiResource<'a> {
    name: String,
    singular_name: &'a str,
    namespaced: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    group: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    version: &'a str,
    kind: &'a str,
    verbs: &'a [Verb],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    short_names: &'a [&'static str],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    categories: &'a [&'static str],
    #[serde(skip_serializing_if = "Option::is_none")]
    storage_version_hash: Option<String>,
}

/// `/api`
pub fn api_versions(address: &str) -> ApiVersions<'_> {
    ApiVersions {
        kind: "APIVersions",
        versions: ["v1"],
        server_addresses: [ServerAddress { client_cidr: "0.0.0.0/0", server_address: address }],
    }
}

/// `/apis`
pub fn group_list<'a>(groups: impl Iterator<Item = &'a Group>) -> ApiGroupList<'a> {
    let named = groups.filter(|group| !group.name.is_empty());
    let groups = named
        .map(|named| ApiGroup { kind: "", api_version: "", ..group(named) })
        .collect();
    ApiGroupList { kind: "APIGroupList", api_version: "v1", groups }
}

/// `/apis/<group>`
pub fn group(group: &Group) -> ApiGroup<'_> {
    ApiGroup {
        kind: "APIGroup",
        api_version: "v1",
        name: &group.name,
        versions: group.versions.iter().map(Version::new).collect(),
        preferred_version: group.versions.first().map(Version::new),
    }
}

/// `/apis/<group>/<version>`
pub fn resource_list<'a>(group: &'a Group, version: &'a GroupVersion, features: Features) -> ApiResourceList<'a> {
    let mut resources = Vec::new();
    for kind in group.version_kinds(&version.version) {
        resources.push(main_resource(kind, features));
        resources.extend(subresources(kind));
    }
    if !group.custom {
        // Sorting by name puts each resource before its subresources.
        resources.sort_by(|a, b| a.name.cmp(&b.name));
    }

    ApiResourceList {
        kind: "APIResourceList",
        // The core group's list predates this field.
        api_version: if group.name.is_empty() { "" } else { "v1" },
        group_version: &version.api_version,
        resources,
    }
}

fn main_resource(kind: &Kind, features: Features) -> ApiResource<'_> {
    let descriptor = &kind.descriptor;
    // As upstream, the gate does not apply to custom resources.
    let has_hash = kind.custom.is_some() || features.enabled(Gate::StorageVersionHash);
    ApiResource {
        name: descriptor.plural.to_owned(),
        singular_name: descriptor.singular,
        namespaced: descriptor.scope == Scope::Namespaced,
        group: "",
        version: "",
        kind: descriptor.kind,
        verbs: kind.discovered_verbs(),
        short_names: descriptor.short_names,
        categories: descriptor.categories,
        storage_version_hash: if has_hash { kind.storage_version_hash() } else { None },
    }
}

fn subresources(kind: &Kind) -> impl Iterator<Item = ApiResource<'_>> {
    let descriptor = &kind.descriptor;
    descriptor.subresources.iter().map(|s| {
        let (group, version, body) = s.kind.unwrap_or(("", "", descriptor.kind));
        let is_same_group_version = group == descriptor.group && version == descriptor.version;
        ApiResource {
            name: format!("{}/{}", descriptor.plural, s.name),
            singular_name: "",
            namespaced: descriptor.scope == Scope::Namespaced,
            group: if is_same_group_version { "" } else { group },
            version: if is_same_group_version { "" } else { version },
            kind: body,
            verbs: s.verbs,
            short_names: &[],
            categories: &[],
            storage_version_hash: None,
        }
    })
}
