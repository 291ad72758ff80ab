//! A token bucket, which allows a burst and then a steady rate.
//!
//! It counts the time until it is full again instead of fractions of tokens, so a token is there at exactly the
//! predicted instant.

use std::time::Duration;

use tokio::time::Instant;

/// A lower rate than one token a year counts as that one, so that no duration overflows.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Debug)]
pub struct TokenBucket {
    /// The time in which one token is added.
    interval: Duration,
    burst: u32,
    /// When the last token was taken.
    taken_at: Instant,
    /// How long after `taken_at` the bucket is full.
    refill_time: Duration,
}

impl TokenBucket {
    /// Returns a full bucket of `burst` tokens. Both numbers must be positive.
    pub fn new(tokens_per_second: f64, burst: u32, now: Instant) -> Self {
        let interval = Duration::try_from_secs_f64(1.0 / tokens_per_second).unwrap_or(INTERVAL_MAX);
        TokenBucket {
            interval: interval.min(INTERVAL_MAX),
            burst,
            taken_at: now,
            refill_time: Duration::ZERO,
        }
    }

    /// Returns zero if the bucket has a token.
    pub fn time_to_next_token(&self, now: Instant) -> Duration {
        let refill_of_the_others = self.interval * self.burst.saturating_sub(1);
        self.time_to_full(now).saturating_sub(refill_of_the_others)
    }

    /// Takes a token, and returns whether there was one.
    pub fn try_take(&mut self, now: Instant) -> bool {
        if !self.time_to_next_token(now).is_zero() {
            return false;
        }

        self.refill_time = self.time_to_full(now) + self.interval;
        // Callers that share a bucket may have read the clock in another order than they got its lock.
        self.taken_at = self.taken_at.max(now);
        true
    }

    /// Waits for a token, and takes it.
    pub async fn take(&mut self) {
        while !self.try_take(Instant::now()) {
            tokio::time::sleep(self.time_to_next_token(Instant::now())).await;
        }
    }

    /// Returns a token to the bucket, unless that is full.
    pub fn put_back(&mut self) {
        self.refill_time = self.refill_time.saturating_sub(self.interval);
    }

    fn time_to_full(&self, now: Instant) -> Duration {
        self.refill_time.saturating_sub(now.saturating_duration_since(self.taken_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_empties_the_bucket_which_refills_up_to_its_size() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(10.0, 2, start);
        for now in [start, start + Duration::from_secs(60)] {
            assert!(bucket.try_take(now));
            assert!(bucket.try_take(now));
            assert!(!bucket.try_take(now));
            assert_eq!(bucket.time_to_next_token(now), Duration::from_millis(100));
        }
    }

    #[test]
    fn a_token_that_is_put_back_can_be_taken_again() {
        let now = Instant::now();
        let mut bucket = TokenBucket::new(1.0, 1, now);
        assert!(bucket.try_take(now));

        bucket.put_back();
        bucket.put_back();
        assert!(bucket.try_take(now));
        assert!(!bucket.try_take(now));
    }

    #[test]
    fn an_earlier_reading_of_the_clock_costs_no_token() {
        let earlier = Instant::now();
        let later = earlier + Duration::from_millis(1);
        let mut bucket = TokenBucket::new(1.0, 2, later);
        assert!(bucket.try_take(later));
        assert!(bucket.try_take(earlier));
    }

    #[tokio::test(start_paused = true)]
    async fn taking_waits_for_the_next_token() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(0.5, 1, start);
        bucket.take().await;
        bucket.take().await;
        assert_eq!(start.elapsed(), Duration::from_secs(2));
    }
}
