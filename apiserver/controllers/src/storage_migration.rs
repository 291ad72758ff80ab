//! The storage version migrator rewrites every object of the resource that a StorageVersionMigration names, which
//! stores it in the current storage version and with the current encryption key.
//!
//! `status.resourceVersion` is the store's revision at the start. Objects written since then are migrated already, so a
//! new leader needs nothing else to resume. Migrations run one at a time, and one that has to retry lets those of other
//! resources pass.

mod crd;
mod rewrite;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::custom;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::objects::conditions::set_condition;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::Resource;
use kuorum_kinds::builtin::storagemigration_v1::messages::{Running, Succeeded};
use kuorum_kinds::builtin::storagemigration_v1::migration::{
    FAILED, RUNNING, SUCCEEDED, condition, is_finished, qualified_resource,
};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::api::storagemigration_v1::StorageVersionMigration as Migration;
use kuorum_schema::{Value, object};
use tokio::time::Instant;

use super::queue::Queue;
use super::{CATCH_UP_TIMEOUT, Controller, ControllerError, collection_path};
use rewrite::{Progress, RewriteError};

pub const NAME: &str = "storage-version-migrator-controller";
pub const RESOURCE: (&str, &str) = ("storagemigration.k8s.io", "storageversionmigrations");

/// The only queue key, because each sync looks at all migrations.
const ALL: &str = "*";
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often the `Running` condition reports the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum length of an error in a condition. A webhook's message can exceed what a condition may hold.
const ERROR_CHARS_MAX: usize = 2048;

pub struct StorageVersionMigrator {
    app: Arc<App>,
    client: Client,
    /// The path of the migrations, in a version that the cluster serves.
    collection: String,
    migrations: Resource,
    queue: Arc<Queue>,
}

impl Controller for StorageVersionMigrator {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _open = self.queue.open();
            self.queue.add(ALL);
            let mut interrupted = HashMap::new();
            loop {
                let key = self.queue.next().await;
                interrupted = self.sync_all(interrupted).await;
                if !interrupted.is_empty() {
                    self.queue.add_after(key, RETRY_INTERVAL);
                }
            }
        })
    }
}

impl StorageVersionMigrator {
    /// Creates the controller and subscribes it to new migrations. Their spec is immutable, so updates need no sync.
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let queue = Arc::new(Queue::new("storage-version-migrator-controller"));
        let kind = app.kinds.load().registry.group(RESOURCE.0).and_then(|group| group.kinds().first().cloned());
        let kind = kind.ok_or_else(|| ApiError::internal(format!("{} is not served", RESOURCE.0)))?;
        let (collection, migrations) = (collection_path(&kind, ""), app.resource(&kind)?);
        queue.follow(&migrations, |before, _| before.is_none().then(|| ALL.to_owned()));
        Ok(Self { client: Client::for_controller(app.clone(), NAME), app, collection, migrations, queue })
    }

    /// Runs the unfinished migrations. Takes and returns the progress of the interrupted ones, by UID.
    async fn sync_all(&self, mut earlier: HashMap<String, Progress>) -> HashMap<String, Progress> {
        let (mut interrupted, mut busy_resources) = (HashMap::new(), HashSet::new());
        for migration in self.unfinished() {
            let (meta, resource) = (object_meta(&migration), qualified_resource(Migration::of(&migration)));
            if busy_resources.contains(&resource) {
                continue;
            }
            let mut progress = earlier.remove(meta.uid()).unwrap_or_default();
            if let Err(error) = self.sync(&migration, &mut progress).await {
                tracing::debug!(migration = meta.name(), %error, "storage version migration was interrupted; retrying");
                interrupted.insert(meta.uid().to_owned(), progress);
                busy_resources.insert(resource);
            }
        }
        interrupted
    }

    /// Returns the migrations that have started, and then the others from the oldest to the newest.
    fn unfinished(&self) -> Vec<Value> {
        let mut migrations: Vec<Value> = self.migrations.snapshot().iter().map(|object| object.value()).collect();
        migrations.retain(|migration| !is_finished(Migration::of(migration)));
        migrations.sort_by_cached_key(|migration| {
            let is_waiting = condition(Migration::of(migration), RUNNING).is_none();
            (is_waiting, object_meta(migration).creation_timestamp().to_owned())
        });
        migrations
    }

    /// Runs one migration to its end. An error means that it must be continued later.
    async fn sync(&self, cached: &Value, progress: &mut Progress) -> Result<(), ControllerError> {
        let mut migration = self.client.get(&self.path(cached)).await?;
        if is_finished(Migration::of(&migration)) || object_meta(&migration).uid() != object_meta(cached).uid() {
            return Ok(());
        }
        if Migration::of(&migration).status().resource_version().is_empty() {
            self.start(&mut migration).await?;
        }
        loop {
            match self.advance(Migration::of(&migration), progress).await {
                Ok(true) => {
                    let message = Succeeded { total: progress.total, provider: &progress.provider }.message();
                    return self.finish(&mut migration, SUCCEEDED, &message).await;
                }
                Ok(false) => self.report(&mut migration, progress, None).await?,
                Err(RewriteError::Transient(error)) => {
                    self.report(&mut migration, progress, Some(&format!("{error:.ERROR_CHARS_MAX$}"))).await?;
                    return Err(ControllerError::Interrupted(error));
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
    async fn start(&self, migration: &mut Value) -> Result<(), ControllerError> {
        crd::mark_running(&self.client, Migration::of(migration)).await?;
        let checkpoint = self.app.store.fence(Instant::now() + CATCH_UP_TIMEOUT).await?;
        Migration::of_mut(migration).status_mut().or_insert().resource_version_mut().set(checkpoint.to_string());
        set_state(migration, RUNNING, "True", "MigrationRunning", "The migration is running");
        self.write_status(migration).await
    }

    /// Rewrites objects until the next report is due. Returns whether none is left.
    async fn advance(&self, migration: &Migration, progress: &mut Progress) -> Result<bool, RewriteError> {
        let caught_up = custom::catch_up(&self.app, Instant::now() + CATCH_UP_TIMEOUT).await;
        caught_up.map_err(|error| RewriteError::Transient(error.to_string()))?;
        let kind = self.served_kind(migration)?;
        // Only a number too large for a revision fails to parse.
        let checkpoint = migration.status().resource_version().parse().unwrap_or(u64::MAX);
        progress.advance(&self.app, &self.client, &kind, checkpoint, Instant::now() + REPORT_INTERVAL).await
    }

    /// Returns a version through which the objects can be written. The storage version needs the fewest conversions.
    fn served_kind(&self, migration: &Migration) -> Result<Arc<Kind>, RewriteError> {
        let (group, plural) = (migration.spec().resource().group(), migration.spec().resource().resource());
        let (served, name) = (self.app.kinds.load(), qualified_resource(migration));
        let kinds = served.registry.group(group).into_iter().flat_map(|group| group.kinds());
        let versions = kinds.filter(|kind| kind.descriptor.plural == plural);
        let has_crd = || custom::crd_resource(&self.app).is_ok_and(|(_, crds)| crds.get("", &name).is_some());
        let is_aggregated = || self.app.extensions.all().iter().any(|extension| extension.group_version().0 == group);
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
    let condition = object!(Condition { TYPE: state, STATUS: status, REASON: reason, MESSAGE: message });
    set_condition(Migration::of_mut(migration).status_mut().or_insert(), condition);
}
