//! A member's raft log and state in memory, with the durability of the real ones. A sync takes time and can hang. A
//! power failure loses the log's unsynced writes, and any crash loses the state's unflushed ones.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use kuorum_raft::ports::{LogDisk, LogDiskState, LogOp, LogRead, Vote};
use kuorum_raft_testing::MemoryLog;
use kuorum_storage::engine::{self, Batch, Cursor, Engine, Read, StateLocation, StateVolume};
use kuorum_storage::mvcc::{self, MvccState, key};
use kuorum_storage_testing::MemoryEngine;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::defects::{self, Defect};
use crate::report::{self, Check};
use crate::world::World;

/// RocksDB flushes by itself, so the state on disk can be ahead of the last snapshot, and of the synced log.
const WRITES_PER_FLUSH: u32 = 10;
/// An audit reads the whole state. A wrong counter stays wrong, so a later audit still finds it.
const REVISIONS_PER_AUDIT: u64 = 50;

pub struct Disk {
    world: Arc<World>,
    member: usize,
    contents: Mutex<Contents>,
    hung: watch::Sender<bool>,
    /// Added to each sync of the log.
    latency: Mutex<Duration>,
}

#[derive(Default)]
pub struct Contents {
    log: MemoryLog,
    flushed_state: MemoryEngine,
    /// The last vote that the member was told is durable.
    vote: Vote,
}

impl Disk {
    pub fn new(world: Arc<World>, member: usize) -> Self {
        Self {
            world,
            member,
            contents: Mutex::default(),
            hung: watch::Sender::new(false),
            latency: Mutex::default(),
        }
    }

    pub fn open(self: &Arc<Self>) -> (Box<dyn LogDisk>, StateLocation) {
        let log = Log { disk: self.clone(), log: self.contents.lock().log.clone() };
        (Box::new(log), StateLocation::Volume(Arc::new(Volume(self.clone()))))
    }

    pub fn set_hung(&self, hung: bool) {
        self.hung.send_replace(hung);
    }

    pub fn set_latency(&self, latency: Duration) {
        *self.latency.lock() = latency;
    }

    /// Returns what a power failure would leave.
    pub fn copy(&self) -> Contents {
        let Contents { log, flushed_state, vote } = &*self.contents.lock();
        Contents {
            log: log.after_power_loss(),
            flushed_state: flushed_state.fork(),
            vote: *vote,
        }
    }

    pub fn revert(&self, copy: Contents) {
        *self.contents.lock() = copy;
    }

    pub fn revert_log(&self, copy: Contents) {
        let contents = &mut *self.contents.lock();
        contents.log = copy.log;
        contents.vote = copy.vote;
    }

    pub fn lose_power(&self) {
        let log = &mut self.contents.lock().log;
        *log = log.after_power_loss();
    }

    /// Returns whether the member has received entries from a leader.
    pub fn has_joined(&self) -> bool {
        self.contents.lock().log.last_index() > Some(0)
    }

    fn observe(&self, op: &LogOp) {
        self.world.consensus.lock().observe(op);
        match op {
            LogOp::SaveVote(vote) => {
                let earlier = std::mem::replace(&mut self.contents.lock().vote, *vote);
                if (vote.term, vote.node_id) < (earlier.term, earlier.node_id) {
                    report::violation(Check::Votes, format!("member {} saved {vote:?} after {earlier:?}", self.member));
                }
            }
            LogOp::Purge(_) => report::count("raft, log purged", 1),
            LogOp::TruncateAfter(_) => report::count("raft, log truncated", 1),
            LogOp::Append(_) | LogOp::SaveCommitted(_) => {}
        }
    }
}

struct Log {
    disk: Arc<Disk>,
    log: MemoryLog,
}

impl LogDisk for Log {
    fn load(&mut self) -> io::Result<LogDiskState> {
        let mut state = self.log.load()?;
        if self.disk.world.defect == Some(Defect::ForgottenVote) {
            state.vote = state.vote.map(|_| Vote::default());
        }
        Ok(state)
    }

