//! The replicated state machine. It evaluates commands with `mvcc`, writes them with `engine`, then publishes events to
//! `watch`. The apply worker owns [`Machine`], and all readers use [`Store`].

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use kuorum_proto::v1;
use kuorum_raft::ports::{self, LogEntry, Payload, SnapshotBuild, SnapshotVerifier, StateMachine};
use tokio::sync::watch;

use crate::clock::Clock;
use crate::data_dir::FormatFile;
use crate::engine::{self, ClosedEngine, Engine, Read, StateLocation, decode_applied, encode_applied};
use crate::feature_level::{check_state, decode_command};
use crate::mvcc::{
    self, Alarm, Applier, Bounds, CommandResult, HistoryReader, HistoryRow, KeyCache, MvccState, RangeReader,
    RevisionEvents, key,
};
use crate::snapshot_check::SnapshotCheck;
use crate::watch::{Hub, Progress};

/// The replicated counters as of the last applied entry, for status and for the leader's decisions.
#[derive(Debug, Clone, Default)]
pub struct Counters {
    pub live_keys: u64,
    /// Bytes of live objects and history, counted against the quota.
    pub used_bytes: u64,
    /// The part of `used_bytes` that no compaction frees.
    pub live_bytes: u64,
    pub time_ms: u64,
    /// The feature level that the cluster has committed.
    pub feature_level: u64,
    pub history: HistoryRow,
    pub alarms: BTreeSet<Alarm>,
}

/// How long [`Store::close`] waits for readers. A range read could block forever on a client that stopped reading.
const CLOSE_WAIT: Duration = Duration::from_secs(2);
const CLOSE_POLL: Duration = Duration::from_millis(2);

/// The readable side of one member's state. Reads never wait for apply.
pub struct Store {
    engine: ArcSwap<Box<dyn Engine>>,
    hub: Hub,
    counters: ArcSwapOption<Counters>,
    alarms: watch::Sender<BTreeSet<Alarm>>,
    clock: Clock,
    /// This member's id, once it is known.
    member_id: AtomicU64,
    /// The first corruption that was found.
    corruption: watch::Sender<Option<String>>,
}

impl Store {
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// The time by which keys expire.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Records the id of the member that owns this store.
    pub fn set_member_id(&self, id: u64) {
        self.member_id.store(id, Ordering::Relaxed);
    }

    pub fn counters(&self) -> Arc<Counters> {
        self.counters.load_full().unwrap_or_default()
    }

    /// The alarms, and their changes.
    pub fn alarms(&self) -> watch::Receiver<BTreeSet<Alarm>> {
        self.alarms.subscribe()
    }

    fn set_counters(&self, counters: Counters) {
        self.alarms.send_if_modified(|alarms| {
            let changed = *alarms != counters.alarms;
            if changed {
                alarms.clone_from(&counters.alarms);
            }
            changed
        });
        self.counters.store(Some(Arc::new(counters)));
    }

    /// Takes the member out of service if `error` shows that its own data is corrupt.
    pub fn stop_if_corrupt(&self, error: &engine::Error) {
        if matches!(error, engine::Error::Corrupt(_)) && self.corruption.borrow().is_none() {
            self.engine.load().mark_suspect();
            self.corruption.send_replace(Some(error.to_string()));
        }
    }

    /// Resolves with a description once corruption is found.
    pub async fn corruption(&self) -> String {
        let mut corruption = self.corruption.subscribe();
        let found = corruption.wait_for(Option::is_some).await;
        found.ok().and_then(|description| description.clone()).unwrap_or_default()
    }

