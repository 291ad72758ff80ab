//! Adapts a [`StateMachine`] to openraft: applies entries in batches and stores snapshots as directories.

use std::{io, sync::Arc};

use futures_util::{FutureExt, Stream, StreamExt};
use kuorum_proto::CommandResult;
use openraft::{
    RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    damage::Damage,
    invariant::{Violation, check_growth},
    log_store::tail::entry_size,
    observed::Observed,
    ports::{self, LogEntry, Payload, SnapshotBuild, StateMachine},
    snapshot::{SnapshotDir, SnapshotStore},
    threads::{blocking, catch_panic},
    types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
};

/// Maximum entries per apply batch, enough to amortize the cost of a call.
const APPLY_ENTRIES_MAX: usize = 1024;
/// Maximum payload bytes per apply batch, which the state machine writes as one write batch.
const APPLY_BYTES_MAX: usize = 4 << 20;

/// Batches up to this size apply in about a millisecond and run inline, which is cheaper than moving other tasks to
/// another thread.
const INLINE_BYTES_MAX: usize = 512 << 10;

/// The handle of openraft's core.
pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;

/// Wraps the state machine for openraft's apply worker.
pub struct Machine {
    // The mutex only satisfies openraft's `Sync` bound. All access goes through `get_mut`, without locking.
    machine: Mutex<Box<dyn StateMachine>>,
    snapshots: Arc<SnapshotStore>,
    /// The last applied index plus one. Invariant: it only grows, and only over committed entries.
    applied_below: watch::Sender<u64>,
    observed: Arc<Observed>,
}

impl Machine {
    /// `applied_below` receives the last applied index plus one.
    pub(crate) fn new(
        machine: Box<dyn StateMachine>,
        snapshots: Arc<SnapshotStore>,
        applied_below: watch::Sender<u64>,
        observed: Arc<Observed>,
    ) -> Self {
        Self {
            machine: Mutex::new(machine),
            snapshots,
            applied_below,
            observed,
        }
    }

