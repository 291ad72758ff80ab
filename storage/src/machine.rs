//! The replicated state machine. It evaluates commands with `mvcc`, writes them with `engine`, then publishes events to
//! `watch`. The apply worker owns [`Machine`], and all readers use [`Store`].

mod clock;
pub mod feature_level;
pub mod prefix_quota;
mod raft_snapshot;
mod store;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use kuorum_raft::ports::{self, LogEntry, Payload, SnapshotBuild, SnapshotVerifier, StateMachine};

use self::feature_level::{check_state, decode_command};
use self::prefix_quota::PrefixQuotas;
use self::raft_snapshot::{Checkpoint, TransferVerifier};
use self::store::Counters;
pub use self::store::Store;
pub(crate) use self::store::load_applied;
use crate::engine::data_dir::FormatFile;
use crate::engine::{self, Engine, RocksEngine, StateLocation, encode_applied};
use crate::mvcc::{Applier, CommandResult, KeyCache, MvccState};
use crate::watch::Progress;

/// Applies commands; one per member.
pub struct Machine {
    location: StateLocation,
    engine: Arc<Box<dyn Engine>>,
    state: MvccState,
    cache: KeyCache,
    applied: ports::Applied,
    store: Arc<Store>,
    /// `None` for a state outside a data directory.
    format: Option<FormatFile>,
}

impl Machine {
    /// Opens the state at `location`, or creates an empty store.
    ///
    /// # Errors
    /// If the state is corrupt or unreadable.
    pub fn open(location: StateLocation) -> engine::Result<(Self, Arc<Store>)> {
        Self::on_engine(location.open()?, location)
    }

    /// Like [`Self::open`], with an engine that is open already. Snapshots are installed at `location`.
    pub(crate) fn on_engine(engine: Box<dyn Engine>, location: StateLocation) -> engine::Result<(Self, Arc<Store>)> {
        let engine = Arc::new(engine);
        let (state, applied) = load(engine.as_ref().as_ref())?;
        check_state("the stored state", state.feature_level)?;
        engine.tune(state.used_bytes(), None);

        let store = Arc::new(Store::new(engine.clone(), &state, progress(&state, &applied)));
        store.load_prefix_ends(engine.as_ref().as_ref())?;
        let machine = Self {
            location,
            engine,
            state,
            cache: KeyCache::default(),
            applied,
            store: store.clone(),
            format: None,
        };
        Ok((machine, store))
    }

    /// Keeps the data directory's format in step with the feature level.
    ///
    /// # Errors
    /// If the state is ahead of the format. The format is written first, so only release 0.1 leaves that behind: it
    /// was put back while the level was being raised, and may have skipped entries since.
    pub(crate) fn track_format(&mut self, format: FormatFile) -> engine::Result<()> {
        let level = self.state.feature_level;
        if !format.requires(level)? {
            let problem = format!("an older release has applied entries of feature level {level}");
            return Err(engine::Error::Corrupt(problem));
        }
        self.format = Some(format);
        Ok(())
    }

    /// Counts what the prefixes with a quota hold, and keeps the counts up to date.
    ///
    /// # Errors
    /// Storage failures.
    pub(crate) fn track_prefix_quotas(&mut self, quotas: PrefixQuotas) -> engine::Result<()> {
        self.store
            .prefix_quotas
            .get_or_init(|| Arc::new(quotas))
            .recount(self.engine.as_ref().as_ref())
    }

    /// Prepares the data directory for a state at `level`, before that state is written.
    fn enter_level(&self, level: u64) -> engine::Result<()> {
        if level > self.store.counters().feature_level {
            kuorum_raft::may_block(|| self.format.as_ref().map_or(Ok(()), |format| format.require(level)))?;
            tracing::info!("the cluster is now at feature level {level}");
        }
        Ok(())
    }

