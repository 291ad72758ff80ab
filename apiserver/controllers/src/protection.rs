//! The protection controllers. They hold a finalizer on a PVC or PodGroup until no pod uses it, on a PV until it is not
//! bound, and on a VolumeAttributesClass until no PVC or PV references it.
//!
//! Admission adds the finalizer on creation. Without these controllers such objects could never be deleted, and a PVC
//! would block the deletion of its namespace.

mod unused;
mod users;
mod uses;

use std::sync::Arc;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::Resource;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;

use crate::context::{Built, Context};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{caches, requests};
use users::Users;
use uses::UsesFn;

/// What one of the controllers protects.
pub struct Protection {
    service_account: &'static str,
    group: &'static str,
    plural: &'static str,
    finalizer: &'static str,
    /// Whether the controller adds the finalizer to an object that lacks it.
    adds_finalizer: bool,
    /// The core resources whose objects use the protected ones. Without any, `uses` is asked about the object itself.
    users: &'static [&'static str],
    uses: UsesFn,
}

const CLAIMS: Protection = Protection {
    service_account: "pvc-protection-controller",
    group: "",
    plural: "persistentvolumeclaims",
    finalizer: "kubernetes.io/pvc-protection",
    adds_finalizer: true,
    users: &["pods"],
    uses: uses::mounted_claims,
};

pub const VOLUMES: Protection = Protection {
    service_account: "pv-protection-controller",
    group: "",
    plural: "persistentvolumes",
    finalizer: "kubernetes.io/pv-protection",
    adds_finalizer: true,
    users: &[],
    uses: uses::itself_if_bound,
};

pub const CLASSES: Protection = Protection {
    service_account: "volumeattributesclass-protection-controller",
    group: "storage.k8s.io",
    plural: "volumeattributesclasses",
    finalizer: "kubernetes.io/vac-protection",
    adds_finalizer: true,
    users: &["persistentvolumeclaims", "persistentvolumes"],
    uses: uses::referenced_classes,
};

pub const POD_GROUPS: Protection = Protection {
    service_account: "podgroup-protection-controller",
    group: "scheduling.k8s.io",
    plural: "podgroups",
    finalizer: "scheduling.k8s.io/podgroup-protection",
    adds_finalizer: false,
    users: &["pods"],
    uses: uses::group_of_pod,
};

/// The controller of PVCs also maintains their `Unused` condition.
pub fn build_for_claims(context: &Context) -> Built {
    let mut runners = build(context, &CLAIMS)?;
    runners.extend(unused::build(context, CLAIMS.service_account)?);
    Ok(runners)
}

pub fn build(context: &Context, protection: &'static Protection) -> Built {
    let app = context.app.clone();
    let Some(kind) = app.served_kind(protection.group, protection.plural) else {
        return Ok(Vec::new());
    };
    let objects = app.resource(&kind)?;
    let users = Users::new(context, protection.users, protection.uses)?;

    let queue = Queue::new(&format!("{}_protection", protection.plural));
    queue.watch(&objects, |change| change.key());
    for resource in users.resources() {
        let waiting = queue.clone();
        // Usually no object waits for its users, whose changes then need not be decoded.
        queue.watch_related(resource, move |change| match change.before {
            Some(_) if !waiting.is_idle() => uses::changed_keys(change, protection.uses),
            _ => Vec::new(),
        });
    }

    let client = context.client(protection.service_account);
    Ok(vec![Runner::new(queue, ProtectionController { app, client, protection, kind, objects, users })])
}

struct ProtectionController {
    app: Arc<App>,
    client: Client,
    protection: &'static Protection,
    kind: Arc<Kind>,
    objects: Resource,
    users: Users,
}

impl Controller for ProtectionController {
    async fn reconcile(&self, key: &str) -> Outcome {
        let Some(object) = self.objects.view()?.get_key(key) else {
            return Ok(Action::Done);
        };
        let value = object.value();
        let path = requests::object_path(&self.kind, &object);
        let finalizer = self.protection.finalizer;
        let is_protected = object_meta(&value).finalizers().contains(finalizer);

        if object.deleting() && is_protected {
            // The caches of the users may lag behind the cache of the protected objects.
            caches::catch_up(&self.app).await?;
            if let Some(user) = self.users.find(&object).await? {
                return Ok(Action::Wait(format!("is kept in use by {user}")));
            }
            requests::remove_finalizer(&self.client, &path, &value, finalizer).await?;
        } else if !object.deleting() && !is_protected && self.protection.adds_finalizer {
            requests::add_finalizer(&self.client, &path, &value, finalizer).await?;
        }
        Ok(Action::Done)
    }
}
