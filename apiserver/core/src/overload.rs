//! Overload protection: API Priority and Fairness, or max-in-flight limits if that is disabled; limits on large
//! responses; load shedding; and CPU isolation. `docs/decisions/overload.md` tells how they work together.

pub mod cpu_isolation;
pub mod fairness;
mod in_flight;
pub mod large_responses;
pub mod pacing;
pub mod priority;
pub mod shedding;
pub mod throttle;
pub mod transfer;

use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_fairness::Work;
use kuorum_fairness::flow_metrics::FlowMetrics;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::time::Instant;

use crate::auth::User;
use crate::request::info::RequestInfo;
use fairness::{Classification, Fairness};
use in_flight::InFlight;

/// The configured overload protection.
pub enum Overload {
    InFlight(InFlight),
    Fairness(Fairness),
}

/// A request that is waiting to be admitted by overload protection.
#[derive(Clone, Copy)]
pub struct SeatRequest<'a> {
    pub parts: &'a http::request::Parts,
    pub info: &'a RequestInfo<'a>,
    pub user: &'a Arc<User>,
    pub deadline: Instant,
    /// Estimates the work, given the priority level's maximum seats per request (0 means unlimited).
    pub work: &'a (dyn Fn(u32, &FlowMetrics) -> Work + Sync),
}

/// The request was rejected for lack of capacity.
pub struct Overloaded {
    pub retry_after_seconds: u32,
}

/// The result of [`Overload::acquire`].
pub struct SeatResult<'a> {
    /// The request's classification, for the response headers.
    pub classification: Option<Classification>,
    /// The permit, which is released on drop, or the rejection.
    pub result: Result<Permit<'a>, Overloaded>,
}

pub enum Permit<'a> {
    /// The request is not subject to a limit.
    NoSeats,
    InFlight(in_flight::Permit<'a>),
    Fairness(fairness::Permit),
}

impl Overload {
    pub fn from_config(config: &Config) -> Self {
        let (read_only, mutating) = (config.max_requests_inflight, config.max_mutating_requests_inflight);
        if config.enable_priority_and_fairness {
            Overload::Fairness(Fairness::new(read_only.saturating_add(mutating)))
        } else {
            Overload::InFlight(InFlight::new(read_only, mutating))
        }
    }

    pub async fn acquire(&self, request: &SeatRequest<'_>) -> SeatResult<'_> {
        match self {
            Overload::InFlight(limits) => {
                let permit = limits.try_acquire(request.user, request.info);
                let result = permit.map(Permit::InFlight).ok_or(Overloaded { retry_after_seconds: 1 });
                SeatResult { classification: None, result }
            }
            Overload::Fairness(fairness) => fairness.acquire(request).await,
        }
    }

    pub fn fairness(&self) -> Option<&Fairness> {
        match self {
            Overload::Fairness(fairness) => Some(fairness),
            Overload::InFlight(_) => None,
        }
    }

    /// Sets the gauges of executing and queued requests in the current recorder.
    pub fn record_metrics(&self) {
        let counts = match self {
            Overload::InFlight(limits) => limits.counts(),
            Overload::Fairness(fairness) => {
                fairness.record_metrics();
                fairness.executing.counts()
            }
        };
        record_by_request_kind("apiserver_current_inflight_requests", counts);
    }

    /// The recorders that hold the counters and histograms of each flow.
    pub fn recorders(&self) -> Vec<PrometheusHandle> {
        self.fairness().map(|fairness| kuorum_fairness::scrape::recorders(&fairness.engine)).unwrap_or_default()
    }
}

fn record_by_request_kind(name: &'static str, (read_only, mutating): (usize, usize)) {
    metrics::gauge!(name, "request_kind" => "mutating").set(mutating as f64);
    metrics::gauge!(name, "request_kind" => "readOnly").set(read_only as f64);
}