    /// Calls `read` with a point-in-time view. All reads go through here, so that none can miss corruption.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&dyn Read) -> mvcc::Result<T>) -> mvcc::Result<T> {
        let engine = self.engine.load_full();
        let result = read(engine.view().as_ref());
        if let Err(mvcc::Error::Engine(error)) = &result {
            self.stop_if_corrupt(error);
        }
        result
    }

    pub fn size_bytes(&self) -> u64 {
        self.engine.load().size_bytes()
    }

    /// See [`Engine::shrink`].
    pub fn shrink(&self) {
        self.engine.load_full().shrink();
    }

    /// Flushes the state and makes every later call fail. Waits up to [`CLOSE_WAIT`] for active readers to release the
    /// database.
    ///
    /// # Errors
    /// Storage failures.
    pub async fn close(&self) -> io::Result<()> {
        let engine = self.engine.swap(Arc::new(Box::new(ClosedEngine)));
        let started = Instant::now();
        while Arc::strong_count(&engine) > 1 && started.elapsed() < CLOSE_WAIT {
            tokio::time::sleep(CLOSE_POLL).await;
        }
        kuorum_raft::threads::spawn_blocking(move || engine.flush()).await?.map_err(io::Error::other)
    }

    /// Writes a durable copy of the state into `directory`, which must not exist.
    pub fn checkpoint(&self, directory: &Path) -> engine::Result<()> {
        self.engine.load_full().checkpoint(directory).inspect_err(|error| self.stop_if_corrupt(error))
    }

    /// Calls `visit` with each key of a range at a revision (0: the newest), in order, until it returns false.
    /// Returns the revision that was read.
    ///
    /// # Errors
    /// A revision that is compacted or in the future.
    pub fn range(
        &self,
        bounds: &Bounds,
        revision: u64,
        mut visit: impl FnMut(u64, v1::KeyValue) -> bool,
    ) -> mvcc::Result<u64> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            let revision = if revision == 0 { newest } else { revision };
            let mut range = RangeReader::new(view, bounds, revision, newest, compacted)?;
            while let Some(kv) = range.next_key()? {
                if !visit(revision, kv) {
                    break;
                }
            }
            Ok(revision)
        })
    }

    /// Calls `visit` with the revision, the key, the metadata and the value of each current key in `bounds`, until it
    /// returns false. Returns that revision.
    ///
    /// # Errors
    /// Storage failures.
    pub fn scan(
        &self,
        bounds: &Bounds,
        mut visit: impl FnMut(u64, &[u8], mvcc::row::Meta, &[u8]) -> bool,
    ) -> mvcc::Result<u64> {
        self.read(|view| {
            let (revision, _) = revisions(view)?;
            let mut cursor = view.cursor(&key::current(&bounds.start), &key::current(&bounds.end))?;
            while let Some((row_key, row)) = cursor.current()? {
                let object = mvcc::row::Object::split(row);
                let (meta, value) = object.ok_or_else(|| engine::Error::bad_row("object", row_key))?;
                if !visit(revision, key::current_user(row_key), meta, value) {
                    break;
                }
                cursor.advance()?;
            }
            Ok(revision)
        })
    }

    /// Returns the events in `(after, up_to]` under a prefix, in whole revisions up to about `bytes_max`, and the
    /// revision up to which the result is complete.
    ///
    /// # Errors
    /// [`mvcc::Error::Compacted`] if `after` is below the compact revision.
    pub fn history(
        &self,
        prefix: &[u8],
        after: u64,
        up_to: u64,
        with_previous: bool,
        bytes_max: usize,
    ) -> mvcc::Result<(Vec<RevisionEvents>, u64)> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            let end = up_to.min(newest);
            let mut reader = HistoryReader::new(view, prefix, (after, end), newest, compacted, with_previous)?;
            let mut batches = Vec::new();
            let mut bytes = 0;
            while bytes < bytes_max {
                let Some(revision) = reader.next_revision()? else { return Ok((batches, end.max(after))) };
                bytes +=
                    revision.events.iter().map(|e| e.key.len() + e.value.len() + e.prev_value.len()).sum::<usize>();
                batches.push(revision);
            }
            let reached = batches.last().map_or(end, |r| r.revision);
            Ok((batches, reached))
        })
    }

    /// See [`mvcc::revision_at`].
    ///
    /// # Errors
    /// Storage failures.
    pub fn revision_at(&self, time_ms: u64) -> mvcc::Result<Option<(u64, u64)>> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            mvcc::revision_at(view, time_ms, newest, compacted)
        })
    }

    /// Reads the history's row. Unlike [`Store::counters`], it is never older than the data of an earlier read.
    ///
    /// # Errors
    /// Storage failures.
    pub fn history_row(&self) -> engine::Result<HistoryRow> {
        HistoryRow::load(self.engine.load_full().view().as_ref())
    }

    /// Reads the applied membership. After a fence it has every acknowledged change, which Raft's status may lack.
    ///
    /// # Errors
    /// Storage failures.
    pub fn membership(&self) -> mvcc::Result<ports::Membership> {
        self.read(|view| Ok(load_applied(view)?.membership.membership))
    }

    /// A hash of the state at a revision (0: the newest), that revision, and the compact revision.
    ///
    /// # Errors
    /// A revision that is compacted or in the future.
    pub fn hash(&self, revision: u64) -> mvcc::Result<(u64, u64, u64)> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            let revision = if revision == 0 { newest } else { revision };
            Ok((mvcc::hash_at(view, revision, newest, compacted)?, revision, compacted))
        })
    }

    /// Returns up to `limit` keys whose TTL has expired at `now_ms`, oldest first, with their mod revisions.
    ///
    /// # Errors
    /// Storage failures.
    pub fn expired_keys(&self, now_ms: u64, limit: usize) -> mvcc::Result<Vec<v1::command::ExpiredKey>> {
        self.read(|view| {
            let (start, end) = key::expiry_due(now_ms);
            let mut cursor = view.cursor(&start, &end)?;
            let mut expired = Vec::new();
            while let Some((row_key, _)) = cursor.current()? {
                if expired.len() >= limit {
                    break;
                }
                let (_, user_key) =
                    key::expiry_parts(row_key).ok_or_else(|| engine::Error::bad_row("expiry", row_key))?;
                if let Some(meta) = view.get(&key::current(user_key))?.as_deref().and_then(mvcc::row::Meta::decode) {
                    expired.push(v1::command::ExpiredKey {
                        key: user_key.to_vec().into(),
                        mod_revision: meta.mod_revision,
                    });
                }
                cursor.advance()?;
            }
            Ok(expired)
        })
    }

    /// Returns the clients that are idle according to store time.
    ///
    /// # Errors
    /// Storage failures.
    pub fn idle_clients(&self) -> mvcc::Result<Vec<bytes::Bytes>> {
        self.read(|view| Ok(mvcc::idle_clients(view, self.counters().time_ms)?))
    }

    /// See [`mvcc::compaction_target`].
    ///
    /// # Errors
    /// Storage failures.
    pub fn compaction_target(&self, keep_bytes: u64) -> mvcc::Result<u64> {
        self.read(|view| Ok(mvcc::compaction_target(view, keep_bytes)?))
    }

    /// Deletes one batch of compacted history rows, and returns whether more remain.
    ///
    /// # Errors
    /// Storage failures.
    pub fn clean(&self) -> engine::Result<bool> {
        let engine = self.engine.load_full();
        mvcc::clean(engine.as_ref().as_ref(), self.hub.current_progress().compact_revision)
            .inspect_err(|error| self.stop_if_corrupt(error))
    }
}

