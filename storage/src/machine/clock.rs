//! The store's logical time, used for key expiry. It is the time elapsed on the leaders' monotonic clocks, so wall
//! clock settings have no effect.
//!
//! Each command carries the leader's store time, and a replica's time never goes backwards. A follower records the time
//! of the last command and when it applied it, and continues from there if it becomes leader. Store time does not
//! advance while no member runs.

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::timing::wall_clock_ms;

/// One member's view of the store's time.
#[derive(Debug)]
pub struct Clock(Mutex<Anchor>);

/// The store time was `time_ms` at the local instant `at`.
#[derive(Debug)]
struct Anchor {
    time_ms: u64,
    at: Instant,
    /// An added offset: the wall clock time while the state has no time yet, and time skipped by tests.
    offset_ms: u64,
}

impl Anchor {
    fn starting_now(time_ms: u64) -> Self {
        Self { time_ms, at: Instant::now(), offset_ms: 0 }
    }

    fn now_ms(&self) -> u64 {
        self.time_ms
            .saturating_add(self.at.elapsed().as_millis() as u64)
            .saturating_add(self.offset_ms)
    }
}

impl Clock {
    /// Continues from the persisted time. An empty store starts at the wall clock time, to keep the values readable.
    pub fn new(time_ms: u64) -> Self {
        let offset_ms = if time_ms == 0 { wall_clock_ms() } else { 0 };
        Self(Mutex::new(Anchor { offset_ms, ..Anchor::starting_now(time_ms) }))
    }

    /// Returns the store time in milliseconds. Only differences between values are meaningful.
    pub fn now_ms(&self) -> u64 {
        self.0.lock().now_ms()
    }

    /// Adopts the time of an applied command. This member's own commands are ignored unless they are ahead of the
    /// clock, as during replay after a restart.
    pub fn observe(&self, time_ms: u64, is_own: bool) {
        let mut anchor = self.0.lock();
        // Not every command has a time.
        if time_ms > anchor.time_ms && (!is_own || time_ms > anchor.now_ms()) {
            *anchor = Anchor::starting_now(time_ms);
        }
    }

    /// Resets the clock after a snapshot was installed.
    pub fn reset(&self, time_ms: u64) {
        *self.0.lock() = Anchor::starting_now(time_ms);
    }

    /// Advances the clock by `time`.
    #[cfg(test)]
    pub fn advance(&self, time: std::time::Duration) {
        self.0.lock().offset_ms += time.as_millis() as u64;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn follower_adopts_leader_time_and_leader_keeps_its_own() {
        let clock = Clock::new(5 * HOUR_MS);
        clock.advance(Duration::from_secs(3600));
        clock.observe(5 * HOUR_MS, false);
        assert!(clock.now_ms() >= 6 * HOUR_MS, "a command without a time of its own");

        clock.observe(5 * HOUR_MS + 1, true);
        assert!(clock.now_ms() >= 6 * HOUR_MS, "its own command was proposed an hour ago");
        clock.observe(5 * HOUR_MS + 1, false);
        assert!(clock.now_ms() < 6 * HOUR_MS, "another leader's time is adopted");
        clock.observe(9 * HOUR_MS, true);
        assert!(clock.now_ms() >= 9 * HOUR_MS, "replayed after a restart");
    }

    #[test]
    fn new_member_adopts_cluster_time() {
        let clock = Clock::new(0);
        assert!(clock.now_ms() > 9 * HOUR_MS, "an empty store starts at the wall clock time");
        clock.observe(HOUR_MS, false);
        assert!(clock.now_ms() < 2 * HOUR_MS);
    }
}
