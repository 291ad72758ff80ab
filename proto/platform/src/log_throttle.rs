//! Limits how often a recurring event is logged.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Lets one event through per interval, and counts the others.
pub struct Throttle {
    interval: Duration,
    state: Mutex<State>,
}

struct State {
    last_admitted: Option<Instant>,
    /// The events since `last_admitted`.
    suppressed: u64,
}

impl Throttle {
    pub const fn new(interval: Duration) -> Self {
        Self {
            interval,
            state: Mutex::new(State { last_admitted: None, suppressed: 0 }),
        }
    }

    /// Records an event. If it should be logged, returns how many were suppressed before it.
    pub fn admit(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.last_admitted.is_some_and(|last| last.elapsed() < self.interval) {
            state.suppressed += 1;
            return None;
        }

        state.last_admitted = Some(Instant::now());
        Some(std::mem::take(&mut state.suppressed))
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
