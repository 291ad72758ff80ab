//! Runs each stream of an HTTP/2 connection as a task, and detects when the connection is idle.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::rt::Executor;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::outgoing::resettable;

/// hyper's executor for one connection.
#[derive(Clone, Default)]
pub struct Streams(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    started: usize,
    open: usize,
    /// When the last open stream ended.
    idle_since: Option<Instant>,
}

/// Counts as an open stream until it is dropped.
struct OpenStreamGuard(Streams);

impl Streams {
    /// How many streams the client has opened so far.
    pub fn started(&self) -> usize {
        self.0.lock().started
    }

    /// Resolves when no stream has been open for `timeout`, counted from this call at the earliest.
    pub async fn idle_for(&self, timeout: Duration) {
        let mut deadline = Instant::now() + timeout;
        loop {
            tokio::time::sleep_until(deadline).await;
            let counts = self.0.lock();
            let now = Instant::now();
            let idle_since = if counts.open > 0 { Some(now) } else { counts.idle_since };
            match idle_since {
                Some(since) if since + timeout > now => deadline = since + timeout,
                _ => return,
            }
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        {
            let mut counts = self.0.lock();
            counts.started += 1;
            counts.open += 1;
        }

        let open = OpenStreamGuard(self.clone());
        // An async block would hold the stream's future twice.
        tokio::spawn(resettable(stream).map(move |()| drop(open)));
    }
}

impl Drop for OpenStreamGuard {
    fn drop(&mut self) {
        let mut counts = self.0.0.lock();
        counts.open -= 1;
        if counts.open == 0 {
            counts.idle_since = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn a_connection_is_idle_only_after_its_last_stream() {
        let streams = Streams::default();
        let started = Instant::now();
        streams.idle_for(TIMEOUT).await;
        assert!(started.elapsed() >= TIMEOUT);

        let started = Instant::now();
        streams.execute(tokio::time::sleep(TIMEOUT * 3));
        streams.execute(async {});
        streams.idle_for(TIMEOUT).await;
        assert!(started.elapsed() >= TIMEOUT * 4);
        assert_eq!(streams.started(), 2);
    }
}
