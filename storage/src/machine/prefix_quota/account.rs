//! What one prefix holds, and whether a put fits.

use std::collections::VecDeque;

use kuorum_proto::prefix::QUOTA_EXCEEDED;
use kuorum_proto::v1::PrefixQuota;

use crate::mvcc::Charge;

/// Creates leave one part in this many of the quota to updates, with which leases are renewed and objects are deleted
/// gracefully.
const UPDATES_PART: u64 = 10;
/// Changes are added up to this size. A compaction in the middle of them frees none.
const STEP_BYTES: u64 = 16 << 10;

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
    History { prefix: String, used: u64, allowed: u64 },
}

#[derive(Default)]
pub struct Account {
    object_bytes: u64,
    change_log_bytes: u64,
    /// The parts of `change_log_bytes`, oldest first, each after the revision whose compaction frees it.
    steps: VecDeque<(u64, u64)>,
    /// The bytes of the puts that are proposed and not yet applied.
    pub reserved: u64,
}

impl Account {
    /// Counts a change. Those that add to the change log must come in the order of their revisions.
    pub fn record(&mut self, Charge { added, removed, change_log, revision }: Charge) {
        self.object_bytes = (self.object_bytes + added).saturating_sub(removed);
        self.change_log_bytes += change_log;
        match self.steps.back_mut() {
            _ if change_log == 0 => {}
            Some(step) if step.1 + change_log <= STEP_BYTES => *step = (revision, step.1 + change_log),
            _ => self.steps.push_back((revision, change_log)),
        }
    }

    pub fn compact(&mut self, compact_revision: u64) {
        while let Some(&(_, bytes)) = self.steps.front().filter(|(revision, _)| *revision <= compact_revision) {
            self.change_log_bytes -= bytes;
            self.steps.pop_front();
        }
    }

    /// Checks that `needed` more bytes fit. The change log has room of its own, so that a delete frees room at once.
    pub fn check(&self, prefix: &[u8], limit: u64, needed: u64, creates: bool) -> Result<(), Exceeded> {
        let prefix = || String::from_utf8_lossy(prefix).trim_end_matches('/').to_owned();
        let used = self.object_bytes + self.reserved;
        let allowed = if creates { limit - limit / UPDATES_PART } else { limit };
        if used + needed > allowed {
            return Err(Exceeded::Objects { prefix: prefix(), used, allowed, needed });
        }

        let used = used + self.change_log_bytes;
        let allowed = limit.saturating_mul(2);
        if used + needed > allowed {
            return Err(Exceeded::History { prefix: prefix(), used, allowed });
        }
        Ok(())
    }

    pub fn report(&self, limit_bytes: u64) -> PrefixQuota {
        PrefixQuota {
            limit_bytes,
            object_bytes: self.object_bytes,
            history_bytes: self.change_log_bytes,
        }
    }
}
