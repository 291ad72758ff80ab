//! The storage version migrator rewrites every object of the resource that a StorageVersionMigration names, which
//! stores it in the current storage version and with the current encryption key.
//!
//! `status.resourceVersion` is the store's revision at the start. Objects written since then are migrated already, so a
//! new leader needs nothing else to resume. The keys are resources, so the migrations of each run one at a time.

mod crd;
mod rewrite;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::custom;
use kuorum_apiserver_state::index::Index;
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_cache::NotLoaded;
use kuorum_kinds::builtin::storagemigration_v1::messages::{Running, Succeeded};
use kuorum_kinds::builtin::storagemigration_v1::migration::{
    FAILED, RUNNING, SUCCEEDED, condition, is_finished, qualified_resource,
};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::api::storagemigration_v1::StorageVersionMigration as Migration;
use kuorum_schema::{Value, object};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::{Built, Context};
use crate::requests::collection_path;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches};
use rewrite::{Progress, RewriteError};

pub const NAME: &str = "storage-version-migrator-controller";

/// How often the `Running` condition reports the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum length of an error in a condition. A webhook's message can exceed what a condition may hold.
const ERROR_CHARS_MAX: usize = 2048;

struct StorageVersionMigrator {
    app: Arc<App>,
    client: Client,
    /// The path of the migrations, in a version that the cluster serves.
    collection: String,
    /// The migrations that have not finished, by resource.
    unfinished: Index,
    /// By resource.
    interrupted: Mutex<HashMap<String, Interrupted>>,
}

/// A migration that its next attempt continues.
struct Interrupted {
    uid: String,
    progress: Progress,
}

pub fn build(context: &Context) -> Built {
    let app = context.app.clone();
    let kind = app.served_kind("storagemigration.k8s.io", "storageversionmigrations");
    // The controller does not know the conditions of v1alpha1.
    let Some(kind) = kind.filter(|kind| kind.descriptor.version != "v1alpha1") else {
        return Ok(Vec::new());
    };
    let migrations = app.resource(&kind)?;
    let unfinished = Index::new(migrations.clone(), |object| {
        let migration = object.value();
        let migration = Migration::of(&migration);
        (!is_finished(migration)).then(|| qualified_resource(migration))
    });

    // The spec is immutable, so updates need no sync.
    let queue = Queue::new(NAME);
    queue.watch(&migrations, |change| {
        let migration = change.created().or(change.deleted())?;
        Some(qualified_resource(Migration::of(&migration.value())))
    });

    let migrator = StorageVersionMigrator {
        app,
        client: context.client(NAME),
        collection: collection_path(&kind, ""),
        unfinished,
        interrupted: Mutex::default(),
    };
    Ok(vec![Runner::new(queue, migrator)])
}

impl Controller for StorageVersionMigrator {
    async fn reconcile(&self, resource: &str) -> Outcome {
        let earlier = self.interrupted.lock().remove(resource);
        let Some(migration) = self.next_migration(resource)? else {
            return Ok(Action::Done);
        };

        let uid = object_meta(&migration).uid().to_owned();
        let mut progress = earlier
            .filter(|earlier| earlier.uid == uid)
            .map(|earlier| earlier.progress)
            .unwrap_or_default();
        if let Err(error) = self.sync(&migration, &mut progress).await {
            self.interrupted
                .lock()
                .insert(resource.to_owned(), Interrupted { uid, progress });
            return Err(error);
        }

        // Another migration of the resource may be waiting.
        Ok(Action::RecheckAfter(Duration::ZERO))
    }

    async fn start(&self, _: &Queue) {
        self.interrupted.lock().clear();
    }
}

impl StorageVersionMigrator {
    /// Returns the migration of a resource that has started, or else the oldest that has not.
    fn next_migration(&self, resource: &str) -> Result<Option<Value>, NotLoaded> {
        let unfinished = self.unfinished.get("", resource)?;
        Ok(unfinished.iter().map(|object| object.value()).min_by_key(|migration| {
            let is_waiting = condition(Migration::of(migration), RUNNING).is_none();
            (is_waiting, object_meta(migration).creation_timestamp().to_owned())
        }))
    }

    /// Runs one migration to its end. An error means that it must be continued later.
    async fn sync(&self, cached: &Value, progress: &mut Progress) -> Result<(), ControllerError> {
        let mut migration = self.client.get(&self.path(cached)).await?;
        if is_finished(Migration::of(&migration)) || object_meta(&migration).uid() != object_meta(cached).uid() {
            return Ok(());
        }
        if Migration::of(&migration).status().resource_version().is_empty() {
            self.begin(&mut migration).await?;
        }

        loop {
            match self.advance(Migration::of(&migration), progress).await {
                Ok(true) => {
                    let message = Succeeded { total: progress.total, provider: &progress.provider }.message();
                    return self.finish(&mut migration, SUCCEEDED, &message).await;
                }
                Ok(false) => self.report(&mut migration, progress, None).await?,
                Err(RewriteError::Transient(error)) => {
                    self.report(&mut migration, progress, Some(&format!("{error:.ERROR_CHARS_MAX$}")))
                        .await?;
                    return Err(ControllerError::Incomplete(error));
                }
                Err(RewriteError::Permanent(error)) => {
                    let message = format!(
                        "{}/{} objects not yet migrated: {error:.ERROR_CHARS_MAX$}",
                        progress.remaining, progress.total
                    );
                    return self.finish(&mut migration, FAILED, &message).await;
                }
                Err(RewriteError::Unsupported(message)) => return self.finish(&mut migration, FAILED, &message).await,
            }
        }
    }

