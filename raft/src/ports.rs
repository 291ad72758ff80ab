//! The interfaces that Raft needs from its host: log storage, a state machine, and disk space reporting.
//!
//! Both traits are synchronous and are called by one thread at a time, so implementations need no internal locking: the
//! log IO thread owns the [`LogDisk`] and the apply worker owns the [`StateMachine`]. No openraft type appears here.
//! `storage` provides the production implementations and `kuorum-raft-testing` those for tests.
//!
//! The log and the state machine report damaged data with an error of the kind [`io::ErrorKind::InvalidData`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_proto::CommandResult;

/// A permanent member id. Ids are never reused, not even by the same member after its data was wiped.
pub type NodeId = u64;

/// An entry's log position and the leader that proposed it. Ordered by leader, then by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The term in which the leader was elected.
    pub term: u64,
    /// The leader that proposed the entry.
    pub node_id: NodeId,
    /// The position in the log; the first entry (the initial membership) has index 0.
    pub index: u64,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.term, self.node_id, self.index)
    }
}

/// This member's latest vote. It must be persisted before it is sent to any peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vote {
    /// The term voted in.
    pub term: u64,
    /// The candidate voted for.
    pub node_id: NodeId,
    /// Whether that candidate is known to have become the leader.
    pub committed: bool,
}

/// A member's attributes, stored in the replicated membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's name (`--name`), unique in the cluster. See [`Member::placeholder_name`].
    pub name: String,
    /// Peer URLs (`https://host:port`), tried in order.
    pub peer_urls: Vec<String>,
    /// Client URLs for front-ends and operators.
    pub client_urls: Vec<String>,
    /// The data directory bound to this member id. A wiped directory gets a new id and cannot rejoin as this member. 0
    /// for members created before directory ids existed; [`NO_DIRECTORY`] if none is bound yet.
    pub directory_id: u64,
    /// Whether the leader promotes this learner automatically once it has caught up.
    pub promote: bool,
}

/// The directory id of a member that was added but has never started.
pub const NO_DIRECTORY: u64 = u64::MAX;

impl Member {
    /// Returns what stands in for the name of a member that was added without one, until it starts: its id.
    pub fn placeholder_name(id: NodeId) -> String {
        format!("{id:x}")
    }

    /// Returns whether this member, whose id is `id`, was added without a name and has not started.
    pub fn is_nameless(&self, id: NodeId) -> bool {
        self.directory_id == NO_DIRECTORY && self.name == Self::placeholder_name(id)
    }

    /// Returns whether one of `urls` is a peer URL of this member.
    pub fn has_peer_url(&self, urls: &[String]) -> bool {
        self.peer_urls.iter().any(|url| urls.contains(url))
    }

    /// Returns whether the member's id is known to be bound to a data directory other than `directory_id`.
    pub fn has_other_directory(&self, directory_id: u64) -> bool {
        directories_differ(self.directory_id, directory_id)
    }
}

/// Returns whether both directory ids are known and different.
pub(crate) fn directories_differ(one: u64, other: u64) -> bool {
    let is_known = |id: u64| id != 0 && id != NO_DIRECTORY;
    is_known(one) && is_known(other) && one != other
}

/// The voters and learners. There are two voter sets during joint consensus, and one otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The voter sets; a decision needs a majority of each. Empty before the cluster was initialised.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Every member. One that is in no voter set is a learner.
    pub members: BTreeMap<NodeId, Member>,
}

impl Membership {
    /// Whether `id` has a vote in any of the voter sets.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// Whether the voters for which `includes` is true are a majority of each voter set.
    pub fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        self.voters
            .iter()
            .all(|set| 2 * set.iter().filter(|id| includes(**id)).count() > set.len())
    }
}

/// A membership and the entry that set it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredMembership {
    /// `None` before the cluster is initialized.
    pub log_id: Option<LogId>,
    /// The membership as of that entry.
    pub membership: Membership,
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The entry's log id.
    pub id: LogId,
    /// The entry's payload.
    pub payload: Payload,
}

