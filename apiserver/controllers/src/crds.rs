//! The CRD lifecycle controller: accepts names, establishes CRDs, and deletes the custom resources of a terminating
//! CRD.
//!
//! It runs on every front-end without leader election. Each write is conditional on the CRD's resource version, so a
//! front-end that loses the race finds nothing left to do.

mod names;

use std::sync::Arc;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::custom::is_built_in;
use kuorum_apiserver_state::loopback::{Client, Precondition};
use kuorum_cache::{Expect, Namespaces, Object, Resource, Txn};
use kuorum_kinds::custom::conditions;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition;
use kuorum_schema::value::ToValue;

use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches, requests};
use names::{NameIndex, SyncState};

/// The requests that upstream's controller sends at a time.
const UPSTREAM_WORKERS: usize = 5;
const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The status transitions of a new CRD: API approval, accepted names and `Established`.
const STEPS_MAX: usize = 3;

struct CrdController {
    app: Arc<App>,
    client: Client,
    crds: Resource,
    names: Arc<NameIndex>,
}

pub async fn run(app: Arc<App>) {
    let Ok((_, crds)) = app.resource_named("apiextensions.k8s.io", "v1", "customresourcedefinitions") else {
        return;
    };

    let queue = Queue::new("crd");
    let names = Arc::new(NameIndex::new(queue.clone()));
    crds.add_event_handler(names.clone());
    queue.watch(&crds, |change| change.key());

    let controller = CrdController {
        app: app.clone(),
        client: Client::new(app.clone()).with_workers(UPSTREAM_WORKERS),
        crds,
        names,
    };
    Runner::new(queue, controller).run(&app).await;
}

impl Controller for CrdController {
    async fn reconcile(&self, name: &str) -> Outcome {
        let Some(object) = self.crds.view()?.get("", name) else {
            return Ok(Action::Done);
        };
        if object.deleting() {
            return self.finalize(name).await;
        }

        // A CRD that waits for an older one is queued again once that one's names are decided.
        if self.names.sync_state(name) == SyncState::Ready {
            self.establish(&object).await?;
        }
        Ok(Action::Done)
    }
}

impl CrdController {
    /// Accepts the names and establishes the CRD in one write, so that clients never wait in between.
    async fn establish(&self, object: &Object) -> Result<(), ControllerError> {
        let mut crd = object.value();
        let before = CustomResourceDefinition::of(&crd).status().to_value();
        let others = self.names.accepted_in_group(object.name());
        let now = now();

        for _ in 0..STEPS_MAX {
            let Some(status) = conditions::next_status(&crd, others.iter(), &now) else {
                break;
            };
            CustomResourceDefinition::of_mut(&mut crd).status_mut().set(status);
        }

        if **CustomResourceDefinition::of(&crd).status() != before {
            self.write_status(crd, None).await?;
        }
        Ok(())
    }

    /// Deletes a CRD's custom resources, and then removes its cleanup finalizer.
    async fn finalize(&self, name: &str) -> Outcome {
        // A front-end that has just started may not serve the CRD yet. Nothing can be created under a terminating CRD,
        // so the cache also has all of its objects after this.
        caches::catch_up(&self.app).await?;
        let Some(object) = self.crds.view()?.get("", name).filter(|crd| crd.deleting()) else {
            return Ok(Action::Done);
        };

        let crd = object.value();
        if !object_meta(&crd).finalizers().contains(conditions::CLEANUP_FINALIZER) {
            return Ok(Action::Done);
        }
        let Some(kind) = self.kind_of(&crd) else {
            return self.remove_finalizer(crd).await;
        };

        // The write adds the key again.
        if let Some(status) = conditions::deletion_in_progress_status(&crd, &now()) {
            return self.write_status(crd, Some(status)).await.map(|()| Action::Done);
        }

        if let Err(error) = self.delete_objects(&kind, Precondition::unchanged(&self.crds, &object)).await {
            if let Some(status) = conditions::deletion_failed_status(&crd, &error.to_string(), &now()) {
                self.write_status(crd, Some(status)).await?;
            }
            return Err(error);
        }

        caches::catch_up(&self.app).await?;
        let objects = self.app.resource(&kind)?;
        // An object that cannot be read would outlive its CRD, and no watcher would be told that it is gone.
        objects.check_all_readable(Namespaces::All)?;
        match objects.find(Namespaces::All, "", 1, |_| true).await?.pop() {
            Some(remaining) => Ok(Action::Poll(format!("waits for the finalizers of {}", remaining.key()))),
            None => self.remove_finalizer(crd).await,
        }
    }

