//! Keeps the ownership graph up to date with the caches.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use kuorum_apiserver_state::app::App;
use kuorum_cache::{Object, Observer};

use super::EVENTS;
use super::finalizing::is_finalizing;
use super::graph::{DeletedOwner, OwnerGraph};
use super::item::{GcMetadata, OwnerReference};

/// Subscribes the graph to every resource but Events, including those that are registered later.
pub fn observe_all(app: &Arc<App>, graph: Arc<OwnerGraph>) {
    let weak_app = Arc::downgrade(app);
    app.cache.add_event_handlers(move |resource| {
        if resource.spec().prefix == EVENTS {
            return None;
        }

        Some(Arc::new(GraphObserver {
            app: weak_app.clone(),
            graph: graph.clone(),
            prefix: resource.spec().prefix.clone(),
            objects: AtomicUsize::new(0),
        }))
    });
}

/// Updates the graph from the events of one resource.
struct GraphObserver {
    app: Weak<App>,
    graph: Arc<OwnerGraph>,
    prefix: String,
    /// The number of cached objects.
    objects: AtomicUsize,
}

impl Observer for GraphObserver {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let had_objects = self.objects.swap(objects.len(), Ordering::Relaxed) > 0;
        if !had_objects && objects.is_empty() {
            // A CRD has come or gone, which concerns only the dependents whose owners could not be resolved.
            return self.graph.queue.add_waiting();
        }

        // Links that still hold are never removed, not even briefly: an owner that appeared to have no dependents would
        // lose its `orphan` finalizer, and the dependents would then be deleted.
        objects.iter().for_each(|object| self.update(None, Some(object)));
        if had_objects {
            self.unlink_all_but(objects);
        }
        self.recheck(objects);
    }

    fn replaced_more(&self, objects: &[Arc<Object>]) {
        self.objects.fetch_add(objects.len(), Ordering::Relaxed);
        objects.iter().for_each(|object| self.update(None, Some(object)));
        self.recheck(objects);
    }

    /// Owners then seem to have no dependents, but the collector pauses meanwhile, and begins again with a resync.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        self.update(before.map(Arc::as_ref), after.map(Arc::as_ref));

        match (before, after) {
            (None, Some(_)) => {
                self.objects.fetch_add(1, Ordering::Relaxed);
            }
            (Some(gone), None) => {
                self.objects.fetch_sub(1, Ordering::Relaxed);
                self.deleted(gone);
            }
            _ => {}
        }
    }
}

impl GraphObserver {
    /// Handles a change of an object as a dependent, and of its finalizers.
    fn update(&self, before: Option<&Object>, after: Option<&Object>) {
        let Some(object) = after.or(before) else { return };
        let key = || Arc::<str>::from([&self.prefix, object.key()].concat());

        let has_other_owners = match (before, after) {
            (Some(before), Some(after)) => !before.is_owned_like(after),
            _ => object.owned(),
        };
        if has_other_owners {
            self.graph.link(&key(), references(after));
        }

        if after.is_some_and(is_finalizing) {
            self.graph.finalizing.add(&self.prefix, object);
        } else if before.is_some_and(is_finalizing) {
            self.graph.queue.add(&key());
        }
    }

    /// Makes up for the events that were missed before `objects` were loaded.
    fn recheck(&self, objects: &[Arc<Object>]) {
        // A restore brings deleted owners back, with their UIDs.
        if self.graph.has_deletions() {
            objects
                .iter()
                .for_each(|object| self.graph.forget_deletion(&GcMetadata::from_object(object).uid));
        }

        // Deletions of owners may have been missed.
        self.graph.queue.request_resync();
    }

    fn unlink_all_but(&self, objects: &[Arc<Object>]) {
        let owned: HashSet<&str> = objects
            .iter()
            .filter(|object| object.owned())
            .map(|object| object.key())
            .collect();
        for key in self.graph.owned_in(&self.prefix) {
            if !owned.contains(&key[self.prefix.len()..]) {
                self.graph.link(&key, Vec::new());
            }
        }
    }

    fn deleted(&self, object: &Object) {
        if self.graph.is_empty() {
            return;
        }
        let uid = GcMetadata::from_object(object).uid;
        self.graph.record_deletion(&uid, || self.describe(object));
        self.graph.owner_deleted(&uid);
    }

    fn describe(&self, object: &Object) -> Option<DeletedOwner> {
        let served = self.app.upgrade()?.kinds.load_full();
        let versions: Vec<_> = served
            .registry
            .iter()
            .filter(|kind| kind.storage_prefix == self.prefix)
            .collect();
        Some(DeletedOwner {
            api_versions: versions.iter().map(|kind| kind.api_version.to_string()).collect(),
            kind: versions.first()?.descriptor.kind.to_owned(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
        })
    }
}

fn references(object: Option<&Object>) -> Vec<OwnerReference> {
    let owned = object.filter(|object| object.owned());
    owned
        .map(|object| GcMetadata::from_object(object).owner_references)
        .unwrap_or_default()
}
