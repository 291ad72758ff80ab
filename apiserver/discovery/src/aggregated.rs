//! Aggregated discovery (`apidiscovery.k8s.io/v2`): all resources in two documents, with ETags.

use bytes::Bytes;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Group;
use kuorum_schema::Verb;
use serde::Serialize;

/// An encoded discovery document.
pub struct Document {
    /// Without a final newline.
    pub json: Bytes,
    /// The ETag of the JSON, which is used for every format.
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

/// Encodes the `APIGroupDiscovery` item of a group.
pub fn encode_group(group: &Group) -> Bytes {
    let versions = group.versions.iter().map(|version| VersionDiscovery {
        version: &version.version,
        resources: group.version_kinds(&version.version).map(|kind| resource(kind)).collect(),
        freshness: "Current",
    });
    let versions = versions.collect();
    super::encode(&GroupDiscovery { metadata: Meta { name: &group.name }, versions })
}

impl Document {
    /// Joins group items into a list: the core group for `/api`, or all other groups for `/apis`.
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
    let descriptor = &kind.descriptor;
    // Built-in kinds leave the group and version empty.
    let (default_group, default_version) = if kind.custom.is_some() {
        (descriptor.group, descriptor.version)
    } else {
        ("", "")
    };

    ResourceDiscovery {
        resource: descriptor.plural,
        response_kind: ResponseKind {
            group: default_group,
            version: default_version,
            kind: descriptor.kind,
        },
        scope: if descriptor.scope == Scope::Namespaced {
            "Namespaced"
        } else {
            "Cluster"
        },
        singular_resource: descriptor.singular,
        verbs: kind.discovered_verbs(),
        short_names: descriptor.short_names,
        categories: descriptor.categories,
        subresources: descriptor
            .subresources
            .iter()
            .map(|s| {
                let (group, version, body) = s.kind.unwrap_or((default_group, default_version, descriptor.kind));
                let is_same_group_version = group == descriptor.group && version == descriptor.version;
                let (group, version) = if is_same_group_version {
                    (default_group, default_version)
                } else {
                    (group, version)
                };
                SubresourceDiscovery {
                    subresource: s.name,
                    response_kind: ResponseKind { group, version, kind: body },
                    verbs: s.verbs,
                }
            })
            .collect(),
    }
}
