//! Deletes what extension servers hold in a namespace. It would otherwise belong to the next namespace of that name.

use bytes::Bytes;
use http::Method;
use kuorum_kinds::value as json;
use serde_json::Value;

use super::SERVICE_ACCOUNT;
use super::left::Left;
use crate::app::App;
use crate::app::extensions::Extension;
use crate::backends::extension::{JSON, Reach, reach};
use crate::loopback::controller_user;
use crate::request::query::segment;

pub async fn delete_content(app: &App, namespace: &str, left: &mut Left) {
    for extension in app.extensions.all().iter() {
        let ((group, version), described) = (extension.group_version(), extension.described.load_full());
        let deletable: Vec<&Value> = described.resources.iter().filter(|resource| is_deletable(resource)).collect();
        if !described.current {
            // One that is known to hold nothing, such as a metrics server, is not waited for.
            if described.resources.is_empty() || !deletable.is_empty() {
                left.undiscovered.push(format!("{group}/{version}: stale GroupVersion discovery: {group}/{version}"));
            }
            continue;
        }
        for resource in deletable {
            match delete_all(app, extension, resource, namespace).await {
                Ok(remaining) => left.add(json::text(resource, "resource"), group, remaining),
                Err(why) => left.failures.push(why),
            }
        }
    }
}

fn is_deletable(resource: &Value) -> bool {
    resource["scope"] == "Namespaced" && has_verb(resource, "delete") && has_verb(resource, "list")
}

fn has_verb(resource: &Value, verb: &str) -> bool {
    json::items(resource, "verbs").iter().any(|listed| listed == verb)
}

/// Returns the objects that remain.
async fn delete_all(app: &App, extension: &Extension, resource: &Value, namespace: &str) -> Result<Vec<Value>, String> {
    let (server, (group, version)) = (reach(app, extension)?, extension.group_version());
    let plural = segment(json::text(resource, "resource"));
    let collection = format!("/apis/{group}/{version}/namespaces/{}/{plural}", segment(namespace));
    let paths = if has_verb(resource, "deletecollection") {
        vec![collection.clone()]
    } else {
        let path = |object: &Value| format!("{collection}/{}", segment(json::text(object, "metadata.name")));
        first_page(&server, &collection).await?.iter().map(path).collect()
    };
    for path in paths {
        send(&server, Method::DELETE, &format!("{path}?propagationPolicy=Background")).await?;
    }
    first_page(&server, &collection).await
}

async fn send(server: &Reach<'_>, method: Method, path: &str) -> Result<Bytes, String> {
    server.send_as(&controller_user(SERVICE_ACCOUNT), method, path, JSON).await
}

/// The rest is for the next look at the namespace.
async fn first_page(server: &Reach<'_>, collection: &str) -> Result<Vec<Value>, String> {
    let answer = send(server, Method::GET, &format!("{collection}?limit=500")).await?;
    let mut list: Value = serde_json::from_slice(&answer).map_err(|why| format!("{collection} is no list: {why}"))?;
    Ok(json::items_mut(&mut list, "items").iter_mut().map(Value::take).collect())
}