impl LogEntry {
    /// Returns the size of the command, or 0 for other entries.
    pub fn payload_bytes(&self) -> usize {
        if let Payload::Command(command) = &self.payload {
            command.len()
        } else {
            0
        }
    }
}

/// The payload of a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// The no-op entry that a new leader commits to establish its commit index.
    Blank,
    /// A proposal: an encoded `kuorum.v1.Command`. The same bytes go to the disk, over the wire and to `apply`.
    Command(Bytes),
    /// A change of membership.
    Membership(Membership),
}

// ---- the log's disk ----

/// The persisted state of a [`LogDisk`], loaded at start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogDiskState {
    /// The last saved vote.
    pub vote: Option<Vote>,
    /// The last saved commit index. May lag behind the actual commit index.
    pub committed: Option<LogId>,
    /// The last entry that was purged: entries up to it are gone.
    pub purged: Option<LogId>,
    /// The last entry, or `purged` if the log is empty.
    pub last: Option<LogId>,
}

/// One change to the log.
#[derive(Debug, Clone)]
pub enum LogOp {
    /// Appends entries. Indexes are contiguous.
    Append(Vec<LogEntry>),
    /// Removes all entries after this one (all entries if `None`). They were never committed.
    TruncateAfter(Option<LogId>),
    /// Removes entries up to and including this one, and records it as `purged`. After a snapshot is installed this may
    /// be past the last entry; the log is then empty and continues from here.
    Purge(LogId),
    /// Persists the vote.
    SaveVote(Vote),
    /// Persists the commit index.
    SaveCommitted(Option<LogId>),
}

impl LogOp {
    /// Returns whether the operation must be fsynced. A lost purge or commit index only causes repeated work.
    pub fn needs_sync(&self) -> bool {
        matches!(self, Self::Append(_) | Self::TruncateAfter(_) | Self::SaveVote(_))
    }

    /// Returns the size of the commands that the operation appends.
    pub fn payload_bytes(&self) -> usize {
        let Self::Append(entries) = self else { return 0 };
        entries.iter().map(LogEntry::payload_bytes).sum()
    }
}

/// Persistent storage for the raft log. This crate's IO thread batches pending operations into one
/// [`write`](LogDisk::write), so calls never overlap and arrive in log order.
///
/// Errors are fatal and the call is not retried, because the disk contents are unknown after a failed fsync.
pub trait LogDisk: Send + 'static {
    /// Loads the persisted state. Called once, before any other method.
    ///
    /// # Errors
    /// If the log is corrupt or unreadable, including a truncated or altered tail.
    fn load(&mut self) -> io::Result<LogDiskState>;

    /// Executes `ops` in order, as one atomic batch. With `sync`, the batch is durable (one fsync) on return.
    ///
    /// # Errors
    /// Storage failures, which are fatal.
    fn write(&mut self, ops: &[LogOp], sync: bool) -> io::Result<()>;

    /// A handle that reads entries while the IO thread writes.
    fn reader(&self) -> Arc<dyn LogRead>;

    /// Returns a flag that is set while a write is blocked on a full disk. Never set by default.
    fn blocked_flag(&self) -> Arc<AtomicBool> {
        Arc::default()
    }

    /// Returns the time that the next synced [`write`](Self::write) takes, for a simulated disk, which must not block.
    fn sync_delay(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

impl<D: LogDisk> From<D> for Box<dyn LogDisk> {
    fn from(disk: D) -> Self {
        Box::new(disk)
    }
}

/// Reads the log from any thread. It sees every [`LogDisk::write`] that has returned.
pub trait LogRead: Send + Sync + 'static {
    /// The entries from `start` up to, not including, `end`, in order and without gaps. Stops early, after at least
    /// one entry, when their payloads exceed `max_bytes`. Entries that do not exist are left out at either end.
    ///
    /// # Errors
    /// An unreadable entry, or one whose checksum is wrong.
    fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<LogEntry>>;
}

/// The level of free space on a member's disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// Free space is above the reserve.
    #[default]
    Sufficient,
    /// The reserve is in use, so only essential writes should proceed.
    Low,
    /// The log cannot be written. Appends are rejected and the leader resends them.
    Full,
}

