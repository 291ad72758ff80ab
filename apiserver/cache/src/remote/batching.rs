//! Lets concurrent requests share a message to the store. A round among the members costs several times as much as the
//! work for one more transaction or reader in it. A message therefore collects the requests that arrive while a round
//! is in flight. At high rates, it also waits briefly for those that are likely to come.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// With fewer concurrent requests, none waits. A sequential client is thus not slowed down by an occasional other one.
const CONCURRENCY_MIN: usize = 3;
/// No message waits for more requests than this. More would save little, and leave the store idle meanwhile.
const BATCH_ENOUGH: usize = 8;
/// The rate is high if requests are closer together than this on average: above 555 a second. Below that, a wait would
/// add more to the latency than a round takes, to save a small part of a core.
const HIGH_RATE_GAP: Duration = Duration::from_micros(1800);
/// This many requests may arrive ahead of that rate by chance, before the rate counts as high.
const BURST: u32 = 16;
/// No more than this many are remembered, so that the waits end soon after the load does.
const BURST_MAX: u32 = 48;

/// Expects as many requests for the next message as were outstanding at once since the last one.
#[derive(Default)]
pub(super) struct Batcher {
    concurrency: usize,
    /// A leaky bucket: each request adds [`HIGH_RATE_GAP`], and time drains it.
    bucket: Duration,
    arrived_at: Option<Instant>,
    sent_at: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Batcher {
    /// Records a new request. `outstanding` counts all that are waiting or in flight.
    pub fn record_arrival(&mut self, outstanding: usize) {
        self.concurrency = self.concurrency.max(outstanding);
        let now = Instant::now();
        let gap = self.arrived_at.replace(now).map_or(Duration::ZERO, |previous| now - previous);
        self.bucket = (self.bucket.saturating_sub(gap) + HIGH_RATE_GAP).min(HIGH_RATE_GAP * BURST_MAX);
    }

    /// Records that a message is sent.
    pub fn record_send(&mut self, outstanding: usize) {
        self.concurrency = outstanding;
        self.sent_at = Some(Instant::now());
        self.timer = None;
    }

    pub fn sent_at(&self) -> Option<Instant> {
        self.sent_at
    }

    /// Returns whether no more than the `waiting` requests are worth waiting for.
    pub fn is_complete(&self, waiting: usize, in_flight: usize) -> bool {
        let may_wait = in_flight > 0 || self.bucket > HIGH_RATE_GAP * BURST;
        !may_wait || self.concurrency < CONCURRENCY_MIN || waiting >= self.concurrency.min(BATCH_ENOUGH)
    }

    /// Is ready once `interval` has passed since the last message.
    pub fn poll_elapsed(&mut self, cx: &mut Context<'_>, interval: Duration) -> Poll<()> {
        let due = self.sent_at.map(|sent_at| sent_at + interval);
        match due.filter(|until| Instant::now() < *until) {
            Some(until) => self.timer.get_or_insert_with(|| Box::pin(sleep_until(until))).as_mut().poll(cx),
            None => Poll::Ready(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const TICK: Duration = Duration::from_micros(100);
    const INTERVAL: Duration = Duration::from_millis(6);
    const REQUESTS: usize = 3000;

    #[derive(Debug)]
    struct Outcome {
        median: Duration,
        messages: usize,
    }

    /// Sends requests to a store whose rounds take 2 ms and may overlap. In each tick, `arrives` gets the number of
    /// outstanding requests. With an `interval` of zero, nothing waits.
    async fn simulate(batcher: &mut Batcher, interval: Duration, mut arrives: impl FnMut(usize) -> bool) -> Outcome {
        let mut waiting = Vec::new();
        let mut in_flight = Vec::new();
        let mut latencies = Vec::new();
        let mut messages = 0;

        while latencies.len() < REQUESTS {
            tokio::time::advance(TICK).await;
            let now = Instant::now();
            in_flight.retain(|done| *done > now);
            if arrives(waiting.len() + in_flight.len()) {
                waiting.push(now);
                batcher.record_arrival(waiting.len() + in_flight.len());
            }

            let is_due = batcher.is_complete(waiting.len(), in_flight.len())
                || poll_fn(|cx| batcher.poll_elapsed(cx, interval)).now_or_never().is_some();
            if is_due && !waiting.is_empty() {
                let done = now + 20 * TICK;
                in_flight.extend(waiting.iter().map(|_| done));
                latencies.extend(waiting.drain(..).map(|arrived| done - arrived));
                batcher.record_send(in_flight.len());
                messages += 1;
            }
        }

        latencies.sort();
        Outcome { median: latencies[REQUESTS / 2], messages }
    }

    fn independent(per_second: u32) -> impl FnMut(usize) -> bool {
        let mut random = StdRng::seed_from_u64(1);
        move |_| random.random_bool((TICK * per_second).as_secs_f64())
    }

    #[tokio::test(start_paused = true)]
    async fn waits_add_at_most_a_tenth_to_the_median_at_moderate_rates_even_after_a_flood() {
        for rate in [50, 200, 500] {
            let mut batcher = Batcher::default();
            simulate(&mut batcher, INTERVAL, independent(5000)).await;
            let batched = simulate(&mut batcher, INTERVAL, independent(rate)).await;
            let immediate = simulate(&mut batcher, Duration::ZERO, independent(rate)).await;
            assert!(batched.median <= immediate.median * 11 / 10, "{rate}/s: {batched:?}, {immediate:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_writes_of_5000_nodes_and_of_eight_busy_clients_share_messages() {
        let nodes = simulate(&mut Batcher::default(), INTERVAL, independent(820)).await;
        assert!(nodes.messages < REQUESTS * 2 / 5, "{nodes:?}");
        let clients = simulate(&mut Batcher::default(), INTERVAL, |outstanding| outstanding < 8).await;
        assert!(clients.messages < REQUESTS / 7, "{clients:?}");
    }

    #[test]
    fn a_message_waits_only_for_requests_that_were_concurrent() {
        let mut batcher = Batcher::default();
        batcher.record_arrival(2);
        assert!(batcher.is_complete(1, 1));
        batcher.record_arrival(3);
        batcher.record_arrival(1);
        assert!(!batcher.is_complete(2, 1) && batcher.is_complete(3, 1));

        batcher.record_arrival(128);
        assert!(!batcher.is_complete(BATCH_ENOUGH - 1, 1) && batcher.is_complete(BATCH_ENOUGH, 1));
        batcher.record_send(1);
        assert!(batcher.is_complete(1, 1), "the others did not come");
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_an_interval_after_the_last_message() {
        let mut batcher = Batcher::default();
        let hour = Duration::from_secs(3600);
        assert!(poll_fn(|cx| batcher.poll_elapsed(cx, hour)).now_or_never().is_some(), "the first message");
        batcher.record_send(8);
        assert!(poll_fn(|cx| batcher.poll_elapsed(cx, hour)).now_or_never().is_none());
        batcher.record_send(8);
        poll_fn(|cx| batcher.poll_elapsed(cx, Duration::from_millis(1))).await;
    }
}
