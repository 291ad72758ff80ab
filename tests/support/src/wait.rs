//! Polls for a condition, with a timeout and an error that names the condition.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Long enough for the slowest test machine. A passing test never reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Async conditions look at servers in the same process, which costs little.
const ASYNC_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls `condition` until it returns a value.
///
/// # Errors
/// If [`TIMEOUT`] elapses, or if `condition` itself fails.
pub fn until<T>(what: impl Display, condition: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    within(TIMEOUT, what, condition)
}

/// Like [`until`], with a custom timeout for slow conditions.
pub fn within<T>(timeout: Duration, what: impl Display, mut condition: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        if let Some(value) = condition()? {
            return Ok(value);
        }
        if start.elapsed() > timeout {
            bail!("timed out waiting for {what} after {} s", timeout.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Polls an async `condition` until it returns a value. It runs on tokio's clock, so it also works on simulated time.
///
/// # Panics
/// If [`TIMEOUT`] elapses.
pub async fn until_some<T>(what: impl Display, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let poll = async {
        loop {
            match condition().await {
                Some(value) => return value,
                None => tokio::time::sleep(ASYNC_POLL_INTERVAL).await,
            }
        }
    };
    let outcome = tokio::time::timeout(TIMEOUT, poll).await;
    outcome.unwrap_or_else(|_| panic!("timed out waiting for {what} after {} s", TIMEOUT.as_secs()))
}

/// Like [`until_some`], for a condition without a value.
pub async fn until_true(what: impl Display, mut condition: impl AsyncFnMut() -> bool) {
    until_some(what, async || condition().await.then_some(())).await;
}

/// Limits a loop that must not pause between its rounds, for example because a pause would advance simulated time.
pub struct Deadline {
    what: &'static str,
    started: Instant,
}

impl Deadline {
    /// Starts to wait for `what`, on the real clock.
    pub fn start(what: &'static str) -> Self {
        Self { what, started: Instant::now() }
    }

    /// Fails the test if the wait has taken too long.
    ///
    /// # Panics
    /// If [`TIMEOUT`] has elapsed.
    #[track_caller]
    pub fn check(&self) {
        assert!(self.started.elapsed() < TIMEOUT, "timed out waiting for {} after {} s", self.what, TIMEOUT.as_secs());
    }
}