/// Newest and compact revision of a view.
fn revisions(view: &dyn Read) -> engine::Result<(u64, u64)> {
    let state = MvccState::load_counters(view)?;
    Ok((state.revision, state.compact_revision))
}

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
        let engine = Arc::new(location.open()?);
        let (state, applied) = load(engine.as_ref().as_ref())?;
        check_state("the stored state", state.feature_level)?;
        let progress = progress(&state, &applied);
        let store = Arc::new(Store {
            engine: ArcSwap::new(engine.clone()),
            hub: Hub::new(progress),
            counters: ArcSwapOption::default(),
            alarms: watch::Sender::default(),
            clock: Clock::new(state.time_ms),
            member_id: AtomicU64::new(0),
            corruption: watch::Sender::default(),
        });
        store.set_counters(counters(&state));
        let machine =
            Self { location, engine, state, cache: KeyCache::default(), applied, store: store.clone(), format: None };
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
            let problem = format!("an older release has applied entries of feature level {level}: replace the member");
            return Err(engine::Error::Corrupt(problem));
        }
        self.format = Some(format);
        Ok(())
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
                Payload::Membership(membership) => {
                    let membership = membership.clone();
                    self.applied.membership = ports::StoredMembership { log_id: Some(entry.id), membership };
                }
            }
            self.applied.log_id = Some(entry.id);
        }
        let (batch, events) = applier.finish(&encode_applied(&self.applied));
        self.enter_level(self.state.feature_level)?;
        let started = Instant::now();
        self.engine.write(batch)?;
        metrics::histogram!("etcd_disk_backend_commit_duration_seconds").record(started.elapsed());
        self.store.set_counters(counters(&self.state));
        if let Some(last) = entries.iter().rfind(|entry| matches!(entry.payload, Payload::Command(_))) {
            let is_own = last.id.node_id == self.store.member_id.load(Ordering::Relaxed);
            self.store.clock.observe(self.state.time_ms, is_own);
        }
        self.store.hub.publish(events, progress(&self.state, &self.applied));
        unsupported.map_or(Ok(responses), Err)
    }

    fn install_files(&mut self, directory: &Path) -> engine::Result<()> {
        let engine = Arc::new(self.location.install_if(&directory.join(STATE_FILES), |snapshot| {
            let level = MvccState::load_counters(snapshot)?.feature_level;
            check_state("the leader's snapshot", level)?;
            self.enter_level(level)
        })?);
        let (state, applied) = load(engine.as_ref().as_ref())?;
        self.cache.clear();
        self.store.engine.store(engine.clone());
        self.store.set_counters(counters(&state));
        self.store.clock.reset(state.time_ms);
        self.store.hub.reset(progress(&state, &applied));
        // The old engine's files are deleted with its last reader.
        self.engine.retire();
        (self.engine, self.state, self.applied) = (engine, state, applied);
        Ok(())
    }
}

