//! Merges the local discovery and OpenAPI documents with those of extension API servers.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kuorum_apiserver_http::request::query::encode_query;
use kuorum_kinds::custom::compare_versions;
use kuorum_kinds::registry::Registry;
use kuorum_schema::api::Entries;
use kuorum_schema::api::apidiscovery_v2::{APIGroupDiscovery, APIVersionDiscovery};
use kuorum_schema::api::apiregistration_v1::APIServiceSpec;
use kuorum_schema::api::meta_v1::{APIGroup, APIGroupList, GroupVersionForDiscovery, ObjectMeta};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::{Value, json, object};

use crate::compressed::Document;
use crate::{Documents, aggregated, encode, openapi};

/// The documents fetched for one APIService.
#[derive(Clone, Default, PartialEq)]
pub struct ExtensionDocuments {
    pub group: String,
    pub version: String,
    group_priority: i64,
    version_priority: i64,
    /// The resources, in aggregated discovery format.
    pub resources: Vec<Value>,
    /// Whether the last attempt to fetch `resources` has succeeded.
    pub current: bool,
    /// The server's `/openapi/v2`, and the `paths` of its `/openapi/v3`.
    pub v2: Arc<Value>,
    pub v3: kuorum_schema::Map,
}

impl ExtensionDocuments {
    pub fn empty(spec: &APIServiceSpec) -> Self {
        ExtensionDocuments {
            group: spec.group().to_owned(),
            version: spec.version().to_owned(),
            group_priority: spec.group_priority_minimum(),
            version_priority: spec.version_priority(),
            ..ExtensionDocuments::default()
        }
    }

    /// Whether this server provides the OpenAPI v3 document at `path`. It may only override the local document of its
    /// own group version.
    pub fn has_v3(&self, path: &str, local: &openapi::Documents) -> bool {
        self.v3.contains_key(path) && (path == format!("apis/{}/{}", self.group, self.version) || !local.has_v3(path))
    }
}

/// The merged documents, each built lazily.
pub struct MergedDocuments {
    parts: Vec<Arc<ExtensionDocuments>>,
    discovery: OnceLock<Discovery>,
    v2: OnceLock<openapi::ExtensionSpecs>,
    v3_index: OnceLock<Document>,
}

pub struct Discovery {
    pub group_list: Bytes,
    pub aggregated: aggregated::Document,
    /// The groups that have a version from an extension API server, by path.
    pub groups: HashMap<String, Bytes>,
}

struct MergedGroup {
    name: String,
    priority: i64,
    /// Whether an extension API server serves one of the versions.
    extended: bool,
    versions: Vec<MergedVersion>,
}

struct MergedVersion {
    priority: i64,
    /// The version in aggregated discovery format.
    document: Value,
}

impl MergedDocuments {
    pub fn new(parts: Vec<Arc<ExtensionDocuments>>) -> Self {
        MergedDocuments {
            parts,
            discovery: OnceLock::new(),
            v2: OnceLock::new(),
            v3_index: OnceLock::new(),
        }
    }

    pub fn is_built_from(&self, parts: &[Arc<ExtensionDocuments>]) -> bool {
        self.parts.iter().map(Arc::as_ptr).eq(parts.iter().map(Arc::as_ptr))
    }

    pub fn discovery(&self, local: &Documents) -> &Discovery {
        self.discovery.get_or_init(|| {
            let groups = self.groups(local);
            let listed: Vec<Value> = groups.iter().map(MergedGroup::to_api_group).collect();
            let group_document = |group: &MergedGroup| {
                let mut document = group.to_api_group();
                document[APIGroup::KIND] = "APIGroup".into();
                document[APIGroup::API_VERSION] = "v1".into();
                (format!("/apis/{}", group.name), encode(&document))
            };

            Discovery {
                group_list: encode(&object!(APIGroupList { KIND: "APIGroupList", API_VERSION: "v1", GROUPS: listed })),
                aggregated: aggregated::Document::new(
                    groups.iter().map(MergedGroup::aggregated).collect::<Vec<_>>().iter(),
                ),
                groups: groups.iter().filter(|group| group.extended).map(group_document).collect(),
            }
        })
    }

    /// Returns all groups, sorted by priority and then by name.
    fn groups(&self, local: &Documents) -> Vec<MergedGroup> {
        let mut groups: Vec<MergedGroup> = local
            .served()
            .filter(|local_group| !local_group.group.name.is_empty())
            .map(|local_group| {
                let document: Value = serde_json::from_slice(local_group.aggregated()).or_report_bug();
                let priorities = local_group.group.versions.iter().map(|version| version.priority.into());
                MergedGroup {
                    name: local_group.group.name.to_string(),
                    priority: local_group.group.priority.into(),
                    extended: false,
                    versions: priorities
                        .zip(APIGroupDiscovery::of(&document).versions().as_slice().iter().cloned())
                        .map(|(priority, document)| MergedVersion { priority, document })
                        .collect(),
                }
            })
            .collect();

        for part in &self.parts {
            let mut group = match groups.iter().position(|group| group.name == part.group) {
                Some(index) => groups.remove(index),
                None => MergedGroup {
                    name: part.group.clone(),
                    priority: 0,
                    extended: true,
                    versions: Vec::new(),
                },
            };

            group.extend(part);
            let successor = groups.iter().position(|other| other.rank() > group.rank());
            groups.insert(successor.unwrap_or(groups.len()), group);
        }
        groups
    }

