//! The paths and the conditional writes that several controllers use.

use http::Method;
use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_cache::Object;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::{DeleteOptions, ObjectMeta, PartialObjectMetadata, Preconditions};
use kuorum_schema::{Value, object};

use crate::caches::PAGE_OBJECTS;

/// Like [`Kind::collection_path`], for a namespace that comes from an object.
pub fn collection_path(kind: &Kind, namespace: &str) -> String {
    kind.collection_path(&escape_segment(namespace))
}

pub fn object_path(kind: &Kind, object: &Object) -> String {
    format!("{}/{}", collection_path(kind, object.namespace()), escape_segment(object.name()))
}

/// Maps 404 to `None`, because a deleted object needs no further work.
pub fn ignore_not_found(response: Result<Value, LoopbackError>) -> Result<Option<Value>, LoopbackError> {
    match response {
        Err(error) if error.code == 404 => Ok(None),
        response => response.map(Some),
    }
}

/// Returns options that delete only the `observed` version of an object, on which the decision was based.
pub fn delete_options(observed: &Value) -> Value {
    let meta = object_meta(observed);
    object!(DeleteOptions {
        API_VERSION: "v1",
        KIND: "DeleteOptions",
        PRECONDITIONS: Preconditions { UID: meta.uid(), RESOURCE_VERSION: meta.resource_version() },
    })
}

/// Deletes the `observed` version of an object, unless it is gone.
pub async fn delete(client: &Client, path: &str, observed: &Value) -> Result<(), LoopbackError> {
    delete_with(client, path, &delete_options(observed)).await
}

/// Like [`delete`], with additions to the [`delete_options`].
pub async fn delete_with(client: &Client, path: &str, options: &Value) -> Result<(), LoopbackError> {
    ignore_not_found(client.send(Method::DELETE, path, Some(options)).await).map(drop)
}

/// Deletes a collection in pages, because it may not fit into memory. `query` has further parameters. For the loopback
/// client, each listed UID is a precondition.
pub async fn delete_collection(client: &Client, path: &str, query: &str) -> Result<(), LoopbackError> {
    let mut token = String::new();
    loop {
        let path = format!("{path}?limit={PAGE_OBJECTS}&continue={token}&{query}");
        let page = match client.send(Method::DELETE, &path, None).await {
            // The deletion has outlasted the history of its first page. Its pages need not have one revision.
            Err(LoopbackError { continue_token: Some(renewed), .. }) if *renewed != *token => {
                token = renewed.into_string();
                continue;
            }
            response => response?,
        };
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(()),
            Some(next) => token = next.to_owned(),
        }
    }
}

/// Adds a finalizer to the `observed` version of an object.
pub async fn add_finalizer(client: &Client, path: &str, observed: &Value, name: &str) -> Result<(), LoopbackError> {
    let finalizers = object_meta(observed).finalizers().iter().chain([name]).collect();
    set_finalizers(client, path, observed, finalizers).await
}

/// Removes a finalizer from the `observed` version of an object.
pub async fn remove_finalizer(client: &Client, path: &str, observed: &Value, name: &str) -> Result<(), LoopbackError> {
    let finalizers = object_meta(observed)
        .finalizers()
        .iter()
        .filter(|other| *other != name)
        .collect();
    set_finalizers(client, path, observed, finalizers).await
}

async fn set_finalizers(client: &Client, path: &str, observed: &Value, names: Vec<&str>) -> Result<(), LoopbackError> {
    let meta = object_meta(observed);
    let patch = object!(PartialObjectMetadata {
        METADATA: ObjectMeta {
            UID: meta.uid(),
            RESOURCE_VERSION: meta.resource_version(),
            FINALIZERS: names
        }
    });
    ignore_not_found(client.patch(path, &patch).await).map(drop)
}
