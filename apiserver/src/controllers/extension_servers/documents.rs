//! Fetches what an extension server says of itself. Discovery is read into types: one malformed entry would otherwise
//! break the whole cluster's document for every client.

use std::collections::HashMap;
use std::sync::Arc;

use http::Method;
use kuorum_kinds::value as json;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Answering, Checker};
use crate::backends::extension::{JSON, Reach};
use crate::documents::merged::Described;
use crate::request::query::encode_path;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

impl Checker {
    /// Without a replica that answers, what is known stays, marked stale.
    pub async fn fetch_discovery(&self, answering: Option<&Answering<'_>>) {
        let resources = match answering {
            Some(Answering { server, listed }) => {
                self.aggregated(server).await.or_else(|| from_list(&serde_json::from_slice(listed).ok()?))
            }
            None => None,
        };
        self.describe(|described| {
            described.current = resources.is_some();
            if let Some(resources) = resources {
                described.resources = resources.iter().map(|resource| json!(resource)).collect();
            }
        });
    }

    async fn aggregated(&self, server: &Reach<'_>) -> Option<Vec<Resource>> {
        let document = document(server, "/apis", AGGREGATED)
            .await
            .filter(|document| document["kind"] == "APIGroupDiscoveryList")?;
        let (group, version) = self.extension.group_version();
        let groups = json::items(&document, "items").iter().filter(|item| item["metadata"]["name"] == group);
        let found = groups.flat_map(|group| json::items(group, "versions")).find(|item| item["version"] == version);
        found
            .into_iter()
            .flat_map(|version| json::items(version, "resources"))
            .map(|resource| Resource::deserialize(resource).ok())
            .collect()
    }

    pub async fn fetch_openapi(&self, server: &Reach<'_>) {
        let (v2, v3) = (document(server, "/openapi/v2", JSON).await, document(server, "/openapi/v3", JSON).await);
        self.describe(|described| {
            if let Some(v2) = v2 {
                described.v2 = Arc::new(v2);
            }
            if let Some(v3) = v3 {
                let paths = json::entries(&v3, "paths").filter(|(path, _)| {
                    path.starts_with("apis/") && !path.contains("..") && encode_path(path) == *path
                });
                described.v3 = paths.map(|(path, entry)| (path.to_owned(), entry.clone())).collect();
            }
        });
    }

    /// Merged documents are made anew only after a change.
    fn describe(&self, change: impl FnOnce(&mut Described)) {
        let before = self.extension.described.load_full();
        let mut after = Described::clone(&before);
        change(&mut after);
        if after != *before {
            self.extension.described.store(Arc::new(after));
        }
    }
}

async fn document(server: &Reach<'_>, path: &str, accept: &'static str) -> Option<Value> {
    serde_json::from_slice(&server.ask(Method::GET, path, accept).await.ok()?).ok()
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Resource {
    resource: String,
    response_kind: ResponseKind,
    scope: String,
    singular_resource: String,
    verbs: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    short_names: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    categories: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subresources: Vec<Subresource>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Subresource {
    subresource: String,
    response_kind: ResponseKind,
    verbs: Option<Vec<String>>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct ResponseKind {
    group: String,
    version: String,
    kind: String,
}

/// From an APIResourceList, which has subresources beside their resources.
fn from_list(list: &Value) -> Option<Vec<Resource>> {
    let mut resources: Vec<Resource> = Vec::new();
    let mut places = HashMap::new();
    for entry in json::items(list, "resources") {
        let (name, subresource) = json::text(entry, "name").split_once('/').unwrap_or((json::text(entry, "name"), ""));
        let (Resource { verbs, short_names, categories, .. }, response_kind) =
            (Resource::deserialize(entry).ok()?, ResponseKind::deserialize(entry).ok()?);
        let place = *places.entry(name).or_insert_with(|| {
            let scope = if json::flag(entry, "namespaced") { "Namespaced" } else { "Cluster" };
            resources.push(Resource { resource: name.to_owned(), scope: scope.to_owned(), ..Resource::default() });
            resources.len() - 1
        });
        let resource = &mut resources[place];
        if subresource.is_empty() {
            let singular_resource = json::text(entry, "singularName").to_owned();
            *resource = Resource {
                response_kind,
                singular_resource,
                verbs,
                short_names,
                categories,
                ..std::mem::take(resource)
            };
        } else {
            resource.subresources.push(Subresource { subresource: subresource.to_owned(), response_kind, verbs });
        }
    }
    Some(resources)
}
