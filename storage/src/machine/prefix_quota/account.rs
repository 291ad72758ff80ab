//! What one prefix holds, and whether a put fits.

use std::collections::VecDeque;

use kuorum_proto::v1::PrefixQuota;
use kuorum_proto::v1::session_response::Room;
use kuorum_raft::invariant::{Violation, debit};

use crate::mvcc::Charge;

/// Creates leave one part in this many of the quota to updates, with which leases are renewed and objects are deleted
/// gracefully.
const UPDATES_PART: u64 = 10;
/// Events leave one part in this many of the quota to other objects.
const OTHER_OBJECTS_PART: u64 = 5;
/// Changes are added up to this size. A compaction in the middle of them frees none.
const STEP_BYTES: u64 = 16 << 10;

const QUOTA_EXCEEDED: &str = "prefix quota exceeded";

/// Why a put does not fit.
#[derive(Debug, thiserror::Error)]
pub enum Exceeded {
    #[error(
        "{QUOTA_EXCEEDED}: the objects under {prefix} take {used} of {allowed} bytes, and this write needs {needed}: delete some"
    )]
    Objects { prefix: String, used: u64, allowed: u64, needed: u64 },
    #[error(
        "{QUOTA_EXCEEDED}: the objects under {prefix} and their history take {used} of {allowed} bytes: write less, and wait for compaction"
    )]
    ChangeLog { prefix: String, used: u64, allowed: u64 },
    #[error(
        "{QUOTA_EXCEEDED}: Events are rejected to leave room for other objects, because {prefix} has reached 80% of its quota"
    )]
    Events { prefix: String },
}

/// What a transaction writes, which decides how much of a quota it may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    Event,
    Create,
    Update,
}

/// Consecutive changes in the change log, which are freed together.
struct Step {
    /// The revision whose compaction frees them.
    revision: u64,
    bytes: u64,
}

#[derive(Default)]
pub struct Account {
    /// Invariant: it never goes below zero, because each object was added before it is removed.
    object_bytes: u64,
    /// Invariant: it is the sum of `steps`.
    change_log_bytes: u64,
    /// The oldest step is first.
    steps: VecDeque<Step>,
    /// The bytes of the puts that are proposed and not yet applied.
    pub reserved: u64,
}

impl Account {
    /// Counts a change.
    pub fn record(&mut self, charge: Charge) -> Result<(), Violation> {
        self.object_bytes = debit("the object bytes of a prefix", self.object_bytes, charge.removed)?;
        self.add(charge);
        Ok(())
    }

    /// Counts what a change adds. Those that add to the change log must come in the order of their revisions.
    pub fn add(&mut self, Charge { added, change_log, revision, .. }: Charge) {
        self.object_bytes += added;
        if change_log == 0 {
            return;
        }

        self.change_log_bytes += change_log;
        match self.steps.back_mut() {
            Some(step) if step.bytes + change_log <= STEP_BYTES => {
                step.revision = revision;
                step.bytes += change_log;
            }
            _ => self.steps.push_back(Step { revision, bytes: change_log }),
        }
    }

    pub fn compact(&mut self, compact_revision: u64) {
        while let Some(step) = self.steps.front().filter(|step| step.revision <= compact_revision) {
            self.change_log_bytes -= step.bytes;
            self.steps.pop_front();
        }
    }

    /// Checks that `needed` more bytes fit. The change log has room of its own, so that a delete frees room at once.
    pub fn check(&self, prefix: &[u8], limit: u64, needed: u64, kind: WriteKind) -> Result<(), Exceeded> {
        let prefix = || String::from_utf8_lossy(prefix).trim_end_matches('/').to_owned();
        let objects = self.object_bytes + self.reserved;
        let with_change_log = objects + self.change_log_bytes;

        if kind == WriteKind::Event {
            let allowed = limit - limit / OTHER_OBJECTS_PART;
            if objects + needed > allowed || with_change_log + needed > allowed.saturating_mul(2) {
                return Err(Exceeded::Events { prefix: prefix() });
            }
        }

        let allowed = if kind == WriteKind::Create {
            limit - limit / UPDATES_PART
        } else {
            limit
        };
        if objects + needed > allowed {
            return Err(Exceeded::Objects { prefix: prefix(), used: objects, allowed, needed });
        }

        let allowed = limit.saturating_mul(2);
        if with_change_log + needed > allowed {
            return Err(Exceeded::ChangeLog { prefix: prefix(), used: with_change_log, allowed });
        }
        Ok(())
    }

    /// The reserve is the upper half between the limit for Events and that for other creates. Updates have more.
    pub fn room(&self, limit: u64) -> Room {
        Room {
            free_bytes: (limit - limit / UPDATES_PART).saturating_sub(self.object_bytes),
            reserve_bytes: (limit / OTHER_OBJECTS_PART - limit / UPDATES_PART) / 2,
        }
    }

    pub fn report(&self, limit_bytes: u64) -> PrefixQuota {
        PrefixQuota {
            limit_bytes,
            object_bytes: self.object_bytes,
            history_bytes: self.change_log_bytes,
        }
    }
}