/// Free space on a member's disk, updated by the disk monitor. Assumed sufficient until the first update.
#[derive(Debug)]
pub struct DiskStatus {
    short: AtomicBool,
    free_bytes: AtomicU64,
    reserve_bytes: AtomicU64,
    free_inodes: AtomicU64,
    log_blocked: Arc<AtomicBool>,
}

impl Default for DiskStatus {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl DiskStatus {
    /// The free bytes or inodes of a disk that has not been measured yet, or has no limit on them.
    pub const UNLIMITED: u64 = u64::MAX;

    /// For `log_blocked`, see [`LogDisk::blocked_flag`].
    pub(crate) fn new(log_blocked: Arc<AtomicBool>) -> Self {
        Self {
            short: AtomicBool::new(false),
            free_bytes: AtomicU64::new(Self::UNLIMITED),
            free_inodes: AtomicU64::new(Self::UNLIMITED),
            reserve_bytes: AtomicU64::new(0),
            log_blocked,
        }
    }

    /// Records the free space and the configured reserve.
    pub fn set(&self, short: bool, free_bytes: u64, reserve_bytes: u64) {
        self.short.store(short, Ordering::Relaxed);
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
    }

    /// Records the free inodes, or `None` if the file system has no limit.
    pub fn set_free_inodes(&self, free: Option<u64>) {
        self.free_inodes.store(free.unwrap_or(Self::UNLIMITED), Ordering::Relaxed);
    }

    /// Returns the free inodes, if they are limited.
    pub fn free_inodes(&self) -> Option<u64> {
        match self.free_inodes.load(Ordering::Relaxed) {
            Self::UNLIMITED => None,
            free => Some(free),
        }
    }

    /// Returns the current level of free space.
    pub fn get(&self) -> DiskSpace {
        if self.log_blocked.load(Ordering::Relaxed) {
            DiskSpace::Full
        } else if self.short.load(Ordering::Relaxed) {
            DiskSpace::Low
        } else {
            DiskSpace::Sufficient
        }
    }

    /// Returns the free and reserved bytes. Free bytes are [`Self::UNLIMITED`] until the first update.
    pub fn bytes(&self) -> (u64, u64) {
        (self.free_bytes.load(Ordering::Relaxed), self.reserve_bytes.load(Ordering::Relaxed))
    }
}

// ---- the state machine ----

/// The last state applied by a [`StateMachine`], which may not be durable yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// The last applied entry.
    pub log_id: Option<LogId>,
    /// The last applied membership.
    pub membership: StoredMembership,
    /// The members that have left, oldest first. Raft rejects their messages.
    pub removed: Vec<NodeId>,
}

/// Bounds [`Applied::removed`], which is written with every batch.
const REMOVED_MAX: usize = 64;

impl Applied {
    /// Records the membership of the entry `log_id`.
    pub fn set_membership(&mut self, log_id: LogId, membership: Membership) {
        // Every previous member counts as removed, unless the new membership still has it.
        self.removed.extend(self.membership.membership.members.keys());
        self.removed.retain(|id| !membership.members.contains_key(id));
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
        self.membership = StoredMembership { log_id: Some(log_id), membership };
    }
}

