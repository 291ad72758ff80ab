//! Aggregated discovery (`apidiscovery.k8s.io/v2`): everything in two documents, with tags for caching.

use bytes::Bytes;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Group;
use kuorum_kinds::row::Scope;
use kuorum_schema::Verb;
use serde::Serialize;

/// A ready document.
pub struct Document {
    /// Without a final newline.
    pub json: Bytes,
    /// Of the JSON, whatever the format that it is sent in.
    pub etag: String,
}

#[derive(Serialize)]
struct Meta<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
}

#[derive(Serialize)]
struct GroupDiscovery<'a> {
    metadata: Meta<'a>,
    versions: Vec<VersionDiscovery<'a>>,
}

#[derive(Serialize)]
struct VersionDiscovery<'a> {
    version: &'a str,
    resources: Vec<ResourceDiscovery<'a>>,
    freshness: &'static str,
}

#[derive(Serialize)]
struct ResponseKind<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceDiscovery<'a> {
    resource: &'a str,
    response_kind: ResponseKind<'a>,
    scope: &'static str,
    singular_resource: &'a str,
    verbs: &'a [Verb],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    short_names: &'a [&'static str],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    categories: &'a [&'static str],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subresources: Vec<SubresourceDiscovery<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SubresourceDiscovery<'a> {
    subresource: &'a str,
    response_kind: ResponseKind<'a>,
    verbs: &'a [Verb],
}

/// The item of a group.
pub fn group(group: &Group) -> Bytes {
    let versions = group.versions.iter().map(|version| VersionDiscovery {
        version: &version.version,
        resources: group.of_version(&version.version).map(|kind| resource(kind)).collect(),
        freshness: "Current",
    });
    let versions = versions.collect();
    super::encode(&GroupDiscovery { metadata: Meta { name: &group.name }, versions })
}

impl Document {
    /// The core group alone (`/api`), or all others (`/apis`).
    pub fn new<'a>(groups: impl Iterator<Item = &'a Bytes>) -> Self {
        const HEAD: &[u8] =
            br#"{"kind":"APIGroupDiscoveryList","apiVersion":"apidiscovery.k8s.io/v2","metadata":{},"items":["#;
        let mut json = HEAD.to_vec();
        for group in groups {
            if json.len() > HEAD.len() {
                json.push(b',');
            }
            json.extend_from_slice(group);
        }
        json.extend_from_slice(b"]}");
        Document { etag: super::etag(&json), json: Bytes::from(json) }
    }
}

fn resource(kind: &Kind) -> ResourceDiscovery<'_> {
    let row = &kind.row;
    // That of a built-in kind goes without saying.
    let (own_group, own_version) = if kind.custom.is_some() { (row.group, row.version) } else { ("", "") };
    ResourceDiscovery {
        resource: row.plural,
        response_kind: ResponseKind { group: own_group, version: own_version, kind: row.kind },
        scope: if row.scope == Scope::Namespaced { "Namespaced" } else { "Cluster" },
        singular_resource: row.singular,
        verbs: kind.discovered_verbs(),
        short_names: row.short_names,
        categories: row.categories,
        subresources: row
            .subresources
            .iter()
            .map(|s| {
                let (group, version, body) = s.kind.unwrap_or((own_group, own_version, row.kind));
                let own = group == row.group && version == row.version;
                let (group, version) = if own { (own_group, own_version) } else { (group, version) };
                SubresourceDiscovery {
                    subresource: s.name,
                    response_kind: ResponseKind { group, version, kind: body },
                    verbs: s.verbs,
                }
            })
            .collect(),
    }
}
