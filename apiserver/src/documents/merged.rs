//! Discovery and OpenAPI with what extension servers say of themselves.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kuorum_kinds::custom::compare_versions;
use kuorum_kinds::registry::Registry;
use kuorum_kinds::value as json;
use serde_json::{Value, json};

use super::compressed::Document;
use super::{Documents, aggregated, encode, openapi};
use crate::request::query::encode_query;

/// What is known of one APIService.
#[derive(Clone, Default, PartialEq)]
pub struct Described {
    pub group: String,
    pub version: String,
    group_priority: i64,
    version_priority: i64,
    /// As aggregated discovery lists them.
    pub resources: Vec<Value>,
    /// Whether the last attempt to fetch `resources` has succeeded.
    pub current: bool,
    /// Its `/openapi/v2`, and the `paths` of its `/openapi/v3`.
    pub v2: Arc<Value>,
    pub v3: serde_json::Map<String, Value>,
}

impl Described {
    pub fn unheard(spec: &Value) -> Self {
        Described {
            group: json::text(spec, "group").to_owned(),
            version: json::text(spec, "version").to_owned(),
            group_priority: json::int(spec, "groupPriorityMinimum").unwrap_or_default(),
            version_priority: json::int(spec, "versionPriority").unwrap_or_default(),
            ..Described::default()
        }
    }

    /// Whether the document of version 3 at `path` is this server's. Of ours it may replace that of its own group version.
    pub fn has_v3(&self, path: &str, local: &openapi::Documents) -> bool {
        self.v3.contains_key(path) && (path == format!("apis/{}/{}", self.group, self.version) || !local.has_v3(path))
    }
}

/// Each document is made when it is first asked for.
pub struct Merged {
    parts: Vec<Arc<Described>>,
    discovery: OnceLock<Discovery>,
    v2: OnceLock<openapi::Foreign>,
    v3_index: OnceLock<Document>,
}

pub struct Discovery {
    pub group_list: Bytes,
    pub aggregated: aggregated::Document,
    /// By path, those that have a version of an extension server.
    pub groups: HashMap<String, Bytes>,
}

struct Group {
    name: String,
    priority: i64,
    extended: bool,
    /// With their priorities, as aggregated discovery lists them.
    versions: Vec<(i64, Value)>,
}

impl Merged {
    pub fn new(parts: Vec<Arc<Described>>) -> Self {
        Merged { parts, discovery: OnceLock::new(), v2: OnceLock::new(), v3_index: OnceLock::new() }
    }

    pub fn is_made_of(&self, parts: &[Arc<Described>]) -> bool {
        self.parts.iter().map(Arc::as_ptr).eq(parts.iter().map(Arc::as_ptr))
    }

