//! The release of Kubernetes that the cluster serves, which is a key in the store.
//!
//! An import or the first front-end of a new cluster writes the key, and `kuorum ctl`, a higher `--emulated-version` or a
//! higher `--reported-version` raises it. A restore lowers it, and `--emulated-version` does not undo that.
//!
//! A front-end serves the release that it found at its start. That stays safe after a raise to a release
//! that it knows, because a disabled field is kept in objects that already have it. Builds of kuorum
//! that do not read the key are kept away by the members, which look for [`VERSION_GUARD_KEY`].

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kuorum_cache::kubernetes_version::{ClusterVersion, obstacles, stored_value};
use kuorum_cache::{
    CommitOutcome, Expect, Namespaces, Object, Observer, Resource, ResourceSpec, StoreError, Txn, VERSION_GUARD_KEY,
};
use kuorum_schema::features::{Release, UnsupportedRelease};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{App, AppError};
use crate::app::epoch_key;

const PREFIX: &str = "/registry/kuorum/cluster/";
const NAME: &str = "version";
const KEY: &str = "/registry/kuorum/cluster/version";
/// Written by a front-end that has seen a restore lower the release, and deleted with the next raise.
const ROLLBACK_NAME: &str = "rollback";
const ROLLBACK_KEY: &str = "/registry/kuorum/cluster/rollback";

const NAMESPACES: &str = "/registry/core/namespaces/";
/// The first object that a front-end of any release writes.
const FIRST_OBJECT: &str = "/registry/core/namespaces/default";

const TIMEOUT: Duration = Duration::from_secs(5);
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why a front-end cannot serve the cluster.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error("this kuorum cannot serve the cluster's Kubernetes version: {0}")]
    Unsupported(#[from] UnsupportedRelease),
    #[error(
        "--emulated-version: the cluster serves Kubernetes {cluster}, and cannot be lowered to {requested}; remove the \
         flag or set it to {cluster}"
    )]
    Lower { cluster: Release, requested: Release },
    #[error("--emulated-version: cannot raise the cluster from Kubernetes {cluster} to {requested}: {obstacles}")]
    Raise { cluster: Release, requested: Release, obstacles: String },
    #[error(
        "--reported-version: cannot raise the cluster from Kubernetes {cluster} to {reported}, which a scheduler and a \
         controller manager of {reported} need: {obstacles}. Remove the cause, or start with --emulated-version={cluster}"
    )]
    Behind { cluster: Release, reported: Release, obstacles: String },
    #[error(
        "--emulated-version: a restore has rolled the cluster back to Kubernetes {cluster}, and the flag does not raise it \
         to {requested} again; remove the flag, or run `kuorum ctl kubernetes-version raise {requested}`"
    )]
    RolledBack { cluster: Release, requested: Release },
    #[error(
        "the store now holds a cluster of Kubernetes {cluster}, but this front-end serves {served}; restart it, without \
         --emulated-version={served}"
    )]
    Replaced { cluster: Release, served: Release },
    #[error(transparent)]
    App(#[from] AppError),
    /// [`run`] retries after this error, and does not return it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub(super) fn resource_spec() -> ResourceSpec {
    ResourceSpec {
        prefix: PREFIX.to_owned(),
        namespaced: false,
        fields: Vec::new(),
    }
}

