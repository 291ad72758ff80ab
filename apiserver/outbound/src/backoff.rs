//! The delays between the attempts of a call.

use std::time::Duration;

/// A retry policy. The default is kube-apiserver's: five attempts, an initial delay of 500 ms, a factor of 1.5 and 20%
/// jitter. Upstream: `DefaultRetryBackoffWithInitialDelay`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub initial_delay: Duration,
    pub factor: f64,
    /// The total number of attempts. At least one is made.
    pub attempts: usize,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff {
            initial_delay: Duration::from_millis(500),
            factor: 1.5,
            attempts: 5,
        }
    }
}

/// The maximum random fraction that is added to a delay.
const JITTER: f64 = 0.2;

impl Backoff {
    /// A single attempt.
    pub(crate) const NONE: Backoff = Backoff { initial_delay: Duration::ZERO, factor: 1.0, attempts: 1 };

    /// Returns the delay before each retry.
    pub(crate) fn delays(self) -> impl Iterator<Item = Duration> {
        std::iter::successors(Some(self.initial_delay), move |delay| Some(delay.mul_f64(self.factor)))
            .take(self.attempts.saturating_sub(1))
            .map(|delay| delay.mul_f64(1.0 + JITTER * rand::random::<f64>()))
    }
}