/// Applies committed commands, in order, deterministically.
///
/// All calls come from one worker, one after another. A call may block for as long as a write to RocksDB without
/// fsync takes. An error is fatal: the member leaves service.
pub trait StateMachine: Send + 'static {
    /// Returns the applied state. Called at start and after an install. Later entries are replayed from the log, so
    /// this state must be written in the same atomic batch as the entries' effects.
    ///
    /// # Errors
    /// If the state is unreadable.
    fn applied(&mut self) -> io::Result<Applied>;

    /// Returns the feature level of the applied state. Members that support less are excluded from the cluster.
    fn feature_level(&self) -> u64 {
        kuorum_proto::release::BASE_LEVEL
    }

    /// Applies a batch of committed entries. Returns one response per [`Payload::Command`] entry, in order. The last
    /// log id and each membership must be recorded for [`applied`](Self::applied).
    ///
    /// A command that fails (a failed compare, for example) produces a response, not an error. The response is
    /// dropped if no proposer is waiting, as on a follower or after a restart.
    ///
    /// Small batches run on a runtime thread, so long waits must be wrapped in [`crate::may_block`].
    ///
    /// # Errors
    /// Storage failures, or a command that this release does not understand.
    fn apply(&mut self, entries: &[LogEntry]) -> io::Result<Vec<CommandResult>>;

    /// Starts a snapshot of the applied state in the existing empty directory `dir`. Must be fast, or leave the work to
    /// the returned builder, which runs concurrently with further applies.
    ///
    /// # Errors
    /// Storage failures.
    fn snapshot(&mut self, dir: &Path) -> io::Result<Box<dyn SnapshotBuild>>;

    /// Replaces the state with a snapshot whose checksums were verified. The files may be moved or hard-linked. Must be
    /// atomic across a crash, and durable on return.
    ///
    /// # Errors
    /// Storage failures, or files that do not hold a valid state.
    fn install(&mut self, dir: &Path) -> io::Result<()>;

    /// Returns the check for snapshots whose files have checksums of their own.
    fn snapshot_verifier(&self) -> Option<Arc<dyn SnapshotVerifier>> {
        None
    }
}

/// Finds files that were already damaged on the sender's disk, which the checksums of a transfer cannot show. Calls may
/// block.
pub trait SnapshotVerifier: Send + Sync + 'static {
    /// Verifies a snapshot from another member before it is installed. It must hold the entries up to `last`.
    ///
    /// # Errors
    /// If it must not be installed.
    fn verify_received(&self, dir: &Path, last: Option<LogId>) -> io::Result<()>;

    /// Verifies this member's own snapshot after a peer rejected it, and takes the member out of service if it is
    /// damaged. Before that it calls `discard`, so that the next start builds another snapshot.
    fn verify_rejected(&self, dir: &Path, last: Option<LogId>, discard: &dyn Fn());
}

/// The second half of building a snapshot.
pub trait SnapshotBuild: Send {
    /// Completes the files in the directory, and returns the state that they hold: that at the call of
    /// [`StateMachine::snapshot`], or a later one. It is then durable, in the files *and in the live state machine* (a
    /// RocksDB checkpoint that flushes the memtables does both), because the log is purged up to there.
    ///
    /// # Errors
    /// Storage failures; the snapshot is dropped, and tried again later.
    fn finish(self: Box<Self>) -> io::Result<Applied>;
}

/// For snapshots that are already complete when [`StateMachine::snapshot`] returns.
impl SnapshotBuild for Applied {
    fn finish(self: Box<Self>) -> io::Result<Applied> {
        Ok(*self)
    }
}

// ---- identity and connections ----

/// The peer's identity from its certificate. The TLS layer of `storage` adds it to the request extensions. The raft
/// service rejects requests that lack it or whose sender id does not match it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The member's name in the certificate.
    pub name: String,
}

/// Adds to the metadata of every request to another member.
pub trait RequestMetadata: std::fmt::Debug + Send + Sync + 'static {
    /// Called when a request is sent, or a stream is opened.
    fn add_to(&self, metadata: &mut tonic::metadata::MetadataMap);
}

/// Opens connections to other members, presenting this member's certificate and verifying the peer's.
pub trait Connector: Send + Sync + 'static {
    /// Returns a lazy channel to `member`, which connects and reconnects on demand.
    ///
    /// # Errors
    /// If a URL or the TLS configuration is invalid.
    fn channel(&self, id: NodeId, member: &Member) -> io::Result<tonic::transport::Channel>;

    /// Like [`Self::channel`], tuned by [`crate::network::tune_without_pings`].
    ///
    /// # Errors
    /// If a URL or the TLS configuration is invalid.
    fn snapshot_channel(&self, id: NodeId, member: &Member) -> io::Result<tonic::transport::Channel> {
        self.channel(id, member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_removed_members_are_remembered() {
        let mut applied = Applied::default();
        for id in 1..=100 {
            let members = [0, id].map(|id| (id, Member::default())).into();
            applied.set_membership(LogId::default(), Membership { voters: Vec::new(), members });
        }
        assert_eq!(applied.removed, Vec::from_iter(36..100));
    }
}
