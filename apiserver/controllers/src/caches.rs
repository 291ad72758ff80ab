//! How controllers read the caches.

use std::sync::Arc;

use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::custom;
use kuorum_cache::{Namespaces, NotLoaded, Object, Resource};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use tokio::time::{Duration, Instant};

use crate::error::ControllerError;

const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The objects that a controller reads or deletes at a time.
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

/// Returns the objects of a resource that is always cached.
pub fn objects_in(
    resource: &Resource,
    namespaces: Namespaces<'_>,
) -> Result<impl Iterator<Item = Arc<Object>> + use<>, NotLoaded> {
    let mut cursor = resource.view()?.snapshot().cursor(namespaces, "");
    Ok(std::iter::from_fn(move || cursor.next_object().cloned()))
}

/// Like [`objects_in`], for a watch that only chooses keys. Without the objects there are none, because the controller
/// then pauses, and begins again with a resync.
pub fn objects_to_queue(resource: &Resource, namespaces: Namespaces<'_>) -> impl Iterator<Item = Arc<Object>> + use<> {
    objects_in(resource, namespaces).into_iter().flatten()
}

/// Like [`Resource::find`] for one object, but lets the other controllers run meanwhile. The objects that `is_wanted`
/// sees are therefore not of one revision.
pub async fn find_first(
    resource: &Resource,
    namespaces: Namespaces<'_>,
    start: &str,
    mut is_wanted: impl FnMut(&Object) -> bool,
) -> Result<Option<Arc<Object>>, ControllerError> {
    // The first object is often the wanted one, and the resource may have to be read from the store.
    let mut page = resource.find(namespaces, start, 1, |_| true).await?;
    while let Some(last) = page.last() {
        let rest = format!("{}\0", last.key());
        if let Some(found) = page.into_iter().find(|object| is_wanted(object)) {
            return Ok(Some(found));
        }

        checkpoint().await;
        page = resource.find(namespaces, &rest, PAGE_OBJECTS, |_| true).await?;
    }
    Ok(None)
}

/// Passes each object of `namespaces` to `visit`, in the way of [`find_first`].
pub async fn for_each(
    resource: &Resource,
    namespaces: Namespaces<'_>,
    mut visit: impl FnMut(&Object),
) -> Result<(), ControllerError> {
    let never_wanted = |object: &Object| {
        visit(object);
        false
    };
    find_first(resource, namespaces, "", never_wanted).await.map(drop)
}

/// Returns an object of a resource that is always cached. One that cannot be decrypted is an error, since it exists.
pub fn get(resource: &Resource, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, ControllerError> {
    Ok(resource.view()?.try_peek(namespace, name)?)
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

#[cfg(test)]
mod tests {
    use kuorum_cache_testing::LoneResource;

    use super::*;

    #[tokio::test]
    async fn a_walk_in_pages_sees_each_object_of_its_namespace_once() {
        let things = LoneResource::namespaced();
        for (namespace, count) in [("a", 2), ("b", 2 * PAGE_OBJECTS + 2), ("c", 2)] {
            for name in (0..count).map(|number| number.to_string()) {
                things.put(namespace, &name).await;
            }
        }

        let mut seen = Vec::new();
        for_each(&things, Namespaces::Only("b"), |object| seen.push(object.key().to_owned()))
            .await
            .unwrap();
        assert_eq!(
            seen,
            Vec::from_iter(
                objects_in(&things, Namespaces::Only("b"))
                    .unwrap()
                    .map(|object| object.key().to_owned())
            )
        );

        let found = find_first(&things, Namespaces::All, "b/2", |object| object.name() == "1")
            .await
            .unwrap();
        assert_eq!(found.unwrap().key(), "c/1");
    }
}