    /// Collects each server's paths for its group version, and the definitions that the local document lacks. Go's
    /// clients reject a document that has a name twice.
    pub fn v2(&self, registry: &Registry, local: &openapi::Documents) -> &openapi::ExtensionSpecs {
        self.v2.get_or_init(|| {
            let defined = local.v2_definition_names();
            let mut additions = openapi::ExtensionSpecs::default();
            for part in self
                .parts
                .iter()
                .filter(|part| registry.version_kinds(&part.group, &part.version).next().is_none())
            {
                let prefix = format!("/apis/{}/{}/", part.group, part.version);
                for (path, item) in Entries::<&Value>::of(&part.v2["paths"])
                    .iter()
                    .filter(|(path, _)| path.starts_with(&prefix))
                {
                    let mut item = item.clone();
                    inline_parameters(&mut item, &part.v2["parameters"]);
                    additions.paths.insert(path.to_owned(), item);
                }

                let new = Entries::<&Value>::of(&part.v2["definitions"])
                    .iter()
                    .filter(|(name, _)| !defined.contains(*name));
                additions
                    .definitions
                    .extend(new.map(|(name, schema)| (name.to_owned(), schema.clone())));
            }
            additions
        })
    }

    pub fn v3_index(&self, local: &openapi::Documents) -> Document {
        self.v3_index
            .get_or_init(|| {
                let mut index: Value = serde_json::from_slice(&local.index().decompress()).or_report_bug();
                for part in &self.parts {
                    for (path, entry) in part.v3.iter().filter(|(path, _)| part.has_v3(path, local)) {
                        // Clients fetch this URL with their credentials, so the extension API server may only choose
                        // the hash.
                        let hash = entry["serverRelativeURL"]
                            .as_str()
                            .and_then(|url| url.split_once("?hash="))
                            .map(|(_, hash)| ("hash", hash));
                        let url = format!("/openapi/v3/{path}{}", encode_query(hash.into_iter()));
                        index["paths"][path] = json!({"serverRelativeURL": url});
                    }
                }
                Document::json(&encode(&index))
            })
            .clone()
    }
}

impl MergedGroup {
    fn rank(&self) -> (Reverse<i64>, &str) {
        (Reverse(self.priority), &self.name)
    }

    fn extend(&mut self, part: &ExtensionDocuments) {
        let mut version = object!(APIVersionDiscovery {
            VERSION: part.version,
            FRESHNESS: if part.current { "Current" } else { "Stale" }
        });
        if !part.resources.is_empty() {
            version[APIVersionDiscovery::RESOURCES] = part.resources.as_slice().into();
        }

        self.versions.retain(|existing| existing.name() != part.version);
        self.versions
            .push(MergedVersion { priority: part.version_priority, document: version });
        self.versions
            .sort_by(|a, b| b.priority.cmp(&a.priority).then_with(|| compare_versions(a.name(), b.name())));
        self.priority = self.priority.max(part.group_priority);
        self.extended = true;
    }

    fn to_api_group(&self) -> Value {
        let names = self.versions.iter().map(MergedVersion::name);
        let versions: Vec<Value> = names
            .map(|name| {
                object!(GroupVersionForDiscovery {
                    GROUP_VERSION: format!("{}/{name}", self.name),
                    VERSION: name
                })
            })
            .collect();

        object!(APIGroup {
            NAME: self.name,
            VERSIONS: versions,
            PREFERRED_VERSION: versions.first()
        })
    }

    fn aggregated(&self) -> Bytes {
        let versions: Vec<&Value> = self.versions.iter().map(|version| &version.document).collect();
        encode(&object!(APIGroupDiscovery { METADATA: ObjectMeta { NAME: self.name }, VERSIONS: versions }))
    }
}

impl MergedVersion {
    fn name(&self) -> &str {
        APIVersionDiscovery::of(&self.document).version()
    }
}

/// Inlines references to shared parameters, which are not copied into the merged document.
fn inline_parameters(value: &mut Value, shared: &Value) {
    if let Some(parameter) = value["$ref"]
        .as_str()
        .and_then(|name| shared.get(name.strip_prefix("#/parameters/")?))
    {
        return value.clone_from(parameter);
    }

    match value {
        Value::Object(members) => members.values_mut().for_each(|member| inline_parameters(member, shared)),
        Value::Array(items) => items.iter_mut().for_each(|item| inline_parameters(item, shared)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::openapi::Encoding;

    use super::*;

    #[test]
    fn each_definition_of_an_extension_server_is_in_the_v2_document_once() {
        let names = [
            "io.example.v1.Thing",
            "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta",
            "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1",
            "io.k8s.apimachinery.pkg.version.Info",
            // A built-in type that no served kind uses.
            "io.k8s.api.admission.v1.AdmissionRequest",
        ];

        let definitions: kuorum_schema::Map = names.iter().map(|name| (*name, json!({"type": "object"}))).collect();
        let group = "example.io".to_owned();
        let v2 = Arc::new(json!({"definitions": definitions}));
        let merged = MergedDocuments::new(vec![Arc::new(ExtensionDocuments { group, v2, ..Default::default() })]);
        let registry = Registry::builtin().unwrap();
        let local = openapi::Documents::new(&registry, None);
        let document = local.v2_with(Encoding::Json, Some(merged.v2(&registry, &local))).decompress();
        let document = String::from_utf8(document).unwrap();
        for name in names {
            assert_eq!(document.matches(&format!("\"{name}\":")).count(), 1, "{name}");
        }
    }
}
