//! The release of Kubernetes that the cluster serves, which is a key in the store.
//!
//! The first front-end of a new cluster writes the key, and `kuorum ctl` or a higher `--emulated-version` raises it. Only a
//! restore lowers it, and the flag does not undo that.
//!
//! A front-end serves the release that it found at its start. That stays safe after a raise to a release
//! that it knows, because a disabled field is kept in objects that already have it. Builds of kuorum
//! that do not read the key are kept away by the members, which look for [`VERSION_GUARD_KEY`].

use std::cmp::Ordering;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_cache::{
    CommitOutcome, Expect, MemberState, Object, Observer, Resource, ResourceSpec, StoreError, Txn, VERSION_GUARD_KEY,
};
use kuorum_schema::Value;
use kuorum_schema::features::{Release, UnsupportedRelease};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{App, AppError};
use crate::app::epoch_key;

const PREFIX: &str = "/registry/kuorum/cluster/";
const NAME: &str = "version";
const KEY: &str = "/registry/kuorum/cluster/version";
/// Written by a front-end that has seen a restore lower the release, and deleted by `kuorum ctl` with the next raise.
const ROLLBACK_NAME: &str = "rollback";
const ROLLBACK_KEY: &str = "/registry/kuorum/cluster/rollback";
const FIELD: &str = "emulatedVersion";

/// The release of a cluster without the key: one that an earlier kuorum created, or that was imported from etcd.
const UNRECORDED: &str = "1.36";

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
        "--emulated-version: a restore has rolled the cluster back to Kubernetes {cluster}, and the flag does not raise it \
         to {requested} again; remove the flag, or run `kuorum ctl kubernetes-version raise`"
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
    ResourceSpec { prefix: PREFIX.to_owned(), namespaced: false, fields: Vec::new() }
}

/// Makes the front-end serve the cluster's release, and follows the key until the front-end has to stop.
pub async fn run(app: Arc<App>) -> ReleaseError {
    let key = VersionKey { keys: app.store.register(resource_spec()), app: &app };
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
        let store = &self.app.store;
        store.wait_ready().await;
        if self.app.features.get().is_none() {
            self.app.serve_release(self.join().await?)?;
        }
        loop {
            self.check().await?;
            changes.notified().await;
        }
    }

    /// Returns the release to serve, after raising the cluster to `--emulated-version` if that is higher.
    async fn join(&self) -> Result<Release, ReleaseError> {
        let requested = self.app.config.emulated_version;
        loop {
            let (cluster, unchanged) = self.read_or_create(requested.unwrap_or(Release::LATEST)).await?;
            let requested = requested.unwrap_or(cluster);
            match requested.cmp(&cluster) {
                Ordering::Less => return Err(ReleaseError::Lower { cluster, requested }),
                Ordering::Equal => return Ok(cluster),
                Ordering::Greater if self.keys.get("", ROLLBACK_NAME).is_some() => {
                    return Err(ReleaseError::RolledBack { cluster, requested });
                }
                Ordering::Greater => {
                    let obstacles = self.obstacles(requested).await;
                    if !obstacles.is_empty() {
                        return Err(ReleaseError::Raise { cluster, requested, obstacles: obstacles.join("; ") });
                    }
                    // An old front-end that was cut off is refused its session, but not its transactions. It never
                    // learns the new epoch, so those fail too.
                    let txn = epoch_key::bump().expect(KEY, unchanged).expect(ROLLBACK_KEY, Expect::Absent);
                    if self.write(txn, requested).await? {
                        tracing::info!(from = %cluster, to = %requested, "raised the cluster's Kubernetes version");
                    }
                }
            }
        }
    }

    async fn obstacles(&self, requested: Release) -> Vec<String> {
        obstacles(&self.app.store.members().await, self.app.config.etcd_prefix.as_str(), requested)
    }

    /// Fails if this front-end may no longer serve the cluster, after a restore or a raise by a newer kuorum.
    async fn check(&self) -> Result<(), ReleaseError> {
        let served = self.app.features().release();
        if self.cached()?.0 == served {
            return Ok(());
        }
        // A reload replaces the resources one at a time.
        self.app.store.wait_ready().await;
        self.app.store.fence(Instant::now() + TIMEOUT).await?;
        let (cluster, unchanged) = self.read_or_create(served).await?;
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
            let mark = Txn::new().expect(KEY, unchanged).put(ROLLBACK_KEY, stored_value(ROLLBACK_KEY, from));
            match self.commit(mark).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result,
            }
        }
    }

    /// Returns the cluster's release, and the precondition that it is unchanged. An empty cluster gets `initial`.
    /// Nothing is written to an existing one, so that a front-end also starts on a store that is full.
    async fn read_or_create(&self, initial: Release) -> Result<(Release, Expect), ReleaseError> {
        let namespaces = self.app.store.resource(NAMESPACES).map(|namespaces| namespaces.snapshot());
        let written = namespaces.and_then(|namespaces| namespaces.iter().next().map(|first| first.revision()));
        match written {
            // If the cluster has the key, it was written before any namespace, but may reach its cache later.
            Some(revision) => self.wait_for(revision).await?,
            None if self.keys.get("", NAME).is_some() => {}
            None => {
                let is_empty = Txn::new().expect(KEY, Expect::Absent).expect(FIRST_OBJECT, Expect::Absent);
                self.write(is_empty, initial).await?;
            }
        }
        self.cached()
    }

    fn cached(&self) -> Result<(Release, Expect), ReleaseError> {
        let Some(key) = self.keys.get("", NAME) else { return Ok((parse(None)?, Expect::Absent)) };
        Ok((parse(Some(&key.value()))?, Expect::ModRevision(key.revision())))
    }

    /// Commits `txn` with the key. Returns whether the preconditions held.
    async fn write(&self, txn: Txn, release: Release) -> Result<bool, StoreError> {
        let guard = (release.to_string() != UNRECORDED).then(|| format!("/registry/{VERSION_GUARD_KEY}"));
        let put = |txn: Txn, key: String| txn.put(key.clone(), stored_value(&key, release));
        self.commit([KEY.to_owned()].into_iter().chain(guard).fold(txn, put)).await
    }

    /// Commits `txn`, and waits until the cache has the outcome. Returns whether the preconditions held.
    async fn commit(&self, txn: Txn) -> Result<bool, StoreError> {
        let (revision, is_written) = match self.app.store.commit(txn, Instant::now() + TIMEOUT).await? {
            CommitOutcome::Committed(revision) => (revision, true),
            CommitOutcome::Conflict { revision, .. } => (revision, false),
        };
        self.wait_for(revision).await?;
        Ok(is_written)
    }

    /// Waits until every cache has reached `revision`.
    async fn wait_for(&self, revision: u64) -> Result<(), StoreError> {
        if self.app.store.revision() < revision {
            self.app.store.fence(Instant::now() + TIMEOUT).await?;
        }
        Ok(())
    }
}

