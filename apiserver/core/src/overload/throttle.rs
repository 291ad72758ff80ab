//! Slows a very large response down while other tasks wait for a worker. At full speed, it takes a whole core.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::fairness::queue_deadline;
use super::shedding::Shedding;

/// This much is sent too quickly to cause a backlog.
const UNTHROTTLED_BYTES: usize = 64 << 20;
/// A pause after each of these leaves 25 MiB a second.
const BURST_BYTES: usize = 1 << 20;
const PAUSE: Duration = Duration::from_millis(40);

pub struct Throttle {
    shedding: Arc<Shedding>,
    /// Later pauses could keep the response from completing.
    until: Instant,
    bytes_left: usize,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Throttle {
    pub fn new(shedding: Arc<Shedding>, deadline: Instant) -> Self {
        Throttle { shedding, until: queue_deadline(deadline), bytes_left: UNTHROTTLED_BYTES, pause: None }
    }

    /// Ready when the next part may be generated.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }

    pub fn record_sent(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        if self.bytes_left == 0 {
            self.bytes_left = BURST_BYTES;
            self.pause = (self.shedding.is_congested() && Instant::now() < self.until).then(|| Box::pin(sleep(PAUSE)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_very_large_response_pauses_and_for_a_quarter_of_its_timeout_at_most() {
        for (delay_millis, mebibytes, pauses) in [(0, 1000, 0), (20, 64, 0), (20, 74, 10), (20, 1000, 100)] {
            let (shedding, began) = (Arc::new(Shedding::new(1)), Instant::now());
            shedding.record_delay(Duration::from_millis(delay_millis));
            let mut throttle = Throttle::new(shedding, began + 400 * PAUSE);
            for _ in 0..mebibytes {
                std::future::poll_fn(|cx| throttle.poll_ready(cx)).await;
                throttle.record_sent(1 << 20);
            }
            assert_eq!(began.elapsed(), pauses * PAUSE, "{mebibytes} MiB at a delay of {delay_millis} ms");
        }
    }
}