/// Makes the front-end serve the cluster's release, and follows the key until the front-end has to stop.
pub async fn run(app: Arc<App>) -> ReleaseError {
    let key = VersionKey { keys: app.cache.register(resource_spec()), app: &app };
    let changes = Arc::new(Changes::default());
    key.keys.add_event_handler(changes.clone());

    loop {
        match key.serve(&changes.0).await {
            Err(ReleaseError::Store(error)) => {
                tracing::warn!(%error, "the cluster's Kubernetes version could not be determined; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return error,
        }
    }
}

struct VersionKey<'a> {
    app: &'a App,
    keys: Resource,
}

impl VersionKey<'_> {
    async fn serve(&self, changes: &Notify) -> Result<Infallible, ReleaseError> {
        let cache = &self.app.cache;
        cache.wait_ready().await;
        if self.app.features.get().is_none() {
            let release = self.join().await?;
            self.app.serve_release(release)?;
            cache.announce_served(release);
        }

        loop {
            self.check().await?;
            changes.notified().await;
        }
    }

    /// Returns the release to serve, after changing the cluster's to the one that the flags ask for.
    async fn join(&self) -> Result<Release, ReleaseError> {
        let emulated = self.app.config.emulated_version;
        let reported = self.app.config.reported_version.map(|reported| reported.release());
        let initial = emulated.or(reported).unwrap_or(Release::LATEST);
        loop {
            let (cluster, unchanged) = self.read_or_create(initial).await?;
            match (emulated, reported) {
                (Some(emulated), _) if emulated < cluster.release => self.lower(cluster, unchanged, emulated).await?,
                (Some(emulated), _) if emulated > cluster.release => self.emulate(cluster, unchanged, emulated).await?,
                (None, Some(reported)) if reported > cluster.release => {
                    self.follow_kubeadm(cluster, unchanged, reported).await?;
                }
                // kubeadm may be behind the cluster: it upgrades one node at a time, and rolls a failed upgrade back.
                _ => return Ok(cluster.release),
            }
        }
    }

    /// Corrects a release that an import has inferred: any imported cluster may be started at the baseline.
    async fn lower(&self, from: ClusterVersion, unchanged: Expect, requested: Release) -> Result<(), ReleaseError> {
        let cluster = from.release;
        if !from.is_inferred || requested < Release::BASELINE {
            return Err(ReleaseError::Lower { cluster, requested });
        }
        tracing::warn!(%cluster, %requested, "--emulated-version is below the version that the import found");
        self.write(Txn::new().expect(KEY, unchanged), requested).await?;
        Ok(())
    }

    /// Raises the cluster to `--emulated-version`, unless a restore has lowered it and the flag was only forgotten.
    async fn emulate(&self, from: ClusterVersion, unchanged: Expect, requested: Release) -> Result<(), ReleaseError> {
        let cluster = from.release;
        if self.key(ROLLBACK_NAME)?.is_some() {
            return Err(ReleaseError::RolledBack { cluster, requested });
        }

        let refusal = |obstacles| ReleaseError::Raise { cluster, requested, obstacles };
        self.check_raise(from, requested).await.map_err(refusal)?;
        let txn = epoch_key::bump().expect(KEY, unchanged).expect(ROLLBACK_KEY, Expect::Absent);
        Ok(self.raise(txn, cluster, requested).await?)
    }

    /// Raises the cluster to `--reported-version`. The other components need that after a restore too.
    async fn follow_kubeadm(
        &self,
        from: ClusterVersion,
        unchanged: Expect,
        reported: Release,
    ) -> Result<(), ReleaseError> {
        let cluster = from.release;
        let refusal = |obstacles| ReleaseError::Behind { cluster, reported, obstacles };
        self.check_raise(from, reported).await.map_err(refusal)?;
        let txn = epoch_key::bump().expect(KEY, unchanged).delete(ROLLBACK_KEY);
        Ok(self.raise(txn, cluster, reported).await?)
    }

    /// Fails with what stands in the way of a raise.
    async fn check_raise(&self, from: ClusterVersion, requested: Release) -> Result<(), String> {
        if let Some(warning) = from.check_step(requested)? {
            tracing::warn!("{warning}");
        }

        let members = self.app.cache.members().await;
        let obstacles = obstacles(&members, self.app.config.etcd_prefix.as_str(), from.release, requested);
        if obstacles.is_empty() { Ok(()) } else { Err(obstacles.join("; ")) }
    }

    /// Commits the raise with `txn`, which has its preconditions and begins a new admission epoch.
    async fn raise(&self, txn: Txn, from: Release, to: Release) -> Result<(), StoreError> {
        // An old front-end that was cut off is refused its session, but not its transactions. It never learns the new
        // epoch, so those fail too, except an attempt whose fence preceded the raise.
        if self.write(txn, to).await? {
            tracing::info!(%from, %to, "raised the cluster's Kubernetes version");
        }
        Ok(())
    }

    /// Fails if this front-end may no longer serve the cluster, after a restore or a raise by a newer kuorum.
    async fn check(&self) -> Result<(), ReleaseError> {
        let served = self.app.features().release();
        let (cached, _) = self.cached()?;
        if cached.release == served {
            return Ok(());
        }

        // A reload replaces the resources one at a time.
        self.app.cache.wait_ready().await;
        self.app.cache.fence(Instant::now() + TIMEOUT).await?;

        let (ClusterVersion { release: cluster, .. }, unchanged) = self.read_or_create(served).await?;
        if cluster > served {
            tracing::warn!(%cluster, %served, "the cluster's Kubernetes version was raised; restart this front-end");
        }
        if cluster >= served {
            return Ok(());
        }

        // A service manager restarts this front-end at once, with the flag that raised the cluster.
        if let Err(error) = self.record_rollback(served, unchanged).await {
            tracing::error!(%error, "the rollback could not be recorded, so --emulated-version would undo it");
        }
        Err(ReleaseError::Replaced { cluster, served })
    }

    /// Retries, because elections and timeouts are likely right after a restore.
    async fn record_rollback(&self, from: Release, unchanged: Expect) -> Result<bool, StoreError> {
        let deadline = Instant::now() + ROLLBACK_TIMEOUT;
        loop {
            let mark = Txn::new()
                .expect(KEY, unchanged)
                .put(ROLLBACK_KEY, stored_value(ROLLBACK_KEY, from));
            match self.commit(mark).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result,
            }
        }
    }

    /// Returns the cluster's release, and the precondition that it is unchanged. An empty cluster gets `initial`.
    /// Nothing is written to an existing one, so that a front-end also starts on a store that is full.
    async fn read_or_create(&self, initial: Release) -> Result<(ClusterVersion, Expect), ReleaseError> {
        // A front-end whose Namespaces do not fit must still start.
        let written = match self.app.cache.resource(NAMESPACES) {
            Some(namespaces) => namespaces
                .find(Namespaces::All, "", 1, |_| true)
                .await?
                .pop()
                .map(|first| first.revision()),
            None => None,
        };
        match written {
            // If the cluster has the key, it was written before any namespace, but may reach its cache later.
            Some(revision) => self.wait_for(revision).await?,
            None if self.key(NAME)?.is_some() => {}
            None => {
                let is_empty = Txn::new().expect(KEY, Expect::Absent).expect(FIRST_OBJECT, Expect::Absent);
                self.write(is_empty, initial).await?;
            }
        }
        self.cached()
    }

    fn key(&self, name: &str) -> Result<Option<Arc<Object>>, StoreError> {
        Ok(self.keys.view()?.get("", name))
    }

    fn cached(&self) -> Result<(ClusterVersion, Expect), ReleaseError> {
        let Some(key) = self.key(NAME)? else {
            return Ok((ClusterVersion::parse(None)?, Expect::Absent));
        };
        Ok((ClusterVersion::parse(Some(&key.value()))?, Expect::ModRevision(key.revision())))
    }

    /// Commits `txn` with the key. Returns whether the preconditions held.
    async fn write(&self, txn: Txn, release: Release) -> Result<bool, StoreError> {
        let mut txn = txn.put(KEY, stored_value(KEY, release));
        if release != Release::BASELINE {
            let guard = format!("/registry/{VERSION_GUARD_KEY}");
            txn = txn.put(guard.clone(), stored_value(&guard, release));
        }
        self.commit(txn).await
    }

    /// Commits `txn`, and waits until the cache has the outcome. Returns whether the preconditions held.
    async fn commit(&self, txn: Txn) -> Result<bool, StoreError> {
        let (revision, is_written) = match self.app.cache.commit(txn, Instant::now() + TIMEOUT).await? {
            CommitOutcome::Committed(revision) => (revision, true),
            CommitOutcome::Conflict { revision, .. } => (revision, false),
        };
        self.wait_for(revision).await?;
        Ok(is_written)
    }

    /// Waits until every cache has reached `revision`.
    async fn wait_for(&self, revision: u64) -> Result<(), StoreError> {
        if self.app.cache.revision() < revision {
            self.app.cache.fence(Instant::now() + TIMEOUT).await?;
        }
        Ok(())
    }
}

/// Signals each change of the key.
#[derive(Default)]
struct Changes(Notify);

impl Observer for Changes {
    fn replaced(&self, _: &[Arc<Object>]) {
        self.0.notify_one();
    }

    /// The key is read through a view.
    fn unloaded(&self) {}

    fn changed(&self, _: Option<&Arc<Object>>, _: Option<&Arc<Object>>) {
        self.0.notify_one();
    }
}
