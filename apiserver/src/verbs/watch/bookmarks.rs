//! When a watch sends bookmarks. Those of one connection are due together, so that they can share a write.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use tokio::time::{Duration, Instant, Sleep, sleep_until};

/// Interval between bookmarks on an idle watch.
const INTERVAL: Duration = Duration::from_secs(60);
/// A watch skips its connection's turn if that comes sooner than this.
const DELAY_MIN: Duration = Duration::from_secs(10);
/// The last bookmark is sent this long before the timeout, so that the client can resume from it.
const LAST_BEFORE_END: Duration = Duration::from_secs(2);

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

pub(super) struct BookmarkTimer {
    /// The connection's turns are whole intervals after this.
    first_turn: Instant,
    end: Instant,
    sleep: Pin<Box<Sleep>>,
}

impl BookmarkTimer {
    /// Creates the timer of a watch that times out at `end`.
    pub fn new(client_address: SocketAddr, end: Instant) -> Self {
        // The address gives all watches of a connection the same phase, and spreads the connections over the interval.
        let mut hasher = DefaultHasher::new();
        client_address.hash(&mut hasher);
        let first_turn = *ORIGIN + Duration::from_millis(hasher.finish() % INTERVAL.as_millis() as u64);
        BookmarkTimer {
            first_turn,
            end,
            sleep: Box::pin(sleep_until(next_due(first_turn, end))),
        }
    }

    pub fn poll_tick(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.sleep.as_mut().poll(cx));
        self.sleep.as_mut().reset(next_due(self.first_turn, self.end));
        Poll::Ready(())
    }
}

/// Returns the connection's next turn, or a moment shortly before the timeout if that is sooner.
fn next_due(first_turn: Instant, end: Instant) -> Instant {
    let now = Instant::now();
    let intervals = (now + DELAY_MIN)
        .saturating_duration_since(first_turn)
        .as_nanos()
        .div_ceil(INTERVAL.as_nanos());
    let turn = first_turn + INTERVAL * intervals as u32;

    match end.checked_sub(LAST_BEFORE_END) {
        Some(last) if last > now => turn.min(last),
        _ => turn,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn due(port: u16, end: Instant) -> Instant {
        BookmarkTimer::new(([127, 0, 0, 1], port).into(), end).sleep.deadline()
    }

    #[tokio::test]
    async fn watches_of_one_connection_are_due_together_and_connections_are_spread() {
        let end = Instant::now() + 10 * INTERVAL;
        let phase = |port| (due(port, end) - *ORIGIN).as_nanos() % INTERVAL.as_nanos();
        assert_eq!([1; 18].into_iter().map(phase).collect::<HashSet<_>>().len(), 1);
        assert!((0..100).map(phase).collect::<HashSet<_>>().len() > 90);
        assert!((0..100).all(|port| due(port, end) <= Instant::now() + INTERVAL + DELAY_MIN));
    }
}
