//! API Priority and Fairness: decides which requests execute, queue or are rejected.
//!
//! [`kuorum_fairness`] makes the decisions. This module supplies the clock, the waiting, the request attributes and the
//! response headers. A queued request times out after a quarter of its remaining time, which leaves most of it for
//! execution. If the client disconnects, the dropped future leaves the queue immediately.

mod dump;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, SystemTime};

use http::{HeaderName, HeaderValue, Method, Uri};
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_fairness::spec::{CATCH_ALL, EXEMPT};
use kuorum_fairness::{Departure, Flow, Level, Nanos, Reason, RequestType, Throttled, Ticket, scrape};
use kuorum_schema::Verb;
use kuorum_schema::request::{Limit, User};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::priority::is_administrator;
use crate::request_counts::{CountGuard, RequestCounts};
use crate::{Overloaded, SeatRequest};

type Engine = kuorum_fairness::Fairness<RequestDetail>;

/// A request may queue for its remaining time divided by this.
const WAIT_DIVISOR: u32 = 4;
/// Longest time that a request may wait.
const WAIT_MAX: Duration = Duration::from_secs(60);

static SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
static LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// Priority and fairness of this server.
pub struct Fairness {
    pub engine: Engine,
    clock: Clock,
    pub executing: RequestCounts,
    waiting: RequestCounts,
}

/// The request details for debug dumps. The other attributes are derived on demand, which keeps this cheap.
pub struct RequestDetail {
    user: Arc<User>,
    method: Method,
    uri: Uri,
}

/// The engine's clock.
#[derive(Clone, Copy)]
struct Clock {
    started: Instant,
    started_at: SystemTime,
}

impl Clock {
    fn now(&self) -> Nanos {
        Nanos::try_from(self.started.elapsed().as_nanos()).unwrap_or(Nanos::MAX)
    }

    fn instant(&self, time: Nanos) -> Instant {
        self.started + Duration::from_nanos(time)
    }
}

/// The FlowSchema and priority level that a request matched.
pub struct Classification(Arc<Flow<RequestDetail>>);

impl Classification {
    pub fn is_exempt(&self) -> bool {
        self.0.level.is_exempt()
    }

    /// Returns the name of the priority level.
    pub fn level(&self) -> &str {
        &self.0.level.name
    }

    /// Returns the name of the FlowSchema.
    pub fn schema(&self) -> &str {
        &self.0.schema
    }

    /// Emits the UID headers. The names are not sent, since not every user may see them.
    pub fn emit_headers(&self, mut header: impl FnMut(HeaderName, HeaderValue)) {
        for (name, uid) in [(&SCHEMA_UID, &self.0.schema_uid), (&LEVEL_UID, &self.0.level_uid)] {
            if let Ok(value) = HeaderValue::from_maybe_shared(uid.clone()) {
                header(name.clone(), value);
            }
        }
    }
}

impl Fairness {
    /// Creates the limiter with a total concurrency of `seats`.
    pub fn new(seats: usize) -> Self {
        Fairness {
            engine: Engine::new(u32::try_from(seats).unwrap_or(u32::MAX)),
            clock: Clock { started: Instant::now(), started_at: SystemTime::now() },
            executing: RequestCounts::default(),
            waiting: RequestCounts::default(),
        }
    }

    pub fn now(&self) -> Nanos {
        self.clock.now()
    }

    /// Waits for seats.
    pub async fn acquire(&self, flow: &Classification, request: &SeatRequest<'_>) -> Result<Permit, Overloaded> {
        let flow = &flow.0;
        let info = request.info;
        let request_type = if info.verb == Verb::Watch {
            RequestType::Watch
        } else {
            RequestType::Regular
        };
        let work = (request.work)(flow.level.request_seats_max(), &flow.metrics);
        let distinguisher = flow.distinguisher(&request.user.name, info.namespace);
        let detail = RequestDetail {
            user: request.user.clone(),
            method: request.parts.method.clone(),
            uri: request.parts.uri.clone(),
        };

        let now = self.now();
        let result = match flow.arrive(now, work, distinguisher, detail) {
            Err(rejection) => Err(rejection),
            Ok(ticket) => {
                let executing = ticket.is_executing();
                let counted = executing.then(|| self.executing.enter(info));
                let permit = Permit {
                    ticket: Some(ticket),
                    clock: self.clock,
                    request_type,
                    counted,
                };
                if executing {
                    Ok(permit)
                } else {
                    self.wait(permit, info, request.deadline).await
                }
            }
        };

        result.map_err(|rejection| Overloaded {
            cause: Limit::Seats,
            retry_after_seconds: rejection.retry_after_seconds,
        })
    }

