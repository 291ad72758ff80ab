//! Holds back the next log entry while earlier ones are in flight, so that the transactions that arrive meanwhile share
//! it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::oneshot;

/// How many entries hold back the next one. A small number makes batches form, and more than one keeps the disk and the
/// network busy concurrently.
const BATCHING_ENTRIES: usize = 2;
/// A small entry holds back others only for this long, so that no write between zones waits for another's round trip.
const BATCHING_TIME: Duration = Duration::from_millis(4);
/// A larger entry holds them back until it is applied, so that a flood waits in the fair queue and not in the log.
const SMALL_ENTRY_BYTES: usize = 64 << 10;

/// The latest entries. Each future resolves when its entry no longer holds back others. It is polled only while there
/// are enough of them to do so, so a lone write starts no timer.
#[derive(Default)]
pub(super) struct Batching(FuturesUnordered<BoxFuture<'static, ()>>);

/// Dropping it tells [`Batching`] that an entry has its outcome.
pub(super) struct Undecided {
    _sender: oneshot::Sender<()>,
}

impl Batching {
    /// Resolves when the next entry may be proposed.
    pub(super) async fn wait_for_turn(&mut self) {
        while self.0.len() >= BATCHING_ENTRIES {
            self.0.next().await;
        }
    }

    /// Records that an entry of `size` bytes has been proposed.
    pub(super) fn record_proposal(&mut self, size: usize) -> Undecided {
        let (sender, decided) = oneshot::channel();
        let released = if size <= SMALL_ENTRY_BYTES {
            tokio::time::timeout(BATCHING_TIME, decided).map(drop).boxed()
        } else {
            decided.map(drop).boxed()
        };
        self.0.push(released);
        Undecided { _sender: sender }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn small_entries_hold_back_the_next_one_briefly() {
        let mut batching = Batching::default();
        let started = Instant::now();

        let _first = batching.record_proposal(SMALL_ENTRY_BYTES);
        batching.wait_for_turn().await;
        assert_eq!(started.elapsed(), Duration::ZERO);

        let _second = batching.record_proposal(SMALL_ENTRY_BYTES);
        batching.wait_for_turn().await;
        assert_eq!(started.elapsed(), BATCHING_TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn large_entries_hold_back_the_next_one_until_an_outcome() {
        let mut batching = Batching::default();
        let _first = batching.record_proposal(SMALL_ENTRY_BYTES + 1);
        let second = batching.record_proposal(SMALL_ENTRY_BYTES + 1);
        assert_eq!(timeout(100 * BATCHING_TIME, batching.wait_for_turn()).await.ok(), None);

        drop(second);
        assert_eq!(batching.wait_for_turn().now_or_never(), Some(()));
    }
}
