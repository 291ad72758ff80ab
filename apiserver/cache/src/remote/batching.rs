//! Lets concurrent requests share a message to the store. A round among the members costs several times as much as the
//! work for one more transaction or reader in it, so a message waits briefly for requests that are likely to come.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// With fewer concurrent requests, none waits. A sequential client is thus not slowed down by an occasional other one.
const CONCURRENCY_MIN: usize = 3;
/// No message waits for more requests than this. More would save little, and leave the store idle meanwhile.
const BATCH_ENOUGH: usize = 8;

/// Expects as many requests for the next message as were outstanding at once since the last one.
#[derive(Default)]
pub(super) struct Batcher {
    concurrency: usize,
    sent_at: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Batcher {
    /// Records a new request. `outstanding` counts all that are waiting or in flight.
    pub fn record_arrival(&mut self, outstanding: usize) {
        self.concurrency = self.concurrency.max(outstanding);
    }

    /// Records that a message is sent.
    pub fn record_send(&mut self, outstanding: usize) {
        (self.concurrency, self.sent_at, self.timer) = (outstanding, Some(Instant::now()), None);
    }

    pub fn sent_at(&self) -> Option<Instant> {
        self.sent_at
    }

    /// Returns whether no more than the `waiting` requests are worth waiting for.
    pub fn is_complete(&self, waiting: usize) -> bool {
        self.concurrency < CONCURRENCY_MIN || waiting >= self.concurrency.min(BATCH_ENOUGH)
    }

    /// Is ready once `interval` has passed since the last message.
    pub fn poll_elapsed(&mut self, cx: &mut Context<'_>, interval: Duration) -> Poll<()> {
        match self.sent_at.map(|sent_at| sent_at + interval).filter(|until| Instant::now() < *until) {
            Some(until) => self.timer.get_or_insert_with(|| Box::pin(sleep_until(until))).as_mut().poll(cx),
            None => Poll::Ready(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_message_waits_only_for_requests_that_were_concurrent() {
        let mut batcher = Batcher::default();
        batcher.record_arrival(2);
        assert!(batcher.is_complete(1));
        batcher.record_arrival(3);
        batcher.record_arrival(1);
        assert!(!batcher.is_complete(2) && batcher.is_complete(3));
        batcher.record_arrival(128);
        assert!(!batcher.is_complete(BATCH_ENOUGH - 1) && batcher.is_complete(BATCH_ENOUGH));
        batcher.record_send(1);
        assert!(batcher.is_complete(1), "the others did not come");
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_an_interval_after_the_last_message() {
        let (mut batcher, hour) = (Batcher::default(), Duration::from_secs(3600));
        assert!(poll_fn(|cx| batcher.poll_elapsed(cx, hour)).now_or_never().is_some(), "the first message");
        batcher.record_send(8);
        assert!(poll_fn(|cx| batcher.poll_elapsed(cx, hour)).now_or_never().is_none());
        batcher.record_send(8);
        poll_fn(|cx| batcher.poll_elapsed(cx, Duration::from_millis(1))).await;
    }
}