    /// Returns the version in which a CRD's objects are deleted. The storage version needs no conversion webhook.
    fn kind_of(&self, crd: &Value) -> Option<Arc<Kind>> {
        let served = self.app.kinds.load();
        let spec = CustomResourceDefinition::of(crd).spec();
        let group = served.registry.group(spec.group())?;
        if is_built_in(&served.registry, crd) {
            return None;
        }

        let belongs_to_crd =
            |kind: &&Arc<Kind>| kind.custom.is_some() && kind.descriptor.plural == spec.names().plural();
        let versions = group.kinds().iter().chain(group.unserved()).filter(belongs_to_crd);
        versions
            .min_by_key(|kind| (!kind.is_served(), kind.descriptor.storage.is_some()))
            .cloned()
    }

    async fn remove_finalizer(&self, mut crd: Value) -> Outcome {
        let others = object_meta(&crd)
            .finalizers()
            .iter()
            .filter(|name| *name != conditions::CLEANUP_FINALIZER);
        let others: Vec<Value> = others.map(Value::from).collect();
        object_meta_mut(&mut crd).finalizers_mut().set(others);

        let status = conditions::deletion_completed_status(&crd, &now());
        self.write_status(crd, status).await?;
        Ok(Action::Done)
    }

    async fn write_status(&self, mut crd: Value, new_status: Option<Value>) -> Result<(), ControllerError> {
        if let Some(status) = new_status {
            CustomResourceDefinition::of_mut(&mut crd).status_mut().set(status);
        }
        self.client
            .put(&format!("{PATH}/{}/status", escape_segment(object_meta(&crd).name())), &crd)
            .await?;
        Ok(())
    }

    /// Deletes all objects of a kind while `crd` holds, and so never those of a CRD that was installed again. Like
    /// upstream's `CRDFinalizer`, this bypasses admission, because a webhook is often uninstalled before its CRDs.
    async fn delete_objects(&self, kind: &Arc<Kind>, crd: Precondition) -> Result<(), ControllerError> {
        let objects = self.app.resource(kind)?;
        if !kind.is_served() {
            return self.delete_in_store(&objects, &crd).await;
        }

        let client = self.client.clone().without_admission().requiring(crd);
        let mut result = Ok(());
        let mut start = String::new();

        while let Some(first) =
            caches::find_first(&objects, Namespaces::All, &start, |object| !waits_for_finalizers(object)).await?
        {
            let path = requests::collection_path(kind, first.namespace());
            // A failure in one namespace does not keep the objects of the others.
            result = result.and(requests::delete_collection(&client, &path, "").await);

            if kind.descriptor.scope == Scope::Cluster {
                break;
            }
            // '0' is the character after '/'.
            start = format!("{}0", first.namespace());
        }
        Ok(result?)
    }

    /// Without a served version there is no API path, and no client can remove finalizers.
    async fn delete_in_store(&self, objects: &Resource, crd: &Precondition) -> Result<(), ControllerError> {
        let mut start = String::new();
        while let Some(object) = objects.find(Namespaces::All, &start, 1, |_| true).await?.pop() {
            let txn = Txn::remove(objects.key(object.namespace(), object.name()), object.revision())
                .expect(crd.key.clone(), Expect::ModRevision(crd.revision));
            self.app.cache.commit(txn, caches::deadline()).await?;
            start = format!("{}\0", object.key());
        }
        Ok(())
    }
}

fn waits_for_finalizers(object: &Object) -> bool {
    object.deleting() && !object_meta(&object.partial()).finalizers().is_empty()
}
