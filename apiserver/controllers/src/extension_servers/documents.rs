//! Fetches the discovery and OpenAPI documents of an extension API server. Discovery is decoded into types, because one
//! malformed entry would otherwise break the aggregated document for every client.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kuorum_apiserver_http::request::query::encode_path;
use kuorum_apiserver_state::backends::extension::{CallError, ExtensionEndpoint, JSON};
use kuorum_discovery::merged::ExtensionDocuments;
use kuorum_platform::log_throttle::Throttle;
use kuorum_schema::Value;
use kuorum_schema::api::apidiscovery_v2::APIGroupDiscovery;
use kuorum_schema::api::meta_v1::APIResourceList;
use kuorum_schema::api::{Entries, Items};
use kuorum_schema::value::name::{ITEMS, KIND};
use serde::{Deserialize, Serialize};

use super::{AvailabilityChecker, HealthyReplica};

/// The two versions have the same fields.
const ACCEPT_AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,\
                                 application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";

/// Every check of a server fetches its documents again, so a lasting failure would fill the log.
static FAILURE_LOG: Throttle = Throttle::new(Duration::from_secs(60));

impl AvailabilityChecker {
    /// Refreshes discovery. Without a healthy replica, the previous data is kept and marked stale.
    pub async fn fetch_discovery(&self, replica: Option<&HealthyReplica<'_>>) {
        let resources = match replica {
            Some(HealthyReplica { server, resource_list }) => self
                .fetch_aggregated(server)
                .await
                .or_else(|| from_list(&serde_json::from_slice(resource_list).ok()?)),
            None => None,
        };

        // The `Available` condition already reports a server without a healthy replica.
        if replica.is_some() && resources.is_none() {
            self.log_failure("discovery", "the list of resources is malformed");
        }

        self.update_documents(|documents| {
            documents.current = resources.is_some();
            if let Some(resources) = resources {
                documents.resources = resources
                    .iter()
                    .filter_map(|resource| kuorum_schema::value::to_value(resource).ok())
                    .collect();
            }
        });
    }

    async fn fetch_aggregated(&self, server: &ExtensionEndpoint<'_>) -> Option<Vec<DiscoveryResource>> {
        // Older servers lack this document, and the caller then uses their list of resources.
        let document = fetch_json(server, "/apis", ACCEPT_AGGREGATED)
            .await
            .ok()
            .filter(|document| document[KIND] == "APIGroupDiscoveryList")?;

        let (group, version) = self.extension.group_version();
        let groups = Items::<&APIGroupDiscovery>::of(&document[ITEMS])
            .iter()
            .filter(|item| item.metadata().name() == group);
        let group_version = groups.flat_map(|group| group.versions()).find(|item| item.version() == version);
        group_version
            .into_iter()
            .flat_map(|version| version.resources().as_slice())
            .map(|resource| DiscoveryResource::deserialize(resource).ok())
            .collect()
    }

    pub async fn fetch_openapi(&self, server: &ExtensionEndpoint<'_>) {
        let v2 = self.fetch_optional(server, "/openapi/v2").await;
        let v3 = self.fetch_optional(server, "/openapi/v3").await;
        self.update_documents(|documents| {
            if let Some(v2) = v2 {
                documents.v2 = Arc::new(v2);
            }

            if let Some(v3) = v3 {
                let paths = Entries::<&Value>::of(&v3["paths"]).iter().filter(|(path, _)| {
                    path.starts_with("apis/") && !path.contains("..") && encode_path(path) == *path
                });
                documents.v3 = paths.map(|(path, entry)| (path.to_owned(), entry.clone())).collect();
            }
        });
    }

    /// Fetches a document that a server need not have, and logs any other failure.
    async fn fetch_optional(&self, server: &ExtensionEndpoint<'_>, path: &str) -> Option<Value> {
        let fetched = fetch_json(server, path, JSON).await;
        if let Err(error) = &fetched
            && !error.is_not_served()
        {
            self.log_failure(path, &error.to_string());
        }
        fetched.ok()
    }

    fn log_failure(&self, document: &str, error: &str) {
        if let Some(suppressed) = FAILURE_LOG.admit() {
            let name = self.extension.name.as_str();
            tracing::warn!(name, document, error, suppressed, "cannot refresh a document of an extension API server");
        }
    }

    /// Stores the documents only if they changed, because that triggers a rebuild of the merged documents.
    fn update_documents(&self, change: impl FnOnce(&mut ExtensionDocuments)) {
        let before = self.extension.documents.load_full();
        let mut after = ExtensionDocuments::clone(&before);
        change(&mut after);
        if after != *before {
            self.app.extensions.set_documents(&self.extension, after);
        }
    }
}

async fn fetch_json(server: &ExtensionEndpoint<'_>, path: &str, accept: &'static str) -> Result<Value, CallError> {
    let body = server.send(Method::GET, path, accept).await?;
    Ok(serde_json::from_slice(&body)?)
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct DiscoveryResource {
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

/// Converts an APIResourceList, which lists subresources alongside their resources.
fn from_list(list: &Value) -> Option<Vec<DiscoveryResource>> {
    let mut resources: Vec<DiscoveryResource> = Vec::new();
    let mut indexes = HashMap::new();
    for entry in APIResourceList::of(list).resources() {
        let (name, subresource) = entry.name().split_once('/').unwrap_or((entry.name(), ""));
        let DiscoveryResource { verbs, short_names, categories, .. } = DiscoveryResource::deserialize(&**entry).ok()?;
        let response_kind = ResponseKind::deserialize(&**entry).ok()?;
        let index = *indexes.entry(name).or_insert_with(|| {
            let scope = if entry.namespaced() { "Namespaced" } else { "Cluster" };
            resources.push(DiscoveryResource {
                resource: name.to_owned(),
                scope: scope.to_owned(),
                ..DiscoveryResource::default()
            });
            resources.len() - 1
        });
        let resource = &mut resources[index];

        if subresource.is_empty() {
            let singular_resource = entry.singular_name().to_owned();
            *resource = DiscoveryResource {
                response_kind,
                singular_resource,
                verbs,
                short_names,
                categories,
                ..std::mem::take(resource)
            };
        } else {
            resource
                .subresources
                .push(Subresource { subresource: subresource.to_owned(), response_kind, verbs });
        }
    }
    Some(resources)
}
