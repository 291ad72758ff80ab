//! The garbage collector deletes objects whose owners are gone, and processes the `foregroundDeletion` and `orphan`
//! finalizers of terminating owners.
//!
//! It follows kube-controller-manager's rules. Every write is conditional on the resource version that the decision was
//! based on, so a changed object is evaluated again. The keys of its queue are those of the store, or paths for the
//! objects of extension API servers.

mod cross_namespace;
mod extensions;
mod finalizers;
mod finalizing;
mod graph;
mod item;
mod observer;
mod owners;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::Namespaces;
use kuorum_kinds::metadata::object_meta;

use crate::context::{Built, Context};
use crate::extension_objects::ExtensionObjects;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches};
use cross_namespace::OwnerNamespaces;
use graph::{Dependent, OwnerGraph};
use item::{GcItem, OwnerReference};
use owners::{OwnerState, departed_owners};

const SERVICE_ACCOUNT: &str = "generic-garbage-collector";
/// kube-controller-manager collects no Events. They expire.
const EVENTS: &str = "/registry/core/events/";
/// How often an owner is looked up whose deletion the graph would not see.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

pub const ORPHAN: &str = "orphan";
pub const FOREGROUND: &str = "foregroundDeletion";

struct GarbageCollector {
    app: Arc<App>,
    client: Client,
    queue: Queue,
    graph: Arc<OwnerGraph>,
    extensions: ExtensionObjects,
    owner_namespaces: OwnerNamespaces,
}

pub fn build(context: &Context) -> Built {
    let app = context.app.clone();
    let queue = Queue::new("garbage_collector_attempt_to_delete");
    let graph = Arc::new(OwnerGraph::new(queue.clone()));
    observer::observe_all(&app, graph.clone());
    let all = graph.clone();
    queue.on_resync(Arc::new(move |_, start| all.resync(start)));

    let client = context.client(SERVICE_ACCOUNT);
    let extensions = ExtensionObjects::new(app.clone(), SERVICE_ACCOUNT, graph.clone());
    let owner_namespaces = OwnerNamespaces::default();
    Ok(vec![Runner::new(queue.clone(), GarbageCollector { app, client, queue, graph, extensions, owner_namespaces })])
}

impl Controller for GarbageCollector {
    /// Upstream: `attemptToDeleteItem` and `attemptToOrphanWorker`.
    async fn reconcile(&self, key: &str) -> Outcome {
        if self.graph.queue_batch(key) || self.graph.finalizing.queue_batch(&self.app, key).await? {
            return Ok(Action::Done);
        }
        let Some(item) = self.find(key).await? else {
            return Ok(Action::Done);
        };

        if item.is_finalizing(ORPHAN) {
            return self.orphan_dependents(&item).await;
        }
        if item.is_finalizing(FOREGROUND) {
            return self.wait_for_dependents(&item).await;
        }
        if item.is_deleting() && !caches::is_half_deleted(&item.object) {
            self.graph.unregister_waiting(&item.meta.uid);
            return Ok(Action::Done);
        }
        self.collect(&item).await
    }

    async fn start(&self, _: &Queue) {
        self.enqueue_mirrored();

        let kinds = Vec::from_iter(self.app.kinds.load().registry.stored().cloned());
        for kind in kinds {
            let Ok(resource) = self.app.resource(&kind) else { continue };
            for object in caches::objects_to_queue(&resource, Namespaces::All) {
                if finalizing::is_finalizing(&object) {
                    self.graph.finalizing.add(&kind.storage_prefix, &object);
                }
                checkpoint().await;
            }
        }
    }

    async fn follow(&self, _: &Queue) {
        self.extensions.run().await;
    }
}

impl GarbageCollector {
    /// Deletes a dependent if no owner keeps it.
    async fn collect(&self, item: &GcItem) -> Outcome {
        let mut owners = self.owner_states(item).await?;
        if owners
            .iter()
            .any(|owner| matches!(owner, OwnerState::Absent | OwnerState::Unknown))
        {
            // The owner or its CRD may exist, but not be in the cache yet.
            caches::catch_up(&self.app).await?;
            owners = self.owner_states(item).await?;
            self.report_cross_namespace_owner(item).await;
        }

        let dependents = if owners.contains(&OwnerState::Waiting) {
            self.graph.dependents(&item.meta.uid)
        } else {
            Vec::new()
        };

        match choose_action(&owners, !dependents.is_empty()) {
            GcAction::Keep => return Ok(self.recheck_unobserved_owners(item)),
            GcAction::Undecided { owner } => {
                let owner = &item.meta.owner_references[owner];
                return Ok(Action::Wait(format!("is kept, because its owner {owner} cannot be resolved")));
            }
            GcAction::RemoveOwners => self.detach(item, &departed_owners(item, &owners)).await?,
            GcAction::Delete { foreground: true } => self.delete_in_foreground(item, &dependents).await?,
            GcAction::Delete { foreground: false } => self.delete(item, &item.object, own_policy(item)).await?,
        }
        Ok(Action::Done)
    }