    /// Returns `None` for a long-running request other than a watch, which takes no seats. Administrators are exempt,
    /// unless a FlowSchema other than the two for everybody matches them.
    pub fn classify(&self, user: &User, info: &RequestInfo<'_>) -> Option<Classification> {
        if info.is_long_running() && info.verb != Verb::Watch {
            return None;
        }

        let flow = self.engine.classify(&info.attributes(user))?;
        let is_default = matches!(flow.schema.as_str(), "global-default" | CATCH_ALL);
        if is_default && is_administrator(user) {
            return self.engine.flow(EXEMPT).map(Classification);
        }
        Some(Classification(flow))
    }

    /// Records the rejection of a request that has waited in another queue than those for seats. Returns its
    /// `Retry-After`.
    pub fn reject(&self, classification: &Classification, reason: Reason) -> u32 {
        classification.0.reject(self.now(), reason).retry_after_seconds
    }

    async fn wait(&self, mut permit: Permit, info: &RequestInfo<'_>, deadline: Instant) -> Result<Permit, Throttled> {
        let _waiting = self.waiting.enter(info);
        let served = poll_fn(|cx| if permit.poll(cx.waker()) { Poll::Ready(()) } else { Poll::Pending });
        if timeout_at(queue_deadline(deadline), served).await.is_ok() || permit.poll(Waker::noop()) {
            permit.counted = Some(self.executing.enter(info));
            return Ok(permit);
        }
        Err(permit.time_out())
    }

    /// Sets the gauges of API Priority and Fairness in the current recorder.
    pub fn record_metrics(&self) {
        scrape::record_gauges(&self.engine);
        self.waiting.record_peaks("apiserver_current_inqueue_requests");
    }
}

/// Returns until when a request with this deadline may wait in a queue.
pub fn queue_deadline(deadline: Instant) -> Instant {
    let now = Instant::now();
    now + (deadline.saturating_duration_since(now) / WAIT_DIVISOR).min(WAIT_MAX)
}

/// A request's seats, or its position in a queue. Released on drop.
pub struct Permit {
    /// `None` once the request has released its seats or left its queue.
    ticket: Option<Ticket<RequestDetail>>,
    clock: Clock,
    request_type: RequestType,
    /// `None` until the request executes.
    counted: Option<CountGuard>,
}

impl Permit {
    fn poll(&mut self, waker: &Waker) -> bool {
        let now = self.clock.now();
        self.ticket.as_mut().is_none_or(|ticket| ticket.poll(now, waker))
    }

    fn time_out(mut self) -> Throttled {
        match self.leave(Reason::TimeOut) {
            Some(Departure::Rejected(rejection)) => rejection,
            // Seats became free just as it timed out; they go to the next request.
            _ => Throttled { reason: Reason::TimeOut, retry_after_seconds: 1 },
        }
    }

    fn leave(&mut self, reason: Reason) -> Option<Departure> {
        let ticket = self.ticket.take()?;
        let level = ticket.flow().level.clone();
        let departure = ticket.leave(self.clock.now(), reason, self.request_type);
        if let Departure::Executed { release: Some(release_time) } = departure {
            release_later(level, self.clock, release_time);
        }
        Some(departure)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.leave(Reason::Cancelled);
    }
}

/// Spawns a task that calls [`Level::release`] at the times that the level requests. There is one such task per level
/// at a time.
fn release_later(level: Arc<Level<RequestDetail>>, clock: Clock, release_time: Nanos) {
    // Without a runtime, either the process is exiting or the level's next request releases the seats.
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return;
    };

    runtime.spawn(async move {
        let mut next = Some(release_time);
        while let Some(release_time) = next {
            sleep_until(clock.instant(release_time)).await;
            next = level.release(clock.now());
        }
    });
}
