//! Rejects Events before they take the room that Leases and other objects need (`docs/decisions/storage.md`).

use std::time::Duration;

use crate::timing::Throttle;

/// Events are rejected while a disk has less free space than this many times its reserve.
const DISK_RESERVES_MIN: u64 = 2;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Why an Event is rejected although other objects still fit.
#[derive(Debug, thiserror::Error)]
pub enum NoRoomForEvents {
    #[error("Events are rejected to leave room for other objects, because the store has reached 80% of its quota")]
    Quota,
    #[error("Events are rejected to leave room for other objects, because the disk of the store is almost full")]
    Disk,
}

/// The room for the Events of one entry.
pub struct EventRoom {
    quota_bytes: u64,
    is_disk_almost_full: bool,
}

impl EventRoom {
    /// `quota_bytes` is what Events may still take of the quota. The other arguments describe the leader's disk.
    pub fn new(quota_bytes: u64, disk_free_bytes: u64, disk_reserve_bytes: u64) -> Self {
        let is_disk_almost_full = disk_free_bytes < disk_reserve_bytes.saturating_mul(DISK_RESERVES_MIN);
        Self { quota_bytes, is_disk_almost_full }
    }

    /// Takes the room for an Event.
    pub fn take(&mut self, bytes: u64) -> Result<(), NoRoomForEvents> {
        if self.is_disk_almost_full {
            return Err(NoRoomForEvents::Disk);
        }
        self.quota_bytes = self.quota_bytes.checked_sub(bytes).ok_or(NoRoomForEvents::Quota)?;
        Ok(())
    }
}

/// Tells the operator of a rejected Event, of which its sender only logs the error.
pub fn report_rejection(reason: &str) {
    static WARNINGS: Throttle = Throttle::new(WARNING_INTERVAL);

    metrics::counter!("kuorum_events_rejected_total").increment(1);
    if let Some(suppressed) = WARNINGS.admit() {
        tracing::warn!(suppressed, "{reason}. `kuorum ctl usage` shows what fills the store");
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn events_stop_before_the_quota_and_the_reserve_of_the_disk() {
        let mut room = EventRoom::new(10, 200, 100);
        assert_matches!(room.take(6), Ok(()));
        assert_matches!(room.take(6), Err(NoRoomForEvents::Quota));
        assert_matches!(room.take(4), Ok(()));

        assert_matches!(EventRoom::new(10, 199, 100).take(1), Err(NoRoomForEvents::Disk));
    }
}
