//! The life of definitions: names are accepted, the kind is established; before a definition goes, its objects do.
//!
//! Every front-end does this, without a leader: each step is decided by the definition's version, and who comes second
//! finds nothing left to do.

mod names;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_cache::{Expect, Object, Resource, Txn};
use kuorum_kinds::custom::conditions;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::Scope;
use kuorum_kinds::value::{child, get, items, set, text};
use serde_json::Value;
use tokio::time::Instant;

use crate::app::App;
use crate::clock::now;
use crate::controllers::queue::Queue;
use crate::custom::{self, is_built_in};
use crate::loopback::{Client, Refused};
use crate::objects::store_error;
use crate::request::query::segment;
use crate::status::ApiError;
use names::{Names, Place};

const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// How many definitions are worked on at a time: they wait for the store most of the time.
const WORKERS: usize = 8;
/// How often is looked whether the objects of a deleted definition are gone (their finalizers may take a while), and when
/// what failed is tried again.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// What there is to be said of a new definition: whether it is approved, its names, and that it is established.
const STEPS_MAX: usize = 3;
/// How long the deletion of an object may take.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a definition is not where it should be. The next look sees what is true then.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Api(#[from] ApiError),
}

pub async fn run(app: Arc<App>) {
    let app = &app;
    let Ok((_, resource)) = custom::resource(app) else { return };
    let queue = Arc::new(Queue::default());
    let _open = queue.open();
    let names = Arc::new(Names::new(queue.clone()));
    resource.follow(names.clone());
    let lifecycle = Lifecycle { app, client: Client::new(app.clone()), resource, names, queue: queue.clone() };
    join_all((0..WORKERS).map(|_| lifecycle.work())).await;
}

struct Lifecycle<'a> {
    app: &'a Arc<App>,
    client: Client,
    resource: Resource,
    names: Arc<Names>,
    queue: Arc<Queue>,
}

impl Lifecycle<'_> {
    async fn work(&self) {
        loop {
            let name = self.queue.next().await;
            match self.step(&name).await {
                Ok(true) => {}
                Ok(false) => self.queue.add_later(name, LOOK_AGAIN),
                Err(error) => {
                    tracing::debug!(definition = name, %error, "a definition is not up to date yet; trying again");
                    self.queue.add_later(name, LOOK_AGAIN);
                }
            }
        }
    }

    /// Takes a definition further. Returns whether that is all that there is to do before it changes again.
    async fn step(&self, name: &str) -> Result<bool, StepError> {
        let Some(object) = self.resource.get("", name) else { return Ok(true) };
        if object.deleting() {
            let crd = object.value();
            let waits = items(&crd, "metadata.finalizers").iter().any(|name| name == conditions::CLEANUP);
            return if waits { self.clean_up(&crd).await } else { Ok(true) };
        }
        if self.names.place(name) != Place::Next {
            // Behind an older one it has another look when that has its names.
            return Ok(true);
        }
        let (mut crd, others, now) = (object.value(), self.names.accepted_in_group(name), now());
        let before = get(&crd, "status").clone();
        // Names are accepted and the kind established in one write: nobody has to wait in between.
        for _ in 0..STEPS_MAX {
            let Some(status) = conditions::next(&crd, others.iter(), &now) else { break };
            set(&mut crd, "status", status);
        }
        if *get(&crd, "status") != before {
            self.client.put(&format!("{PATH}/{}/status", segment(name)), &crd).await?;
        }
        Ok(true)
    }

    /// Deletes the objects of a definition, then lets it go. Returns whether it is gone.
    async fn clean_up(&self, crd: &Value) -> Result<bool, StepError> {
        let (app, client) = (self.app, &self.client);
        // A front-end that has just started does not know the kinds yet.
        custom::catch_up(app, Instant::now() + DELETE_TIMEOUT).await?;
        let path = format!("{PATH}/{}/status", segment(text(crd, "metadata.name")));
        let mut crd = crd.clone();
        let served = app.kinds.load_full();
        let (group, plural) = (text(&crd, "spec.group"), text(&crd, "spec.names.plural"));
        let is_defined = |kind: &&Arc<Kind>| kind.custom.is_some() && kind.row.plural == plural;
        // The storage version is preferred, because its objects can be deleted without a conversion webhook.
        let kind = served.registry.group(group).and_then(|group| {
            let versions = group.kinds().iter().chain(group.unserved()).filter(is_defined);
            versions.min_by_key(|kind| (!kind.is_served(), kind.row.storage.is_some()))
        });
        if let Some(kind) = kind
            && !is_built_in(&served.registry, &crd)
        {
            if let Some(status) = conditions::deleting_objects(&crd, &now()) {
                set(&mut crd, "status", status);
                crd = client.put(&path, &crd).await?;
            }
            if let Err(error) = self.delete_objects(kind).await {
                if let Some(status) = conditions::deletion_failed(&crd, &error.to_string(), &now()) {
                    set(&mut crd, "status", status);
                    client.put(&path, &crd).await?;
                }
                return Err(error);
            }
            // Nothing that was acknowledged is overlooked; what comes later finds the definition marked.
            crate::objects::fence(app, Instant::now() + DELETE_TIMEOUT).await?;
            if app.resource(kind)?.snapshot().iter().next().is_some() {
                return Ok(false);
            }
        }
        let left: Vec<Value> =
            items(&crd, "metadata.finalizers").iter().filter(|name| *name != conditions::CLEANUP).cloned().collect();
        if let Some(meta) = child(&mut crd, "metadata") {
            set(meta, "finalizers", left);
        }
        if let Some(status) = conditions::objects_deleted(&crd, &now()) {
            set(&mut crd, "status", status);
        }
        client.put(&path, &crd).await?;
        Ok(true)
    }

    /// Like upstream's `CRDFinalizer`, this bypasses admission: the webhook of an operator is often uninstalled before its
    /// CRDs are.
    async fn delete_objects(&self, kind: &Arc<Kind>) -> Result<(), StepError> {
        let (app, client) = (self.app, self.client.clone().without_admission());
        let objects = app.resource(kind)?;
        let base = format!("/apis/{}", kind.api_version);
        if !kind.is_served() {
            // There is no path for them, and nobody who could take their finalizers.
            let all: Vec<Arc<Object>> = objects.snapshot().iter().cloned().collect();
            for object in all {
                let key = objects.key(object.namespace(), object.name());
                let txn = Txn::new().expect(key.clone(), Expect::ModRevision(object.revision())).delete(key);
                app.store.commit(txn, Instant::now() + DELETE_TIMEOUT).await.map_err(store_error)?;
            }
            return Ok(());
        }
        if kind.row.scope == Scope::Cluster {
            client.delete(&format!("{base}/{}", kind.row.plural)).await?;
            return Ok(());
        }
        let mut namespaces: Vec<String> =
            objects.snapshot().iter().map(|object| object.namespace().to_owned()).collect();
        namespaces.dedup();
        for namespace in namespaces {
            client.delete(&format!("{base}/namespaces/{}/{}", segment(&namespace), kind.row.plural)).await?;
        }
        Ok(())
    }
}