    fn state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = blocking(|| self.machine.get_mut().applied())?;
        self.observed.removals.set(&applied.removed);
        let SnapshotMeta { last_log_id, last_membership } = snapshot_meta(applied)?;
        Ok((last_log_id, last_membership))
    }

    fn publish_applied(&mut self, applied: Option<LogId>) {
        self.observed
            .announcements
            .set_cluster_level(self.machine.get_mut().feature_level());

        let applied_below = applied.map_or(0, |id| id.index + 1);
        self.applied_below.send_replace(applied_below);
        self.observed.apply_backlog.record_applied_below(applied_below);
    }

    fn start_build(&mut self) -> io::Result<PendingSnapshot> {
        let dir = self.snapshots.create_partial()?;
        let build = blocking(|| self.machine.get_mut().snapshot(dir.path()))?;
        Ok(PendingSnapshot { build, dir })
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Arc<SnapshotDir>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let (applied, membership) = self.state()?;
        self.publish_applied(applied);
        Ok((applied, membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        let mut batch: Vec<LogEntry> = Vec::new();
        let mut responders: Vec<Option<ApplyResponder<TypeConfig>>> = Vec::new();

        while let Some(first) = entries.next().await {
            // A batch takes the entries that are ready now. Waiting for more would delay the first.
            let mut bytes = 0;
            let mut next = Some(first);
            let mut last = None;
            while let Some(item) = next.take() {
                let (entry, responder) = item?;
                bytes += entry_size(&entry);
                last = Some(entry.log_id);
                batch.push(entry.into());
                responders.push(responder);
                if batch.len() < APPLY_ENTRIES_MAX && bytes < APPLY_BYTES_MAX {
                    next = entries.next().now_or_never().flatten();
                }
            }

            check_batch(&batch, *self.applied_below.borrow(), self.observed.commit_guard.committed())?;

            let started = tokio::time::Instant::now();
            let apply = || self.machine.get_mut().apply(&batch);
            let applied = if bytes <= INLINE_BYTES_MAX {
                catch_panic(apply)
            } else {
                blocking(apply)
            };
            self.observed.applies.record(started.elapsed());
            let responses = applied.inspect_err(|error| self.observed.damage.observe(error))?;
            if batch.iter().any(|entry| matches!(entry.payload, Payload::Membership(_))) {
                self.observed.record_removals(&self.machine.get_mut().applied()?.removed);
            }

            // The index is published first, so that a proposer that has its response finds its entry applied.
            self.publish_applied(last);
            send_responses(batch.drain(..), responders.drain(..), responses)?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let build = self.start_build();
        if let Err(error) = &build
            && !force
        {
            tracing::warn!("raft snapshot could not be built; retrying: {error}");
            return None;
        }

        Some(Builder {
            build: Mutex::new(Some(build)),
            force,
            snapshots: self.snapshots.clone(),
            damage: self.observed.damage.clone(),
        })
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            build: Mutex::new(Some(self.start_build())),
            force: true,
            snapshots: self.snapshots.clone(),
            damage: self.observed.damage.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Arc<SnapshotDir>) -> io::Result<()> {
        let snapshot_end = meta.last_log_id.map_or(0, |id| id.index + 1);
        check_growth("the next index to apply", *self.applied_below.borrow(), snapshot_end)?;

        blocking(|| self.machine.get_mut().install(snapshot.path()))
            .inspect_err(|error| self.observed.damage.observe(error))?;
        let (applied, _) = self.state()?;
        if applied != meta.last_log_id {
            let found = applied.map(ports::LogId::from);
            let expected = meta.last_log_id.map(ports::LogId::from);
            return Err(io::Error::other(format!("snapshot is at {found:?}, but its metadata says {expected:?}")));
        }

        self.publish_applied(applied);
        // The state machine may have consumed the snapshot's files. Build a local snapshot, because the log before this
        // point is gone.
        let build = self.start_build()?;
        blocking(|| build.finish(&self.snapshots)).inspect_err(|error| self.observed.damage.observe(error))?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SmSnapshot>> {
        Ok(self.snapshots.current().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

type SmSnapshot = Snapshot<Arc<SnapshotDir>>;

/// Checks that a batch repeats no entry and is committed. The log's reader has ruled out gaps. `committed` is unknown
/// in openraft's storage suite, which applies entries without a log.
fn check_batch(batch: &[LogEntry], applied_below: u64, committed: Option<LogId>) -> Result<(), Violation> {
    let (Some(first), Some(last)) = (batch.first(), batch.last()) else {
        return Ok(());
    };

    if let Some(committed) = committed
        && last.id.index > committed.index
    {
        let values = format!("entry {} would be applied at the commit index {}", last.id.index, committed.index);
        return Err(Violation::new("applied never passes committed", values));
    }
    check_growth("the next index to apply", applied_below, first.id.index)
}

/// Sends each waiting proposer its command's response, or `None` for other entry types.
fn send_responses(
    batch: impl Iterator<Item = LogEntry>,
    responders: impl Iterator<Item = Option<ApplyResponder<TypeConfig>>>,
    responses: Vec<CommandResult>,
) -> io::Result<()> {
    let mut responses = responses.into_iter();
    for (entry, responder) in batch.zip(responders) {
        let response = match entry.payload {
            Payload::Command(_) => Some(
                responses
                    .next()
                    .ok_or_else(|| io::Error::other("the state machine returned too few responses"))?,
            ),
            Payload::Blank | Payload::Membership(_) => None,
        };
        if let Some(responder) = responder {
            responder.send(response);
        }
    }
    Ok(())
}

fn snapshot_meta(applied: ports::Applied) -> io::Result<SnapshotMeta> {
    let last_membership = applied.membership.try_into().map_err(io::Error::other)?;
    Ok(SnapshotMeta { last_log_id: applied.log_id.map(Into::into), last_membership })
}

/// A snapshot whose files are incomplete.
struct PendingSnapshot {
    build: Box<dyn SnapshotBuild>,
    dir: SnapshotDir,
}

impl PendingSnapshot {
    fn finish(self, snapshots: &SnapshotStore) -> io::Result<SmSnapshot> {
        let meta = snapshot_meta(self.build.finish()?)?;
        let snapshot = snapshots.publish(self.dir, meta.clone())?;
        Ok(Snapshot { meta, snapshot })
    }
}

/// Finishes one snapshot concurrently with the apply worker.
pub struct Builder {
    /// The started snapshot, or why it could not be started. `None` once it has been taken to be finished.
    build: Mutex<Option<io::Result<PendingSnapshot>>>,
    /// Whether openraft cannot go on without this snapshot, so that a failure is fatal.
    force: bool,
    snapshots: Arc<SnapshotStore>,
    damage: Damage,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Arc<SnapshotDir>;

    async fn build_snapshot(&mut self) -> io::Result<SmSnapshot> {
        let build = self
            .build
            .get_mut()
            .take()
            .ok_or_else(|| io::Error::other("snapshot builder was already used"))??;

        let snapshots = self.snapshots.clone();
        let finish = move || catch_panic(|| build.finish(&snapshots));
        let built = crate::threads::spawn_blocking(finish)
            .await
            .unwrap_or_else(|e| Err(io::Error::other(e)));

        match built {
            Ok(snapshot) => Ok(snapshot),
            // A failed snapshot (a full disk, for example) should only delay log compaction. openraft shuts down on an
            // error, so return the current snapshot and retry later.
            Err(error) if !self.force => {
                tracing::warn!("raft snapshot could not be built; retrying: {error}");
                let (meta, snapshot) = match self.snapshots.current() {
                    Some(current) => current,
                    None => (SnapshotMeta::default(), Arc::new(self.snapshots.create_partial()?)),
                };
                Ok(Snapshot { meta, snapshot })
            }
            Err(error) => {
                self.damage.observe(&error);
                Err(error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_and_committed_entries_are_applied() {
        let id = |index| ports::LogId { term: 1, node_id: 1, index };
        let batch = [5, 6].map(|index| LogEntry { id: id(index), payload: Payload::Blank });
        check_batch(&batch, 5, Some(id(6).into())).unwrap();

        let repeated = check_batch(&batch, 6, Some(id(6).into())).unwrap_err().to_string();
        assert!(repeated.ends_with("the next index to apply would go from 6 to 5"), "{repeated}");

        let early = check_batch(&batch, 5, Some(id(5).into())).unwrap_err().to_string();
        assert!(early.ends_with("entry 6 would be applied at the commit index 5"), "{early}");
    }
}
