//! When failed keys are retried: after an exponential back-off for each key, and within a rate limit for all of them.
//!
//! The rates are those of client-go's `DefaultControllerRateLimiter`. There, 10,000 keys that always fail delay every
//! other retry by a quarter of an hour, and so does an outage. Here, the key with the fewest failures goes first, and a
//! retry that succeeds does not count against the limit.

use std::sync::Arc;
use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use kuorum_platform::token_bucket::TokenBucket;
use tokio::time::Instant;

use super::timers::Timers;

const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The number of failures with which the back-off reaches its maximum.
const BACKOFF_STEPS: usize = 14;

/// The token bucket allows ten retries a second, and a hundred at once.
const TOKENS_PER_SECOND: f64 = 10.0;
const TOKENS_MAX: u32 = 100;

/// Returns the delay after this many failures in a row.
pub fn backoff(failures: usize) -> Duration {
    let mut backoff = Backoff::doubling(BACKOFF_MIN, BACKOFF_MAX);
    for _ in 0..step(failures) {
        backoff.grow();
    }
    backoff.delay()
}

fn step(failures: usize) -> usize {
    failures.clamp(1, BACKOFF_STEPS) - 1
}

/// The keys that wait for a retry.
pub struct Retries {
    by_step: [Timers; BACKOFF_STEPS],
    tokens: TokenBucket,
}

impl Retries {
    pub fn new(now: Instant) -> Self {
        Retries {
            by_step: Default::default(),
            tokens: TokenBucket::new(TOKENS_PER_SECOND, TOKENS_MAX, now),
        }
    }

    pub fn add(&mut self, key: Arc<str>, failures: usize, now: Instant) {
        self.by_step[step(failures)].set(key, now + backoff(failures));
    }

    pub fn cancel(&mut self, key: &str) {
        self.by_step.iter_mut().for_each(|timers| timers.cancel(key));
    }

    pub fn next_due(&self, now: Instant) -> Option<Instant> {
        let backoff_ends = self.by_step.iter().filter_map(Timers::next_due).min()?;
        Some(backoff_ends.max(now + self.tokens.time_to_next_token(now)))
    }

    /// Returns a key whose back-off has ended, and takes a token for it.
    pub fn pop_due(&mut self, now: Instant) -> Option<Arc<str>> {
        if !self.tokens.try_take(now) {
            return None;
        }

        let key = self.by_step.iter_mut().find_map(|timers| timers.pop_due(now));
        if key.is_none() {
            self.tokens.put_back();
        }
        key
    }

    pub fn return_token(&mut self) {
        self.tokens.put_back();
    }
}