/// The engine's files inside a snapshot's directory.
pub(crate) const STATE_FILES: &str = "state";

fn load(engine: &dyn Engine) -> engine::Result<(MvccState, ports::Applied)> {
    Ok((MvccState::load(engine)?, load_applied(engine)?))
}

fn load_applied(view: &dyn Read) -> engine::Result<ports::Applied> {
    match view.get(key::CONSENSUS)? {
        Some(row) => decode_applied(&row).ok_or_else(|| engine::Error::bad_row("consensus", key::CONSENSUS)),
        None => Ok(ports::Applied::default()),
    }
}

fn progress(state: &MvccState, applied: &ports::Applied) -> Progress {
    Progress {
        applied_index: applied.log_id.map_or(0, |id| id.index),
        revision: state.revision,
        compact_revision: state.compact_revision,
    }
}

fn counters(state: &MvccState) -> Counters {
    Counters {
        live_keys: state.live_keys,
        used_bytes: state.used_bytes(),
        live_bytes: state.live_bytes,
        time_ms: state.time_ms,
        feature_level: state.feature_level,
        history: state.history,
        alarms: state.alarms.clone(),
    }
}

impl StateMachine for Machine {
    type Response = CommandResult;

    fn applied(&mut self) -> io::Result<ports::Applied> {
        Ok(self.applied.clone())
    }

    fn feature_level(&self) -> u64 {
        self.state.feature_level
    }

    fn apply(&mut self, entries: &[LogEntry]) -> io::Result<Vec<CommandResult>> {
        metrics::histogram!("kuorum_apply_entries").record(entries.len() as f64);
        self.apply_entries(entries).inspect_err(|error| self.store.stop_if_corrupt(error)).map_err(io::Error::other)
    }

    fn snapshot(&mut self, directory: &Path) -> io::Result<Box<dyn SnapshotBuild>> {
        // Flushing one small memtable and creating hard links takes milliseconds, and captures exactly the applied
        // state.
        self.store.checkpoint(&directory.join(STATE_FILES)).map_err(io::Error::other)?;
        Ok(Box::new(()))
    }

    fn install(&mut self, directory: &Path) -> io::Result<()> {
        self.install_files(directory).map_err(io::Error::other)
    }

    fn snapshot_verifier(&self) -> Option<Arc<dyn SnapshotVerifier>> {
        match self.location {
            StateLocation::Memory | StateLocation::Volume(_) => None,
            StateLocation::Disk(_) => Some(Arc::new(SnapshotCheck(self.store.clone()))),
        }
    }
}
