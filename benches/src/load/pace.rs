//! Request pacing: each request starts immediately (closed loop) or on a schedule (open loop), until the run ends.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The request schedule, shared by all workers of a run.
pub struct Pace {
    start: Instant,
    next: AtomicU64,
    /// 0 means unlimited.
    requests_max: u64,
    until: Option<Instant>,
    /// The time between scheduled starts, or `None` in the closed loop.
    interval: Option<Duration>,
    /// The latest scheduled start, if the intervals are random.
    arrival: Option<Mutex<Instant>>,
}

/// One request to send.
pub struct Ticket {
    /// The request's sequence number across all workers.
    pub number: u64,
    /// The start of the latency measurement. In the open loop this is the scheduled start, which avoids coordinated
    /// omission when the server stalls.
    pub due: Instant,
}

impl Pace {
    pub fn new(requests: u64, seconds: f64, rate: f64) -> Pace {
        let start = Instant::now();
        Pace {
            start,
            next: AtomicU64::new(0),
            requests_max: requests,
            until: (requests == 0).then(|| start + Duration::from_secs_f64(seconds)),
            interval: (rate > 0.0).then(|| Duration::from_secs_f64(1.0 / rate)),
            arrival: None,
        }
    }

    /// Makes the requests arrive independently of each other, at the same mean rate.
    pub fn poisson(self) -> Pace {
        Pace { arrival: Some(Mutex::new(self.start)), ..self }
    }

    /// Waits until the next request is due and returns its ticket, or `None` at the end of the run.
    pub async fn ticket(&self) -> Option<Ticket> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if self.requests_max > 0 && number >= self.requests_max {
            return None;
        }

        let due = self.schedule(number);
        if self.until.is_some_and(|until| due >= until) {
            return None;
        }

        let delay = due.saturating_duration_since(Instant::now());
        if delay.is_zero() {
            return Some(Ticket { number, due });
        }
        if self.arrival.is_some() {
            // Tokio's timers have millisecond resolution, which would bunch the arrivals and exceed their latency.
            tokio::task::spawn_blocking(move || std::thread::sleep(delay)).await.ok()?;
            return Some(Ticket { number, due: Instant::now() });
        }

        tokio::time::sleep_until(due.into()).await;
        Some(Ticket { number, due })
    }

    fn schedule(&self, number: u64) -> Instant {
        let Some(interval) = self.interval else { return Instant::now() };
        let Some(arrival) = &self.arrival else {
            return self.start + interval.mul_f64(number as f64);
        };
        let mut arrival = arrival.lock();
        *arrival += interval.mul_f64(-f64::ln(rand::random_range(f64::EPSILON..1.0)));
        *arrival
    }
}