    /// Applies the entries up to the first that this release does not understand, which is a fatal error.
    fn apply_entries(&mut self, entries: &[LogEntry]) -> engine::Result<Vec<CommandResult>> {
        let mut responses = Vec::with_capacity(entries.len());
        let mut applier = Applier::new(self.engine.as_ref().as_ref(), &mut self.state, &mut self.cache);
        if self.store.prefix_quotas().is_some() {
            applier.charges = Some(Vec::new());
        }

        // The entries before an unsupported one are still written, so that the member stops exactly in front of it.
        let mut unsupported = None;
        for entry in entries {
            match &entry.payload {
                Payload::Blank => {}
                Payload::Command(bytes) => match decode_command(entry.id.index, bytes) {
                    Ok(command) => responses.push(applier.apply(command)?),
                    Err(error) => {
                        unsupported = Some(error);
                        break;
                    }
                },
                Payload::Membership(membership) => self.applied.set_membership(entry.id, membership.clone()),
            }
            self.applied.log_id = Some(entry.id);
        }

        let charges = applier.charges.take().unwrap_or_default();
        let (batch, events) = applier.finish(&encode_applied(&self.applied));
        if let Some(quotas) = self.store.prefix_quotas() {
            quotas.record(&charges, self.state.compact_revision)?;
        }
        self.enter_level(self.state.feature_level)?;
        self.store.set_skips(&self.state.skips);

        let started = Instant::now();
        self.engine.write(batch)?;
        metrics::histogram!("etcd_disk_backend_commit_duration_seconds").record(started.elapsed());
        self.store.set_counters(Counters::of(&self.state));
        if self.store.prefix_ends().are_changed_by(&events) {
            self.store.load_prefix_ends(self.engine.as_ref().as_ref())?;
        }

        if let Some(last) = entries.iter().rfind(|entry| matches!(entry.payload, Payload::Command(_))) {
            let is_own = last.id.node_id == self.store.member_id.load(Ordering::Relaxed);
            self.store.clock().observe(self.state.time_ms, is_own);
        }

        self.store.hub().publish(events, progress(&self.state, &self.applied));
        self.store.set_milestones(&self.state);
        match unsupported {
            Some(error) => Err(error),
            None => Ok(responses),
        }
    }

    fn install_files(&mut self, directory: &Path) -> engine::Result<()> {
        let files = directory.join(STATE_FILES);
        if let StateLocation::Disk(_) = self.location {
            // A received snapshot has been verified. But a member that starts with an older state installs its own
            // snapshot, whose files have not been checked yet.
            RocksEngine::read_checkpoint(&files)?;
        }

        let engine = Arc::new(self.location.install_if(&files, |snapshot| {
            let level = MvccState::load_counters(snapshot)?.feature_level;
            check_state("the leader's snapshot", level)?;
            self.enter_level(level)
        })?);
        let (state, applied) = load(engine.as_ref().as_ref())?;
        if let Some(quotas) = self.store.prefix_quotas() {
            quotas.recount(engine.as_ref().as_ref())?;
        }

        engine.tune(state.used_bytes(), None);
        self.cache.clear();
        self.store.load_prefix_ends(engine.as_ref().as_ref())?;
        self.store.replace(engine.clone(), &state, progress(&state, &applied));

        // The old engine's files are deleted with its last reader.
        self.engine.retire();
        self.engine = engine;
        self.state = state;
        self.applied = applied;
        Ok(())
    }
}

/// The engine's files inside a snapshot's directory.
pub(crate) const STATE_FILES: &str = "state";

fn load(engine: &dyn Engine) -> engine::Result<(MvccState, ports::Applied)> {
    Ok((MvccState::load(engine)?, load_applied(engine)?))
}

fn progress(state: &MvccState, applied: &ports::Applied) -> Progress {
    Progress {
        applied_index: applied.log_id.map_or(0, |id| id.index),
        revision: state.revision,
        compact_revision: state.compact_revision,
    }
}

impl StateMachine for Machine {
    fn applied(&mut self) -> io::Result<ports::Applied> {
        Ok(self.applied.clone())
    }

    fn feature_level(&self) -> u64 {
        self.state.feature_level
    }

    fn apply(&mut self, entries: &[LogEntry]) -> io::Result<Vec<CommandResult>> {
        metrics::histogram!("kuorum_apply_entries").record(entries.len() as f64);
        self.apply_entries(entries)
            .inspect_err(|error| self.store.stop_if_corrupt(error))
            .map_err(io::Error::from)
    }

    fn snapshot(&mut self, directory: &Path) -> io::Result<Box<dyn SnapshotBuild>> {
        let files = directory.join(STATE_FILES);
        if let StateLocation::Volume(_) = self.location {
            self.engine.checkpoint(&files)?;
            return Ok(Box::new(self.applied.clone()));
        }
        Ok(Box::new(Checkpoint { store: self.store.clone(), files }))
    }

    fn install(&mut self, directory: &Path) -> io::Result<()> {
        self.install_files(directory).map_err(io::Error::from)
    }

    fn snapshot_verifier(&self) -> Option<Arc<dyn SnapshotVerifier>> {
        match self.location {
            StateLocation::Volume(_) => None,
            StateLocation::Disk(_) => Some(Arc::new(TransferVerifier(self.store.clone()))),
        }
    }
}
