//! Tracks when a fence last succeeded, and derives request timeouts from that. Without a quorum, every request
//! fails in bounded time regardless of its own deadline. A request that waits behind bulk data does not.

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// How long a request waits for a leader: longer than an election, shorter than a client's timeout. No response for
/// this long counts as quorum loss.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The shorter wait after quorum loss. Allows one more attempt on each member.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a fence may wait while no member responds at all. Members do respond during an election, so this need not
/// outlast one. It is kube-apiserver's `--etcd-readycheck-timeout`.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// After this long without a fence, the caches count as stale.
const STALE_AFTER: Duration = Duration::from_secs(10);
/// After this long without a fence, one probes for a quorum. An idle front-end thus costs one round per second.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Shared by fences and transactions.
pub(crate) struct LeaderContact {
    /// When a fence was last acknowledged. A decided transaction does not count, because reads may fail meanwhile.
    last: Mutex<Instant>,
    /// When bulk data last arrived, or a member last said that it is busy with a large transaction.
    progress: Mutex<Option<Instant>>,
    /// When any member last reported its status.
    last_status: Mutex<Instant>,
}

impl LeaderContact {
    pub fn new() -> Self {
        let now = Instant::now();
        LeaderContact {
            last: Mutex::new(now),
            progress: Mutex::default(),
            last_status: Mutex::new(now),
        }
    }

    /// Records an acknowledged fence.
    pub fn record(&self) {
        *self.last.lock() = Instant::now();
    }

    pub fn elapsed(&self) -> Duration {
        self.last.lock().elapsed()
    }

    /// Whether the quorum is lost, as far as this front-end can tell.
    pub fn is_lost(&self) -> bool {
        self.elapsed() > LEADER_TIMEOUT
    }

    pub fn record_status(&self) {
        *self.last_status.lock() = Instant::now();
    }

    /// Whether this front-end reaches no member, given how long a fence has `waited`.
    pub fn is_cut_off(&self, waited: Duration) -> bool {
        waited.min(self.last_status.lock().elapsed()).min(self.since_progress()) > CUT_OFF_AFTER
    }

    pub fn is_stale(&self) -> bool {
        self.elapsed() > STALE_AFTER
    }

    pub fn record_progress(&self) {
        *self.progress.lock() = Some(Instant::now());
    }

    pub fn since_progress(&self) -> Duration {
        self.progress.lock().map_or(Duration::MAX, |at| at.elapsed())
    }

    /// Waits for `response` until `deadline`, but only while the store shows signs of life: bulk data, or whatever
    /// `last_result` returns the time of.
    pub async fn unless_silent<T>(
        &self,
        deadline: Instant,
        last_result: impl Fn() -> Option<Instant>,
        mut response: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        let mut until = deadline.min(Instant::now() + self.timeout());
        loop {
            if let Ok(response) = tokio::time::timeout_at(until, &mut response).await {
                return Some(response);
            }

            let heard_at = last_result().max(*self.progress.lock())?;
            let extended = deadline.min(heard_at + LEADER_TIMEOUT);
            if extended <= until {
                return None;
            }
            until = extended;
        }
    }

    /// Returns how long a new request should wait for a leader.
    pub fn timeout(&self) -> Duration {
        timeout_after(self.elapsed())
    }
}

fn timeout_after(silence: Duration) -> Duration {
    if silence > LEADER_TIMEOUT {
        LEADERLESS_TIMEOUT
    } else {
        LEADER_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_shorter_after_quorum_loss() {
        assert_eq!(timeout_after(Duration::ZERO), LEADER_TIMEOUT);
        assert_eq!(timeout_after(LEADER_TIMEOUT), LEADER_TIMEOUT);
        assert_eq!(timeout_after(LEADER_TIMEOUT + Duration::from_millis(1)), LEADERLESS_TIMEOUT);
        const { assert!(PROBE_INTERVAL.as_millis() * 2 < LEADER_TIMEOUT.as_millis()) };
    }
}
