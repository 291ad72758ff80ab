//! The adaptive `Retry-After` value: it grows while a level keeps rejecting requests and shrinks afterwards.
//!
//! Over a window as long as the current value, the value doubles (at most once) if at least three requests per second
//! were rejected, and drops by one second if fewer than one was. It stays between 1 and 32 seconds, as in
//! kube-apiserver.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::{Nanos, SECOND};

const SECONDS_MAX: u64 = 32;

/// Tracks the rejections of one level. Upstream: `DroppedRequestsTracker`.
#[derive(Debug, Default)]
pub(crate) struct RetryAfter(Mutex<RejectionHistory>);

#[derive(Debug)]
struct RejectionHistory {
    /// The recent seconds that had rejections, oldest first.
    history: VecDeque<PastSecond>,
    /// The second that `rejected` counts.
    current: u64,
    rejected: u64,
    /// The value of `Retry-After`.
    seconds: u64,
    /// The second in which `seconds` was last doubled.
    last_raised: Option<u64>,
}

#[derive(Debug)]
struct PastSecond {
    second: u64,
    rejected: u64,
}

impl Default for RejectionHistory {
    fn default() -> Self {
        RejectionHistory {
            history: VecDeque::new(),
            current: 0,
            rejected: 0,
            seconds: 1,
            last_raised: None,
        }
    }
}

impl RetryAfter {
    /// Records a rejection and returns the `Retry-After` value in seconds.
    pub fn record_rejection(&self, now: Nanos) -> u32 {
        let mut state = self.0.lock();
        state.record(now / SECOND);
        state.seconds as u32
    }
}

impl RejectionHistory {
    fn record(&mut self, second: u64) {
        if second == self.current {
            self.rejected += 1;
            return;
        }
        if self.rejected > 0 {
            self.history
                .push_back(PastSecond { second: self.current, rejected: self.rejected });
        }

        while self
            .history
            .front()
            .is_some_and(|past| second.saturating_sub(past.second) > SECONDS_MAX)
        {
            self.history.pop_front();
        }

        self.current = second;
        self.rejected = 1;
        let recent = self
            .history
            .iter()
            .filter(|past| second.saturating_sub(past.second) <= self.seconds);

        let rejected: u64 = recent.map(|past| past.rejected).sum();
        let cooled_down = self
            .last_raised
            .is_none_or(|past_second| second.saturating_sub(past_second) >= self.seconds);
        if cooled_down && rejected >= 3 * self.seconds {
            self.seconds = (self.seconds * 2).min(SECONDS_MAX);
            self.last_raised = Some(second);
        } else if rejected < self.seconds && self.seconds > 1 {
            self.seconds -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grows_during_a_flood_and_shrinks_afterwards() {
        let retry = RetryAfter::default();
        let mut values = Vec::new();
        for second in 0..40 {
            for _ in 0..200 {
                values.push(retry.record_rejection(second * SECOND));
            }
        }
        assert!(values.is_sorted(), "the value never decreases during a flood");
        assert_eq!((values[0], values.last().copied()), (1, Some(32)));

        // Occasional rejections.
        let after: Vec<u32> = (1..60).map(|i| retry.record_rejection((100 + i * 40) * SECOND)).collect();
        assert!(after.is_sorted_by(|a, b| a >= b), "{after:?}");
        assert_eq!(after.last(), Some(&1));
    }

    #[test]
    fn isolated_rejection_returns_one_second() {
        let retry = RetryAfter::default();
        assert_eq!(retry.record_rejection(5 * SECOND), 1);
        assert_eq!(retry.record_rejection(6 * SECOND), 1);
    }
}