    /// Records the checkpoint. It is read after the CRD was marked, so every later write uses the storage version of
    /// the generation in the mark.
    async fn begin(&self, migration: &mut Value) -> Result<(), ControllerError> {
        crd::mark_running(&self.client, Migration::of(migration)).await?;
        let checkpoint = self.app.cache.fence(caches::deadline()).await?;
        Migration::of_mut(migration)
            .status_mut()
            .or_insert()
            .resource_version_mut()
            .set(checkpoint.to_string());
        set_state(migration, RUNNING, "True", "MigrationRunning", "The migration is running");
        self.write_status(migration).await
    }

    /// Rewrites objects until the next report is due. Returns whether none is left.
    async fn advance(&self, migration: &Migration, progress: &mut Progress) -> Result<bool, RewriteError> {
        let caught_up = caches::catch_up(&self.app).await;
        caught_up.map_err(|error| RewriteError::Transient(error.to_string()))?;
        let kind = self.served_kind(migration)?;

        // Only a number too large for a revision fails to parse.
        let checkpoint = migration.status().resource_version().parse().unwrap_or(u64::MAX);
        progress
            .advance(&self.app, &self.client, &kind, checkpoint, Instant::now() + REPORT_INTERVAL)
            .await
    }

    /// Returns a version through which the objects can be written. The storage version needs the fewest conversions.
    fn served_kind(&self, migration: &Migration) -> Result<Arc<Kind>, RewriteError> {
        let group = migration.spec().resource().group();
        let plural = migration.spec().resource().resource();
        let served = self.app.kinds.load();
        let name = qualified_resource(migration);
        let kinds = served.registry.group(group).into_iter().flat_map(|group| group.kinds());
        let versions = kinds.filter(|kind| kind.descriptor.plural == plural);
        let has_crd = || {
            custom::crd_resource(&self.app)
                .is_ok_and(|(_, crds)| crds.view().is_ok_and(|crds| crds.get("", &name).is_some()))
        };
        let is_aggregated = || self.app.extensions.all().iter().any(|extension| extension.group() == group);

        Err(match versions.min_by_key(|kind| kind.descriptor.storage.is_some()) {
            Some(kind) if kind.descriptor.is_stored() => return Ok(kind.clone()),
            Some(_) => RewriteError::Unsupported(format!("resource {name:?} is not stored")),
            None if has_crd() => RewriteError::Transient(format!("no version of {name} is served")),
            None if is_aggregated() => RewriteError::Unsupported(format!(
                "{group} is served by an extension API server, which only kube-controller-manager can migrate"
            )),
            None => RewriteError::Unsupported("resource does not exist in discovery".to_owned()),
        })
    }

    async fn report(
        &self,
        migration: &mut Value,
        progress: &Progress,
        error: Option<&str>,
    ) -> Result<(), ControllerError> {
        let message = Running { remaining: progress.remaining, total: progress.total, error }.message();
        set_state(migration, RUNNING, "True", "MigrationRunning", &message);
        self.write_status(migration).await
    }

    /// Updates the CRD first, so that a client that sees the outcome also sees the stored versions.
    async fn finish(&self, migration: &mut Value, outcome: &str, message: &str) -> Result<(), ControllerError> {
        crd::mark_finished(&self.client, Migration::of(migration), outcome == SUCCEEDED).await?;
        set_state(migration, RUNNING, "False", "MigrationCompleted", "Migration completed");
        set_state(migration, outcome, "True", &format!("StorageVersionMigration{outcome}"), message);
        self.write_status(migration).await
    }

    /// Fails if the migration has been changed or deleted, which stops the work on it.
    async fn write_status(&self, migration: &mut Value) -> Result<(), ControllerError> {
        let path = format!("{}/status?fieldManager={NAME}", self.path(migration));
        *migration = self.client.put(&path, migration).await?;
        Ok(())
    }

    fn path(&self, migration: &Value) -> String {
        format!("{}/{}", self.collection, escape_segment(object_meta(migration).name()))
    }
}

fn set_state(migration: &mut Value, state: &str, status: &str, reason: &str, message: &str) {
    let condition = object!(Condition {
        TYPE: state,
        STATUS: status,
        REASON: reason,
        MESSAGE: message
    });
    set_condition(Migration::of_mut(migration).status_mut().or_insert(), condition);
}