/// Returns the release that the key's object names, or that of a cluster without the key.
pub fn parse(object: Option<&Value>) -> Result<Release, UnsupportedRelease> {
    object.map_or(UNRECORDED, |object| object[FIELD].as_str().unwrap_or_default()).parse()
}

/// Returns the value of one of the keys that name a release.
pub fn stored_value(key: &str, release: Release) -> Bytes {
    const HEAD: &str = r#"{"metadata":{"#;
    let name = key.rsplit('/').next().unwrap_or(key);
    let json = format!(r#"{HEAD}"name":"{name}"}},"{FIELD}":"{release}"}}"#);
    kuorum_cache::value::pack(json.as_bytes(), HEAD.len() as u32)
}

/// Returns what stands in the way of a raise: front-ends of the cluster with this `prefix` that cannot serve
/// `requested`, and members that would not keep such a front-end away.
pub fn obstacles(members: &[MemberState], prefix: &str, requested: Release) -> Vec<String> {
    let mut obstacles = Vec::new();
    for MemberState { name, status, .. } in members {
        match status {
            Err(error) => obstacles.push(format!("member {name} does not respond ({error})")),
            Ok(status) if !status.guards_kubernetes_version => {
                obstacles
                    .push(format!("member {name} runs an earlier build ({}) and must be upgraded", status.version));
            }
            Ok(status) => {
                let own = status.front_ends.iter().filter(|front_end| front_end.prefix == prefix);
                for old in own.filter(|front_end| front_end.kubernetes_minor < u32::from(requested.minor())) {
                    let (name, version) = (&old.name, &old.version);
                    obstacles
                        .push(format!("front-end {name:?} runs an earlier build ({version}) and must be upgraded"));
                }
            }
        }
    }
    obstacles
}

/// Signals each change of the key.
#[derive(Default)]
struct Changes(Notify);

impl Observer for Changes {
    fn replaced(&self, _: &[Arc<Object>]) {
        self.0.notify_one();
    }

    fn changed(&self, _: Option<&Arc<Object>>, _: Option<&Arc<Object>>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member with one front-end, which serves `/registry/` and announces `kubernetes_minor`.
    fn member(guards: bool, kubernetes_minor: u32) -> MemberState {
        let mut member = MemberState { name: "a".to_owned(), is_voter: true, status: Ok(Default::default()) };
        let status = member.status.as_mut().unwrap();
        status.guards_kubernetes_version = guards;
        status.front_ends.push(Default::default());
        status.front_ends[0].kubernetes_minor = kubernetes_minor;
        status.front_ends[0].prefix = "/registry/".to_owned();
        member
    }

    #[test]
    fn old_front_ends_of_the_cluster_and_members_that_may_hide_them_prevent_a_raise() {
        let silent = MemberState { status: Err("timeout".to_owned()), ..member(true, 37) };
        for (member, prefix, expected) in [
            (member(true, 37), "/registry/", None),
            (member(true, 0), "/registry/", Some("front-end")),
            (member(true, 36), "/registry/", Some("front-end")),
            (member(true, 0), "/other/", None),
            (member(false, 37), "/registry/", Some("member")),
            (silent, "/registry/", Some("member")),
        ] {
            let obstacles = obstacles(&[member], prefix, Release::new(37));
            assert_eq!(obstacles.first().and_then(|text| text.split(' ').next()), expected, "{obstacles:?}");
        }
    }
}
