//! Decides which requests execute, wait or are rejected. `docs/decisions/overload.md` has the model.
//!
//! A request waits only for a resource that it needs, in this order:
//!
//! 1. [`cpu`]: a turn to start, while the CPU is short. Its share depends on its [`priority`].
//! 2. [`fairness`]: its seats. With API Priority and Fairness off, `in_flight` admits or rejects it at once.
//! 3. [`bodies`]: memory, for its body, for the object that it changes, or for those that it reads from the store.
//! 4. [`transfer`]: a turn to send a large response.
//!
//! All but the seats use a [`fair_queue`], which counts by [`owner`]. Once a request runs, [`cpu_isolation`] keeps its
//! long polls from delaying others.

pub mod bodies;
pub mod clients;
pub mod cpu;
pub mod cpu_isolation;
pub mod fair_queue;
pub mod fairness;
mod in_flight;
pub mod owner;
pub mod priority;
pub mod request_counts;
pub mod throttled;
pub mod transfer;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::poll;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_options::Config;
use kuorum_diagnostics::steps::Step;
use kuorum_fairness::Work;
use kuorum_fairness::flow_metrics::FlowMetrics;
use kuorum_schema::request::{Limit, User};
use tokio::time::Instant;

use bodies::BodyMemory;
use clients::ClientMemory;
use cpu::CpuQueues;
use fair_queue::FairQueue;
use fairness::{Classification, Fairness};
use in_flight::InFlight;
use owner::Owner;
use request_counts::RequestCounts;
use throttled::{Outcome, Throttled};

/// The response header that names the [`Limit`] of a 429.
pub const CAUSE_HEADER: http::HeaderName = http::HeaderName::from_static("x-kuorum-throttled");
/// A request that waits longer than this in one queue counts as delayed.
const REPORTED_WAIT_MIN: Duration = Duration::from_millis(75);

/// The queues of one front-end.
pub struct Overload {
    seats: Seats,
    pub cpu: Arc<CpuQueues>,
    pub bodies: BodyMemory,
    pub clients: ClientMemory,
    pub large_responses: FairQueue,
    pub throttled: Throttled,
}

enum Seats {
    InFlight(InFlight),
    Fairness(Fairness),
}

/// A request that asks for seats.
#[derive(Clone, Copy)]
pub struct SeatRequest<'a> {
    pub parts: &'a http::request::Parts,
    pub info: &'a RequestInfo<'a>,
    pub user: &'a Arc<User>,
    pub classification: Option<&'a Classification>,
    pub deadline: Instant,
    /// Estimates the work, given the priority level's maximum seats per request (0 means unlimited).
    pub work: &'a (dyn Fn(u32, &FlowMetrics) -> Work + Sync),
}

/// The request was rejected for lack of capacity.
#[derive(Clone, Copy)]
pub struct Overloaded {
    pub cause: Limit,
    pub retry_after_seconds: u32,
}

impl From<Limit> for Overloaded {
    fn from(cause: Limit) -> Self {
        Overloaded { cause, retry_after_seconds: 1 }
    }
}

/// Seats, which are released on drop.
pub enum Permit {
    /// The request is not subject to a limit.
    NoSeats,
    InFlight(in_flight::Permit),
    Fairness(fairness::Permit),
}

impl Overload {
    pub fn new(config: &Config, cores: usize) -> Self {
        let read_only = config.max_requests_inflight;
        let mutating = config.max_mutating_requests_inflight;
        let seats = if config.enable_priority_and_fairness {
            Seats::Fairness(Fairness::new(read_only.saturating_add(mutating)))
        } else {
            Seats::InFlight(InFlight::new(read_only, mutating))
        };
        Overload {
            seats,
            cpu: Arc::new(CpuQueues::new(cores)),
            bodies: BodyMemory::default(),
            clients: ClientMemory::default(),
            large_responses: transfer::large_responses(cores),
            throttled: Throttled::default(),
        }
    }

    pub async fn acquire_seats(&self, request: &SeatRequest<'_>) -> Result<Permit, Overloaded> {
        match (&self.seats, request.classification) {
            (Seats::InFlight(limits), _) => limits
                .try_acquire(request.user, request.info)
                .map(Permit::InFlight)
                .ok_or(Limit::Seats.into()),
            (Seats::Fairness(fairness), Some(flow)) => fairness.acquire(flow, request).await.map(Permit::Fairness),
            (Seats::Fairness(_), None) => Ok(Permit::NoSeats),
        }
    }

    /// Runs the wait of a request for `cause`, and records it if it is long or ends in a rejection.
    pub async fn wait<T>(
        &self,
        owner: impl FnOnce() -> Owner,
        cause: Limit,
        wait: impl Future<Output = Result<T, Overloaded>>,
    ) -> Result<T, Overloaded> {
        let mut wait = pin!(wait);
        let (result, is_long) = match poll!(wait.as_mut()) {
            std::task::Poll::Ready(result) => (result, false),
            std::task::Poll::Pending => {
                let _step = Step::Queue(cause).begin();
                let since = Instant::now();
                (wait.await, since.elapsed() > REPORTED_WAIT_MIN)
            }
        };
        match &result {
            Err(_) => self.throttled.record(&owner(), cause, Outcome::Rejected),
            Ok(_) if is_long => self.throttled.record(&owner(), cause, Outcome::Delayed),
            Ok(_) => {}
        }
        result
    }

    pub fn fairness(&self) -> Option<&Fairness> {
        match &self.seats {
            Seats::Fairness(fairness) => Some(fairness),
            Seats::InFlight(_) => None,
        }
    }

    /// Returns the counts of the requests that hold seats.
    pub fn executing(&self) -> &RequestCounts {
        match &self.seats {
            Seats::InFlight(limits) => &limits.executing,
            Seats::Fairness(fairness) => &fairness.executing,
        }
    }

    /// Sets the gauges of all queues in the current recorder.
    pub fn record_metrics(&self) {
        if let Some(fairness) = self.fairness() {
            fairness.record_metrics();
        }

        self.executing().record_peaks("apiserver_current_inflight_requests");
        self.cpu.record_metrics();
        self.bodies.record_metrics();
        metrics::gauge!("kuorum_client_bytes").set(self.clients.held() as f64);
        metrics::gauge!("kuorum_large_responses", "state" => "sending").set(self.large_responses.held() as f64);
        metrics::gauge!("kuorum_large_responses", "state" => "waiting").set(self.large_responses.waiting() as f64);
    }

    /// Renders the counters and histograms of each flow.
    pub fn render_flows(&self) -> Vec<String> {
        self.fairness()
            .map(|fairness| kuorum_fairness::scrape::render_flows(&fairness.engine))
            .unwrap_or_default()
    }
}
