//! Deletes a namespace's objects from extension API servers. They would otherwise reappear in a new namespace of the
//! same name.

use bytes::Bytes;
use http::Method;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::app::extensions::Extension;
use kuorum_apiserver_core::backends::extension::{CallError, ExtensionEndpoint, JSON, resolve};
use kuorum_apiserver_core::loopback::controller_user;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::apidiscovery_v2::APIResourceDiscovery;
use kuorum_schema::value::name::ITEMS;

use super::SERVICE_ACCOUNT;
use super::remaining::RemainingContent;

pub async fn delete_content(app: &App, namespace: &str, remaining_content: &mut RemainingContent) {
    for extension in app.extensions.all().iter() {
        let ((group, version), documents) = (extension.group_version(), extension.documents.load_full());
        let deletable: Vec<_> = documents
            .resources
            .iter()
            .map(APIResourceDiscovery::of)
            .filter(|resource| is_deletable(resource))
            .collect();
        if !documents.current {
            // Do not wait for a server that is known to have no deletable resources, such as a metrics server.
            if documents.resources.is_empty() || !deletable.is_empty() {
                remaining_content
                    .discovery_errors
                    .push(format!("{group}/{version}: stale GroupVersion discovery: {group}/{version}"));
            }
            continue;
        }
        for resource in deletable {
            match delete_all(app, extension, resource, namespace).await {
                Ok(remaining) => {
                    remaining.iter().for_each(|object| remaining_content.add_finalizers(object));
                    remaining_content.add_count(resource.resource(), group, remaining.len());
                }
                Err(error) => remaining_content.failures.push(error.to_string()),
            }
        }
    }
}

fn is_deletable(resource: &APIResourceDiscovery) -> bool {
    resource.scope() == "Namespaced" && has_verb(resource, "delete") && has_verb(resource, "list")
}

fn has_verb(resource: &APIResourceDiscovery, verb: &str) -> bool {
    resource.verbs().contains(verb)
}

/// Deletes all objects of one resource and returns those that remain.
async fn delete_all(
    app: &App,
    extension: &Extension,
    resource: &APIResourceDiscovery,
    namespace: &str,
) -> Result<Vec<Value>, CallError> {
    let (server, (group, version)) = (resolve(app, extension)?, extension.group_version());
    let plural = escape_segment(resource.resource());
    let collection = format!("/apis/{group}/{version}/namespaces/{}/{plural}", escape_segment(namespace));
    let delete =
        async |path: &str| send(&server, Method::DELETE, &format!("{path}?propagationPolicy=Background")).await;
    if !has_verb(resource, "deletecollection") || delete(&collection).await?.is_none() {
        for object in first_page(&server, &collection).await? {
            delete(&format!("{collection}/{}", escape_segment(object_meta(&object).name()))).await?;
        }
    }
    first_page(&server, &collection).await
}

/// Returns `None` if there is nothing at `path` to list or delete.
async fn send(server: &ExtensionEndpoint<'_>, method: Method, path: &str) -> Result<Option<Bytes>, CallError> {
    match server.send_as(&controller_user(SERVICE_ACCOUNT), method, path, JSON, None).await {
        Ok(body) => Ok(Some(body)),
        Err(error) if error.is_not_served() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists the first page only. The next sync of the namespace handles the rest.
async fn first_page(server: &ExtensionEndpoint<'_>, collection: &str) -> Result<Vec<Value>, CallError> {
    let Some(response) = send(server, Method::GET, &format!("{collection}?limit=500")).await? else {
        return Ok(Vec::new());
    };
    let list: Value =
        serde_json::from_slice(&response).map_err(|error| format!("{collection} is not a list: {error}"))?;
    Ok(list[ITEMS].as_array().cloned().unwrap_or_default())
}
