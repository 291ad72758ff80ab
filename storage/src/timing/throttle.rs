//! Limits how often a recurring event is logged.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Lets one event through per interval, and counts the others.
pub struct Throttle {
    interval: Duration,
    /// When the last event was let through, and how many were suppressed since.
    state: Mutex<(Option<Instant>, u64)>,
}

impl Throttle {
    pub fn new(interval: Duration) -> Self {
        Self { interval, state: Mutex::default() }
    }

    /// Records an event. If it should be logged, returns how many were suppressed before it.
    pub fn admit(&self) -> Option<u64> {
        let (last, suppressed) = &mut *self.state.lock();
        if last.is_some_and(|last| last.elapsed() < self.interval) {
            *suppressed += 1;
            return None;
        }
        *last = Some(Instant::now());
        Some(std::mem::take(suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_events_are_counted_for_the_next_one() {
        let mut throttle = Throttle::new(Duration::MAX);
        assert_eq!([throttle.admit(), throttle.admit(), throttle.admit()], [Some(0), None, None]);
        throttle.interval = Duration::ZERO;
        assert_eq!([throttle.admit(), throttle.admit()], [Some(2), Some(0)]);
    }
}
