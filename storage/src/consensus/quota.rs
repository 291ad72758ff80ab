//! Enforces `--quota-backend-bytes` on the leader. The change log is compacted before a put is rejected, and the
//! NOSPACE alarm is raised and cleared automatically (`docs/decisions/storage.md`).

use std::sync::Arc;
use std::time::Duration;

use kuorum_proto::v1::command;
use kuorum_proto::v1::session_response::Room;
use kuorum_raft::threads::spawn_blocking;
use kuorum_raft::{Node, ProposeError};

use super::propose;
use crate::config::Config;
use crate::machine::Store;
use crate::mvcc::Alarm;
use crate::timing::{RetryLog, Throttle, ticks};

/// The alarm is cleared when one part in this many of the quota is free, so that it does not flap at the limit.
const HEADROOM_PART: u64 = 10;
/// How often the leader checks whether the alarm can be cleared while no put arrives.
const CLEAR_INTERVAL: Duration = Duration::from_millis(500);
/// A store that is almost full compacts for almost every put.
const COMPACTION_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A member's storage quota.
pub struct Quota {
    node: Arc<Node>,
    store: Arc<Store>,
    limit: u64,
    /// False with `--auto-compaction-retention=0`, where only the operator may compact.
    may_compact: bool,
    compaction_log: Throttle,
}

impl Quota {
    pub fn new(node: Arc<Node>, store: Arc<Store>, config: &Config) -> Self {
        let limit = config.quota_backend_bytes;
        let may_compact = !config.auto_compaction_retention.is_zero();
        Self {
            node,
            store,
            limit,
            may_compact,
            compaction_log: Throttle::new(COMPACTION_LOG_INTERVAL),
        }
    }

    /// Returns how many bytes of puts fit now.
    pub fn free_bytes(&self) -> u64 {
        self.limit.saturating_sub(self.store.counters().used_bytes)
    }

    pub fn is_alarmed(&self) -> bool {
        self.store.counters().alarms.iter().any(|alarm| alarm.kind == Alarm::NO_SPACE)
    }

    /// Returns the bytes in use that no automatic compaction can free.
    fn occupied_bytes(&self) -> u64 {
        let counters = self.store.counters();
        if self.may_compact {
            counters.live_bytes
        } else {
            counters.used_bytes
        }
    }

    fn limit_without_headroom(&self) -> u64 {
        self.limit - self.limit / HEADROOM_PART
    }

    /// Returns whether enough of the quota is free, or can be freed by compaction, to do without the alarm.
    fn has_headroom(&self) -> bool {
        self.occupied_bytes() <= self.limit_without_headroom()
    }

    /// Returns how many bytes of Events fit now. They stop a whole headroom before the reserve, or namespaces would
    /// be refused because of them.
    pub fn free_bytes_for_events(&self) -> u64 {
        let room = self.room();
        room.free_bytes.saturating_sub(2 * room.reserve_bytes)
    }

    /// Returns what is left for objects. Front-ends divide the headroom among the namespaces.
    pub fn room(&self) -> Room {
        Room {
            free_bytes: self.limit.saturating_sub(self.occupied_bytes()),
            reserve_bytes: self.limit / HEADROOM_PART,
        }
    }

    /// Tries to make room for `bytes` of puts, and returns how many bytes fit afterwards. If the store is full, raises
    /// the alarm, under which the state machine rejects the puts that fit too.
    ///
    /// # Errors
    /// If this member is no longer the leader.
    pub async fn make_room(&self, bytes: u64) -> Result<u64, ProposeError> {
        self.clear_alarm_if_room().await?;
        if self.is_alarmed() {
            return Ok(self.free_bytes());
        }
        if bytes > self.free_bytes() && self.may_compact {
            self.compact_for(bytes).await?;
        }

        // A store that has headroom would clear the alarm again at once. A put that is too large even for the headroom
        // is therefore rejected without an alarm.
        if bytes > self.free_bytes() && !self.has_headroom() {
            self.raise_alarm().await?;
            let used = self.store.counters().used_bytes;
            let quota = self.limit;
            tracing::error!(
                used,
                quota,
                "quota exceeded: alarm NOSPACE raised, puts are rejected until there is room. \
                 `kuorum ctl usage` shows what fills the store"
            );
        }
        Ok(self.free_bytes())
    }

    /// Compacts the oldest changes. The newest keep half of the room that the objects leave, for sessions that lag and
    /// for paged lists, and the other half takes the next writes.
    async fn compact_for(&self, bytes: u64) -> Result<(), ProposeError> {
        let keep = self.limit.saturating_sub(self.store.counters().live_bytes + bytes) / 2;
        let store = self.store.clone();
        let found = spawn_blocking(move || store.compaction_target(keep)).await;
        let Ok(Ok(revision)) = found else {
            return Err(ProposeError::Stopped);
        };
        if revision <= self.store.hub().current_progress().compact_revision {
            return Ok(());
        }

        propose(&self.node, command::Body::Compact(command::Compact { revision })).await?;
        metrics::counter!("kuorum_quota_compactions_total").increment(1);
        if let Some(suppressed) = self.compaction_log.admit() {
            tracing::warn!(revision, suppressed, "quota reached: history was compacted before its retention ended");
        }
        Ok(())
    }

    /// Clears the alarm whenever this member is the leader and there is room. Never returns.
    pub async fn keep_clearing_alarm(self: Arc<Self>) {
        // The counters are exported from the start, because Prometheus sees no increase in a series' first sample.
        metrics::counter!("kuorum_quota_compactions_total").increment(0);
        metrics::counter!("kuorum_events_rejected_total").increment(0);
        let mut ticks = ticks(CLEAR_INTERVAL);
        let mut retries = RetryLog::default();
        loop {
            ticks.tick().await;
            if self.node.is_leader()
                && let Err(error) = self.clear_alarm_if_room().await
            {
                retries.record_failure("alarm NOSPACE was not cleared", &error);
            } else {
                retries.reset();
            }
        }
    }

    async fn clear_alarm_if_room(&self) -> Result<(), ProposeError> {
        if self.is_alarmed() && self.has_headroom() {
            self.clear_alarm().await?;
            tracing::info!("the store has room again: alarm NOSPACE cleared");
        }
        Ok(())
    }

    /// # Errors
    /// If this member is no longer the leader.
    pub async fn raise_alarm(&self) -> Result<(), ProposeError> {
        self.set_alarm(self.node.id(), true).await
    }

    /// # Errors
    /// If this member is no longer the leader.
    pub async fn clear_alarm(&self) -> Result<(), ProposeError> {
        // Id 0 matches the alarms of all members, including former leaders.
        self.set_alarm(0, false).await
    }

    async fn set_alarm(&self, member_id: u64, active: bool) -> Result<(), ProposeError> {
        let alarm = command::SetAlarm { member_id, kind: Alarm::NO_SPACE.into(), active };
        propose(&self.node, command::Body::Alarm(alarm)).await.map(drop)
    }
}
