//! The readable side of a member's state: point-in-time reads, counters and alarms.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use kuorum_proto::v1;
use kuorum_raft::ports;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::clock::Clock;
use super::prefix_quota::PrefixQuotas;
use crate::engine::{self, ClosedEngine, Engine, Read, RocksEngine, decode_applied};
use crate::mvcc::{
    self, Alarm, Bounds, ChangeLogReader, EventQuery, ExpiryScanner, HistoryRow, MvccState, ObjectCursor, PrefixEnds,
    RangeEntry, RangeReader, TxnEvents, key,
};
use crate::watch::{Hub, Progress};

/// The replicated counters as of the last applied entry, for status and for the leader's decisions.
#[derive(Debug, Clone, Default)]
pub struct Counters {
    pub live_keys: u64,
    /// Bytes of live objects and the change log, counted against the quota.
    pub used_bytes: u64,
    /// The part of `used_bytes` that no compaction frees.
    pub live_bytes: u64,
    pub time_ms: u64,
    /// The feature level that the cluster has committed.
    pub feature_level: u64,
    pub history: HistoryRow,
    pub alarms: BTreeSet<Alarm>,
}

impl Counters {
    pub(super) fn of(state: &MvccState) -> Self {
        Self {
            live_keys: state.live_keys,
            used_bytes: state.used_bytes(),
            live_bytes: state.live_bytes,
            time_ms: state.time_ms,
            feature_level: state.feature_level,
            history: state.history,
            alarms: state.alarms.clone(),
        }
    }
}

/// The parts of the state that few entries change. A task that waits for one of them is not woken by every write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Milestones {
    pub compact_revision: u64,
    feature_level: u64,
    history: HistoryRow,
}

/// How long [`Store::close`] waits for readers. A range read could block forever on a client that stopped reading.
const CLOSE_WAIT: Duration = Duration::from_secs(2);
const CLOSE_POLL: Duration = Duration::from_millis(2);

/// The readable side of one member's state. Reads never wait for apply.
pub struct Store {
    engine: ArcSwap<Box<dyn Engine>>,
    hub: Hub,
    counters: ArcSwapOption<Counters>,
    skips: ArcSwap<v1::Skips>,
    ends: ArcSwap<PrefixEnds>,
    alarms: watch::Sender<BTreeSet<Alarm>>,
    milestones: watch::Sender<Milestones>,
    clock: Clock,
    expiry: Mutex<ExpiryScanner>,
    /// This member's id, once it is known.
    pub(super) member_id: AtomicU64,
    /// The first corruption that was found.
    corruption: watch::Sender<Option<String>>,
    pub(super) prefix_quotas: OnceLock<Arc<PrefixQuotas>>,
}

impl Store {
    pub(super) fn new(engine: Arc<Box<dyn Engine>>, state: &MvccState, progress: Progress) -> Self {
        let store = Self {
            engine: ArcSwap::new(engine),
            hub: Hub::new(progress),
            counters: ArcSwapOption::default(),
            skips: ArcSwap::from_pointee(state.skips.clone()),
            ends: ArcSwap::default(),
            alarms: watch::Sender::default(),
            milestones: watch::Sender::default(),
            clock: Clock::new(state.time_ms),
            expiry: Mutex::default(),
            member_id: AtomicU64::new(0),
            corruption: watch::Sender::default(),
            prefix_quotas: OnceLock::new(),
        };
        store.set_counters(Counters::of(state));
        store.set_milestones(state);
        store
    }

    /// Switches to the state of an installed snapshot.
    pub(super) fn replace(&self, engine: Arc<Box<dyn Engine>>, state: &MvccState, progress: Progress) {
        self.set_skips(&state.skips);
        self.engine.store(engine);
        *self.expiry.lock() = ExpiryScanner::default();
        self.set_counters(Counters::of(state));
        self.clock.reset(state.time_ms);
        self.hub.reset(progress);
        self.set_milestones(state);
    }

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

    /// The revisions that the history has left out. They cover the data of every earlier read.
    pub fn skips(&self) -> Arc<v1::Skips> {
        self.skips.load_full()
    }

    /// Call this before the engine has the state, so that no reader passes a skip without learning of it.
    pub(super) fn set_skips(&self, skips: &v1::Skips) {
        if self.skips.load().skips.last() != skips.skips.last() {
            self.skips.store(Arc::new(skips.clone()));
        }
    }

    /// Where drops and restores have ended the histories of prefixes.
    pub(crate) fn prefix_ends(&self) -> Arc<PrefixEnds> {
        self.ends.load_full()
    }