    fn write(&mut self, ops: &[LogOp], sync: bool) -> io::Result<()> {
        ops.iter().for_each(|op| self.disk.observe(op));
        let lies = self.disk.world.defect == Some(Defect::LyingFsync) && ops.iter().all(defects::is_command_or_commit);
        self.log.write(ops, sync && !lies)
    }

    fn reader(&self) -> Arc<dyn LogRead> {
        self.log.reader()
    }

    fn sync_delay(&self) -> Option<BoxFuture<'static, ()>> {
        let latency =
            rand::random_range(Duration::ZERO..=self.disk.world.scenario.fsync_max) + *self.disk.latency.lock();
        let mut hung = self.disk.hung.subscribe();
        Some(Box::pin(async move {
            tokio::time::sleep(latency).await;
            let _ = hung.wait_for(|hung| !hung).await;
        }))
    }
}

struct Volume(Arc<Disk>);

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the disk of member {}", self.0.member)
    }
}

impl StateVolume for Volume {
    fn open(&self) -> Box<dyn Engine> {
        Box::new(State {
            disk: self.0.clone(),
            rows: self.0.contents.lock().flushed_state.fork(),
        })
    }

    fn install(
        &self,
        checkpoint: &Path,
        accept: &dyn Fn(&dyn Engine) -> engine::Result<()>,
    ) -> engine::Result<Box<dyn Engine>> {
        let state = MemoryEngine::read_checkpoint(checkpoint)?;
        accept(&state)?;
        report::event("raft, snapshot installed", self.0.member);
        self.0.contents.lock().flushed_state = state;
        Ok(self.open())
    }
}

struct State {
    disk: Arc<Disk>,
    rows: MemoryEngine,
}

impl State {
    /// Recounts the state if the last write, which began at the revision `before`, has made an audit due.
    fn audit_if_due(&self, before: u64) -> engine::Result<()> {
        // That defect is planted for the comparison between members to find.
        if self.disk.world.defect == Some(Defect::DivergedMember) {
            return Ok(());
        }

        let revision = MvccState::load_counters(&self.rows)?.revision;
        let is_due = revision / REVISIONS_PER_AUDIT > before / REVISIONS_PER_AUDIT;
        if is_due && let Err(error) = mvcc::audit(&self.rows) {
            report::violation(Check::Accounts, format!("member {} at revision {revision}: {error}", self.disk.member));
        }
        Ok(())
    }
}

impl Read for State {
    fn get(&self, key: &[u8]) -> engine::Result<Option<Vec<u8>>> {
        self.rows.get(key)
    }

    fn cursor<'a>(&'a self, start: &[u8], end: &[u8]) -> engine::Result<Box<dyn Cursor + 'a>> {
        self.rows.cursor(start, end)
    }
}

impl Engine for State {
    fn write(&self, mut batch: Batch) -> engine::Result<()> {
        if self.disk.world.defect == Some(Defect::DivergedMember) && self.disk.member == 1 {
            defects::add_stray_object(&self.rows, &mut batch)?;
        }

        let before = MvccState::load_counters(&self.rows)?.revision;
        self.rows.write(batch)?;
        self.audit_if_due(before)?;

        self.disk
            .world
            .observations
            .lock()
            .observe_applied(&self.rows, before)
            .expect("the change log is readable");
        if let Some(applied) = self.rows.get(key::CONSENSUS)?.as_deref().and_then(engine::decode_applied) {
            self.disk.world.consensus.lock().observe_applied(applied.membership);
        }

        if rand::random_ratio(1, WRITES_PER_FLUSH) {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn view(&self) -> Box<dyn Read + '_> {
        self.rows.view()
    }

    fn flush(&self) -> engine::Result<()> {
        self.disk.contents.lock().flushed_state = self.rows.fork();
        Ok(())
    }

    fn checkpoint(&self, directory: &Path) -> engine::Result<()> {
        self.flush()?;
        self.rows.checkpoint(directory)
    }

    fn size_bytes(&self) -> u64 {
        self.rows.size_bytes()
    }
}