    pub fn discovery(&self, local: &Documents) -> &Discovery {
        self.discovery.get_or_init(|| {
            let groups = self.groups(local);
            let listed: Vec<Value> = groups.iter().map(Group::listed).collect();
            let alone = |group: &Group| {
                let mut document = group.listed();
                (document["kind"], document["apiVersion"]) = ("APIGroup".into(), "v1".into());
                (format!("/apis/{}", group.name), encode(&document))
            };
            Discovery {
                group_list: encode(&json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": listed})),
                aggregated: aggregated::Document::new(groups.iter().map(Group::aggregated).collect::<Vec<_>>().iter()),
                groups: groups.iter().filter(|group| group.extended).map(alone).collect(),
            }
        })
    }

    /// By priority, then by name.
    fn groups(&self, local: &Documents) -> Vec<Group> {
        let mut groups: Vec<Group> = local
            .served()
            .filter(|own| !own.group.name.is_empty())
            .map(|own| {
                let document: Value = serde_json::from_slice(own.aggregated()).unwrap_or_default();
                let priorities = own.group.versions.iter().map(|version| version.priority.into());
                Group {
                    name: own.group.name.to_string(),
                    priority: own.group.priority.into(),
                    extended: false,
                    versions: priorities.zip(json::items(&document, "versions").iter().cloned()).collect(),
                }
            })
            .collect();
        for part in &self.parts {
            let mut group = match groups.iter().position(|group| group.name == part.group) {
                Some(at) => groups.remove(at),
                None => Group { name: part.group.clone(), priority: 0, extended: true, versions: Vec::new() },
            };
            group.extend(part);
            groups.insert(groups.iter().position(|other| other.rank() > group.rank()).unwrap_or(groups.len()), group);
        }
        groups
    }

    /// Of each server the paths of its group version, and the definitions that are not ours already.
    pub fn v2(&self, registry: &Registry) -> &openapi::Foreign {
        self.v2.get_or_init(|| {
            let mut foreign = openapi::Foreign::default();
            for part in
                self.parts.iter().filter(|part| registry.of_version(&part.group, &part.version).next().is_none())
            {
                let prefix = format!("/apis/{}/{}/", part.group, part.version);
                for (path, item) in json::entries(&part.v2, "paths").filter(|(path, _)| path.starts_with(&prefix)) {
                    let mut item = item.clone();
                    inline_parameters(&mut item, &part.v2["parameters"]);
                    foreign.paths.insert(path.to_owned(), item);
                }
                let new = json::entries(&part.v2, "definitions")
                    .filter(|(name, _)| kuorum_schema::catalog().definition(name).is_none());
                foreign.definitions.extend(new.map(|(name, schema)| (name.to_owned(), schema.clone())));
            }
            foreign
        })
    }

    pub fn v3_index(&self, local: &openapi::Documents) -> Document {
        self.v3_index
            .get_or_init(|| {
                let mut index: Value = serde_json::from_slice(&local.index().plain()).unwrap_or_default();
                for part in &self.parts {
                    for (path, entry) in part.v3.iter().filter(|(path, _)| part.has_v3(path, local)) {
                        // Clients fetch the address with their credentials: only the hash is the server's to choose.
                        let hash =
                            json::text(entry, "serverRelativeURL").split_once("?hash=").map(|(_, hash)| ("hash", hash));
                        let url = format!("/openapi/v3/{path}{}", encode_query(hash.into_iter()));
                        index["paths"][path] = json!({"serverRelativeURL": url});
                    }
                }
                Document::json(&encode(&index))
            })
            .clone()
    }
}

impl Group {
    fn rank(&self) -> (Reverse<i64>, &str) {
        (Reverse(self.priority), &self.name)
    }

    fn extend(&mut self, part: &Described) {
        let mut version = json!({"version": part.version, "freshness": if part.current { "Current" } else { "Stale" }});
        if !part.resources.is_empty() {
            version["resources"] = part.resources.as_slice().into();
        }
        self.versions.retain(|(_, known)| known["version"] != part.version);
        self.versions.push((part.version_priority, version));
        self.versions.sort_by(|a, b| {
            b.0.cmp(&a.0).then_with(|| compare_versions(json::text(&a.1, "version"), json::text(&b.1, "version")))
        });
        (self.priority, self.extended) = (self.priority.max(part.group_priority), true);
    }

    fn listed(&self) -> Value {
        let names = self.versions.iter().map(|(_, version)| json::text(version, "version"));
        let versions: Vec<Value> =
            names.map(|name| json!({"groupVersion": format!("{}/{name}", self.name), "version": name})).collect();
        json!({"name": self.name, "versions": versions, "preferredVersion": versions.first()})
    }

    fn aggregated(&self) -> Bytes {
        let versions: Vec<&Value> = self.versions.iter().map(|(_, version)| version).collect();
        encode(&json!({"metadata": {"name": self.name}, "versions": versions}))
    }
}

/// Shared parameters stay behind in the server's own document.
fn inline_parameters(value: &mut Value, shared: &Value) {
    if let Some(parameter) = value["$ref"].as_str().and_then(|name| shared.get(name.strip_prefix("#/parameters/")?)) {
        return value.clone_from(parameter);
    }
    match value {
        Value::Object(members) => members.values_mut().for_each(|member| inline_parameters(member, shared)),
        Value::Array(items) => items.iter_mut().for_each(|item| inline_parameters(item, shared)),
        _ => {}
    }
}
