//! Ends the polls on blocking threads before the runtime shuts down.
//!
//! tokio waits only for its workers before it stops its timers. A poll on another thread would then panic at the next
//! timer that it touches.

use std::task::Poll;
use std::time::Duration;

use tokio_util::task::TaskTracker;

/// A poll that hangs on a disk must not keep the process alive.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The polls that are in progress on blocking threads.
#[derive(Clone, Default)]
pub struct BlockingPolls(TaskTracker);

impl BlockingPolls {
    /// Calls `poll`. After [`BlockingPolls::stop`], its task stays pending instead, until the runtime drops it.
    pub fn track<T>(&self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        // The token comes first, so that `stop` either waits for this poll or prevents it.
        let _in_progress = self.0.token();
        if self.0.is_closed() { Poll::Pending } else { poll() }
    }

    /// Prevents further polls, and waits for those in progress.
    pub async fn stop(&self) {
        self.0.close();
        if tokio::time::timeout(WAIT_MAX, self.0.wait()).await.is_err() {
            tracing::warn!(tasks = self.0.len(), "stopping without waiting for blocked tasks");
        }
    }
}