    pub(super) fn load_prefix_ends(&self, engine: &dyn Engine) -> engine::Result<()> {
        self.ends.store(Arc::new(PrefixEnds::load(engine.view().as_ref())?));
        Ok(())
    }

    /// Returns `None` on a member without `--prefix-quota-bytes`.
    pub(crate) fn prefix_quotas(&self) -> Option<&Arc<PrefixQuotas>> {
        self.prefix_quotas.get()
    }

    /// The alarms, and their changes.
    pub fn alarms(&self) -> watch::Receiver<BTreeSet<Alarm>> {
        self.alarms.subscribe()
    }

    pub(super) fn set_counters(&self, counters: Counters) {
        self.alarms.send_if_modified(|alarms| {
            let changed = *alarms != counters.alarms;
            if changed {
                alarms.clone_from(&counters.alarms);
            }
            changed
        });
        self.counters.store(Some(Arc::new(counters)));
    }

    /// The milestones, and their changes.
    pub fn milestones(&self) -> watch::Receiver<Milestones> {
        self.milestones.subscribe()
    }

    /// Call this after the counters and the hub have `state`, because the woken tasks read them.
    pub(super) fn set_milestones(&self, state: &MvccState) {
        let reached = Milestones {
            compact_revision: state.compact_revision,
            feature_level: state.feature_level,
            history: state.history,
        };
        if *self.milestones.borrow() != reached {
            self.milestones.send_replace(reached);
        }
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

    /// See [`Engine::is_out_of_space`].
    pub fn is_out_of_space(&self) -> bool {
        self.engine.load().is_out_of_space()
    }

    /// See [`Engine::shrink`].
    pub fn shrink(&self) -> engine::Result<()> {
        self.engine.load_full().shrink()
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

        kuorum_raft::threads::spawn_blocking(move || engine.flush())
            .await?
            .map_err(io::Error::other)
    }

    /// Writes a durable copy of the state into `directory`, which must not exist, and checks that it is complete.
    /// Returns how far the copy reaches.
    ///
    /// # Errors
    /// Storage failures. An incomplete copy shows that the database is corrupt.
    pub fn checkpoint(&self, directory: &Path) -> engine::Result<ports::Applied> {
        let applied_index = self.hub.current_progress().applied_index;
        let written = self.engine.load_full().checkpoint(directory);
        let applied = written.and_then(|()| check_checkpoint(directory, applied_index));
        applied.inspect_err(|error| self.stop_if_corrupt(error))
    }

    /// See [`Engine::tune`].
    pub(crate) fn tune(&self, free_bytes: Option<u64>) {
        self.engine.load_full().tune(self.counters().used_bytes, free_bytes);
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
        mut visit: impl FnMut(u64, RangeEntry<'_>) -> mvcc::Result<bool>,
    ) -> mvcc::Result<u64> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            let revision = if revision == 0 { newest } else { revision };
            let mut range = RangeReader::new(view, bounds, revision, newest, compacted)?;
            while let Some(entry) = range.next_entry()? {
                if !visit(revision, entry)? {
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
    /// Storage failures. A scan of everything also fails if keys are missing.
    pub fn scan(
        &self,
        bounds: &Bounds,
        mut visit: impl FnMut(u64, &[u8], mvcc::row::Meta, &[u8]) -> bool,
    ) -> mvcc::Result<u64> {
        self.walk(bounds, |revision, cursor| {
            let Some((key, meta, value)) = cursor.current()? else {
                return Ok(Walk::PastEnd);
            };
            let continues = visit(revision, key, meta, value);
            Ok(if continues { Walk::Continue } else { Walk::Stop })
        })
    }

    /// Like [`Store::scan`], with only each key and the size of its value. It reads no blob.
    ///
    /// # Errors
    /// As [`Store::scan`].
    pub fn scan_keys(&self, bounds: &Bounds, mut visit: impl FnMut(&[u8], usize) -> bool) -> mvcc::Result<u64> {
        self.walk(bounds, |_, cursor| {
            let Some(stat) = cursor.current_stat()? else {
                return Ok(Walk::PastEnd);
            };
            let continues = visit(stat.key, stat.value_bytes);
            Ok(if continues { Walk::Continue } else { Walk::Stop })
        })
    }

    /// Calls `visit` with the revision and a cursor at each current key in `bounds`, and once past the last.
    fn walk(
        &self,
        bounds: &Bounds,
        mut visit: impl FnMut(u64, &mut ObjectCursor<'_>) -> engine::Result<Walk>,
    ) -> mvcc::Result<u64> {
        self.read(|view| {
            let state = MvccState::load_counters(view)?;
            let mut cursor = ObjectCursor::new(view, bounds)?;
            let mut keys = 0;
            loop {
                match visit(state.revision, &mut cursor)? {
                    Walk::Continue => keys += 1,
                    Walk::Stop => return Ok(state.revision),
                    Walk::PastEnd => break,
                }
                cursor.advance()?;
            }

            if *bounds == Bounds::everything() {
                state.check_keys_found(keys)?;
            }
            Ok(state.revision)
        })
    }

    /// Returns the events of a query, in whole transactions up to about `bytes_max`, and the
    /// revision up to which the result is complete.
    ///
    /// # Errors
    /// [`mvcc::Error::Compacted`] if `after` is below the compact revision.
    pub fn change_log(&self, query: EventQuery<'_>, bytes_max: usize) -> mvcc::Result<(Vec<TxnEvents>, u64)> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            let end = query.up_to.min(newest);
            let mut reader = ChangeLogReader::new(view, query, newest, compacted)?;
            let mut batches = Vec::new();
            let mut bytes = 0;

            while bytes < bytes_max {
                let Some(txn) = reader.next_txn()? else {
                    return Ok((batches, end.max(query.after)));
                };

                bytes += txn
                    .events
                    .iter()
                    .map(|e| e.key.len() + e.value.len() + e.prev_value.len())
                    .sum::<usize>();
                batches.push(txn);
            }

            let reached = batches.last().map_or(end, |txn| txn.revision);
            Ok((batches, reached))
        })
    }

    /// See [`mvcc::revision_at`].
    ///
    /// # Errors
    /// Storage failures.
    pub fn revision_at(&self, time_ms: u64) -> mvcc::Result<v1::RevisionAtResponse> {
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

    /// Hashes the state at a revision (0: the newest).
    ///
    /// # Errors
    /// A revision that is compacted or in the future.
    pub fn hash(&self, revision: u64) -> mvcc::Result<v1::HashKvResponse> {
        self.read(|view| {
            let (newest, compacted) = revisions(view)?;
            let revision = if revision == 0 { newest } else { revision };
            Ok(v1::HashKvResponse {
                member_id: self.member_id.load(Ordering::Relaxed),
                revision,
                compact_revision: compacted,
                hash: mvcc::hash_at(view, revision, newest, compacted)?,
            })
        })
    }

    /// See [`ExpiryScanner::scan`].
    ///
    /// # Errors
    /// Storage failures.
    pub fn expired_keys(&self, now_ms: u64, limit: usize) -> mvcc::Result<Vec<v1::command::ExpiredKey>> {
        // Locked before the view is taken, so that a scan of a replaced database cannot undo the scanner's reset.
        let mut scanner = self.expiry.lock();
        self.read(|view| Ok(scanner.scan(view, now_ms, limit)?))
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

    /// Deletes one batch of compacted rows, and returns whether more remain.
    ///
    /// # Errors
    /// Storage failures.
    pub fn clean(&self) -> engine::Result<bool> {
        let engine = self.engine.load_full();
        mvcc::clean(engine.as_ref().as_ref(), self.hub.current_progress().compact_revision)
            .inspect_err(|error| self.stop_if_corrupt(error))
    }
}

/// What a visit of one cursor position has decided.
enum Walk {
    Continue,
    /// The caller needs no more keys.
    Stop,
    /// The cursor has passed the last key.
    PastEnd,
}

/// Newest and compact revision of a view.
fn revisions(view: &dyn Read) -> engine::Result<(u64, u64)> {
    let state = MvccState::load_counters(view)?;
    Ok((state.revision, state.compact_revision))
}

/// Checks that the checkpoint in `directory` has all its table files, and the log entries up to `applied_index`.
pub(super) fn check_checkpoint(directory: &Path, applied_index: u64) -> engine::Result<ports::Applied> {
    let applied = load_applied(&RocksEngine::read_checkpoint(directory)?)?;
    let found = applied.log_id.map_or(0, |id| id.index);
    if found < applied_index {
        let problem = format!("a copy of the state machine ends at log entry {found} instead of {applied_index}");
        return Err(engine::Error::Corrupt(problem));
    }
    Ok(applied)
}

/// Reads the last applied log entry and the membership.
pub(crate) fn load_applied(view: &dyn Read) -> engine::Result<ports::Applied> {
    match view.get(key::CONSENSUS)? {
        Some(row) => decode_applied(&row).ok_or_else(|| engine::Error::bad_row("consensus", key::CONSENSUS)),
        None => Ok(ports::Applied::default()),
    }
}