    /// Has a kept object checked again if nothing would report the deletion of one of its owners.
    fn recheck_unobserved_owners(&self, item: &GcItem) -> Action {
        let is_event = |owner: &OwnerReference| self.kind_of(owner).is_some_and(|kind| kind.storage_prefix == EVENTS);
        if item
            .meta
            .owner_references
            .iter()
            .any(|owner| is_event(owner) || self.is_unmirrored(owner, item))
        {
            Action::RecheckAfter(RECHECK_INTERVAL)
        } else {
            Action::Done
        }
    }

    /// Fails if a reference remains, because an owner waits for each dependent until it is detached or stuck.
    async fn detach(&self, item: &GcItem, uids: &[&str]) -> Result<(), ControllerError> {
        let Some(written) = self.remove_owners(item, uids).await? else {
            return Err(ControllerError::Modified);
        };

        if object_meta(&written)
            .owner_references()
            .iter()
            .any(|owner| uids.contains(&owner.uid()))
        {
            return Err(ControllerError::Incomplete("admission has restored its owner references".to_owned()));
        }
        Ok(())
    }

    async fn delete_in_foreground(&self, item: &GcItem, dependents: &[Dependent]) -> Result<(), ControllerError> {
        if !self.is_any_waiting(dependents).await? {
            return self.delete(item, &item.object, "Foreground").await;
        }

        // In an ownership cycle the objects would wait for each other forever.
        match self.unblock_owners(item).await? {
            Some(unblocked) => self.delete(item, &unblocked, "Foreground").await,
            None => Ok(()),
        }
    }

    async fn is_any_waiting(&self, dependents: &[Dependent]) -> Result<bool, ControllerError> {
        for dependent in dependents {
            if self
                .find(&dependent.key)
                .await?
                .is_some_and(|dependent| dependent.is_finalizing(FOREGROUND))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the propagation policy that an object's finalizers ask for.
fn own_policy(item: &GcItem) -> &'static str {
    if item.meta.has_finalizer(ORPHAN) {
        "Orphan"
    } else if item.meta.has_finalizer(FOREGROUND) {
        "Foreground"
    } else {
        "Background"
    }
}

/// The action to take on a dependent, given the states of its owners.
#[derive(Debug, PartialEq, Eq)]
enum GcAction {
    Keep,
    /// Keep the object and remove its references to owners that are not [`OwnerState::Present`].
    RemoveOwners,
    Delete {
        /// Whether to delete in the foreground, because an owner also waits for this object's dependents.
        foreground: bool,
    },
    /// Keep the object, because the state of the owner at this index is unknown.
    Undecided {
        owner: usize,
    },
}

fn choose_action(owners: &[OwnerState], has_dependents: bool) -> GcAction {
    if let Some(owner) = owners.iter().position(|state| *state == OwnerState::Unknown) {
        GcAction::Undecided { owner }
    } else if owners.iter().all(|state| *state == OwnerState::Present) {
        GcAction::Keep
    } else if owners.contains(&OwnerState::Present) {
        GcAction::RemoveOwners
    } else {
        GcAction::Delete {
            foreground: owners.contains(&OwnerState::Waiting) && has_dependents,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_kept_while_any_owner_exists() {
        use OwnerState::{Absent, Present, Unknown, Waiting};
        for (owners, has_dependents, expected) in [
            (&[][..], false, GcAction::Keep),
            (&[Present], false, GcAction::Keep),
            (&[Present, Absent], false, GcAction::RemoveOwners),
            (&[Waiting, Present], true, GcAction::RemoveOwners),
            (&[Absent, Absent], true, GcAction::Delete { foreground: false }),
            (&[Waiting, Absent], true, GcAction::Delete { foreground: true }),
            (&[Waiting], false, GcAction::Delete { foreground: false }),
            (&[Absent, Unknown], false, GcAction::Undecided { owner: 1 }),
        ] {
            assert_eq!(choose_action(owners, has_dependents), expected, "{owners:?}");
        }
    }
}
