//! How controllers read the caches.

use std::sync::Arc;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::custom;
use kuorum_cache::{NotLoaded, Object, Resource};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use tokio::time::{Duration, Instant};

use crate::error::ControllerError;

const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The objects that a controller deletes at a time.
pub const PAGE_OBJECTS: usize = 500;

/// Returns the deadline for one call to the store.
pub fn deadline() -> Instant {
    Instant::now() + STORE_TIMEOUT
}

/// Waits until the caches and the served kinds reflect every write acknowledged so far, so that a cache miss proves
/// that an object is absent.
pub async fn catch_up(app: &App) -> Result<(), ControllerError> {
    Ok(custom::catch_up(app, deadline()).await?)
}

/// Returns the objects of a resource that is always cached, in `namespace` or, if that is empty, in all.
pub fn objects_in(
    resource: &Resource,
    namespace: &str,
) -> Result<impl Iterator<Item = Arc<Object>> + use<>, NotLoaded> {
    let mut cursor = resource.view()?.snapshot().cursor(namespace, "");
    Ok(std::iter::from_fn(move || cursor.next_object().cloned()))
}

/// Like [`objects_in`], for a watch that only chooses keys. Without the objects there are none, because the controller
/// then pauses, and begins again with a resync.
pub fn objects_to_queue(resource: &Resource, namespace: &str) -> impl Iterator<Item = Arc<Object>> + use<> {
    objects_in(resource, namespace).into_iter().flatten()
}

/// Returns an object of a resource that is always cached. One that cannot be decrypted is an error, since it exists.
pub fn get(resource: &Resource, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, ControllerError> {
    resource.check_readable(namespace, name)?;
    Ok(resource.view()?.get(namespace, name))
}

/// Whether a namespace exists and is not terminating.
pub fn is_active(namespaces: &Resource, name: &str) -> Result<bool, NotLoaded> {
    Ok(namespaces.view()?.get("", name).is_some_and(|namespace| !namespace.deleting()))
}

/// Whether nothing keeps a terminating object. A Pod's deletion takes two writes, and leaves it so if it is cut off.
pub fn is_half_deleted(object: &Value) -> bool {
    let meta = object_meta(object);
    meta.deletion_grace_period_seconds() == Some(0) && meta.finalizers().is_empty()
}
