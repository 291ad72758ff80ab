//! The delays between attempts that keep failing. The caller does the waiting, so that it can also wake for an event.
//!
//! The crate `backon` does not fit: its jitter always adds up to 100 %, and it cannot start over after a success.

use std::time::Duration;

/// A delay that grows exponentially, up to a maximum.
#[derive(Clone, Debug)]
pub struct Backoff {
    initial: Duration,
    factor: f64,
    max: Duration,
    current: Duration,
}

impl Backoff {
    pub fn doubling(initial: Duration, max: Duration) -> Self {
        Backoff { initial, factor: 2.0, max, current: initial }
    }

    /// Returns the delay before the next attempt.
    pub fn delay(&self) -> Duration {
        self.current
    }

    /// Lengthens the delay, after the caller has waited for it.
    pub fn grow(&mut self) {
        self.current = self.current.mul_f64(self.factor).min(self.max);
    }

    /// Returns to the initial delay, after a success.
    pub fn reset(&mut self) {
        self.current = self.initial;
    }

    /// Changes the maximum, from the next call of [`Backoff::grow`] on.
    pub fn set_max(&mut self, max: Duration) {
        self.max = max;
    }
}

/// How a call to a webhook is retried. The default is kube-apiserver's: five attempts, an initial delay of 500 ms, a
/// factor of 1.5 and 20 % jitter. Upstream: `DefaultRetryBackoffWithInitialDelay`.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    pub initial_delay: Duration,
    /// The total number of attempts. At least one is made.
    pub attempts: usize,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy { initial_delay: Duration::from_millis(500), attempts: 5 }
    }
}

impl RetryPolicy {
    /// A single attempt.
    pub const NONE: RetryPolicy = RetryPolicy { initial_delay: Duration::ZERO, attempts: 1 };

    const FACTOR: f64 = 1.5;
    /// The largest random fraction that is added to a delay.
    const JITTER: f64 = 0.2;

    /// Returns the delay before each retry.
    pub fn delays(self) -> impl Iterator<Item = Duration> {
        let mut backoff = Backoff {
            factor: Self::FACTOR,
            ..Backoff::doubling(self.initial_delay, Duration::MAX)
        };
        (1..self.attempts).map(move |_| {
            let delay = backoff.delay();
            backoff.grow();
            delay.mul_f64(1.0 + Self::JITTER * rand::random::<f64>())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_maximum_until_it_is_reset() {
        let mut backoff = Backoff::doubling(Duration::from_millis(5), Duration::from_millis(30));
        for expected in [5, 10, 20, 30, 30] {
            assert_eq!(backoff.delay(), Duration::from_millis(expected));
            backoff.grow();
        }

        backoff.reset();
        assert_eq!(backoff.delay(), Duration::from_millis(5));
    }

    #[test]
    fn a_webhook_is_retried_four_times_with_jitter() {
        let delays: Vec<Duration> = RetryPolicy::default().delays().collect();
        assert_eq!(delays.len(), 4);
        for (delay, micros) in delays.into_iter().zip([500_000, 750_000, 1_125_000, 1_687_500]) {
            let shortest = Duration::from_micros(micros);
            assert!(shortest <= delay && delay <= shortest * 6 / 5, "{delay:?}");
        }

        assert_eq!(RetryPolicy::NONE.delays().count(), 0);
    }
}
