//! Overload stage: a request waits for the CPU, for its seats, and for its turn to send a large response, or gets 429.

pub(super) mod work;

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_overload::fairness::{Classification, queue_deadline};
use kuorum_apiserver_overload::owner::Owner;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_apiserver_overload::transfer::{Postponed, Transfer, TransferGuard};
use kuorum_apiserver_overload::{CAUSE_HEADER, Overloaded, Permit, SeatRequest};
use kuorum_apiserver_state::context::{ReceivedRequest, Request};
use kuorum_fairness::Reason;
use kuorum_fairness::flow_metrics::FlowMetrics;
use kuorum_schema::Verb;
use kuorum_schema::request::Limit;
use tokio::time::{Instant, timeout_at};

use super::{Stage, StageResult};

pub struct Overload<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Overload<N> {
    async fn run(&self, request: &Request, payload: Payload) -> StageResult {
        let fairness = request.app.overload.fairness();
        let flow = fairness.and_then(|fairness| fairness.classify(&request.user, request.info()));
        let flow = flow.map(|flow| request.record.flow.get_or_init(|| flow));
        if let Some(flow) = flow {
            flow.emit_headers(|name, value| request.add_response_header(name, value));
        }

        let priority = Priority::of(&request.user, request.info(), flow.map(Classification::level));
        request.connection.highest_priority.raise(priority.into());

        let result = self.admit_and_execute(request, payload, flow, priority).await;
        request.release_body_memory();
        if priority == Priority::Heartbeat && request.app.overload.cpu.is_short() {
            request.connection.heartbeat_answered.notify_one();
        }
        result.unwrap_or_else(|overloaded| Ok(too_many_requests(request, overloaded, priority)))
    }
}

impl<N: Stage<Request>> Overload<N> {
    async fn admit_and_execute(
        &self,
        request: &Request,
        mut payload: Payload,
        flow: Option<&Classification>,
        priority: Priority,
    ) -> Result<StageResult, Overloaded> {
        if request.app.overload.cpu.is_short() || needs_node_graph(request) {
            Box::pin(wait_for_cpu(request, priority)).await?;
        }

        let transfer = begin_transfer(request, flow);
        // A request whose response is postponed runs a second time.
        loop {
            let mut permit = wait_for_seats(request, flow).await?;
            let result = self.execute(request, payload, &mut permit).await;
            let Some(postponed) = request.transfer.get().and_then(Transfer::take_postponed) else {
                return Ok(result.map(|response| hold_while_sending(request, response, permit, transfer)));
            };

            drop(permit);
            let turn = Box::pin(wait_for_turn(request, postponed, flow));
            request
                .app
                .overload
                .wait(|| request.owner(), Limit::LargeResponses, turn)
                .await?;
            payload = Bytes::new().into();
        }
    }

    /// Runs the later stages. A request that waits for a backend gives up its `permit`.
    async fn execute(&self, request: &Request, payload: Payload, permit: &mut Permit) -> StageResult {
        let mut serving = std::pin::pin!(self.0.run(request, payload));
        std::future::poll_fn(|cx| {
            let progress = serving.as_mut().poll(cx);
            if request.has_released_seats() {
                *permit = Permit::NoSeats;
            }
            progress
        })
        .await
    }
}

/// After a restart, a node's request would mostly get 429 until the Pods are loaded. Its retries would slow that load.
fn needs_node_graph(request: &Request) -> bool {
    request.app.lacks_node_graph(&request.user) && request.priority() < Priority::Heartbeat
}

async fn wait_for_cpu(request: &Request, priority: Priority) -> Result<(), Overloaded> {
    let overload = &request.app.overload;
    let owner = request.owner();
    let mut until = queue_deadline(request.deadline);
    if needs_node_graph(request) {
        // After a timeout, authorization allows the request or responds with 429.
        let _ = timeout_at(until, request.app.wait_for_node_graph()).await;
        until = queue_deadline(request.deadline);
    }

    if request.info().verb == Verb::Watch {
        // A watch needs little of its time to start, and a rejection and its retry cost nearly as much as that.
        until = request.deadline - (until - Instant::now());
    }

    let turn = async {
        let has_turn = overload.cpu.take_turn(&owner, priority, until).await;
        has_turn.then_some(()).ok_or(Limit::Cpu.into())
    };
    overload.wait(|| owner.clone(), Limit::Cpu, turn).await
}

/// Slows a client down whose request has failed before it could be classified, as if it were anonymous.
pub async fn pace_rejection(request: &ReceivedRequest) {
    let cpu = &request.app.overload.cpu;
    if cpu.is_short() {
        let until = queue_deadline(Instant::now() + request.app.config.request_timeout);
        cpu.take_turn(&Owner::Address(request.connection.address.ip()), Priority::Workload, until)
            .await;
    }
}

async fn wait_for_seats(request: &Request, flow: Option<&Classification>) -> Result<Permit, Overloaded> {
    let overload = &request.app.overload;
    let work = |seats_max, metrics: &FlowMetrics| work::estimate(request, seats_max, metrics);
    let asking = SeatRequest {
        parts: request.parts(),
        info: request.info(),
        user: &request.user,
        classification: flow,
        deadline: request.deadline,
        work: &work,
    };

    let _wait = request.excluded_time.begin_wait();
    overload
        .wait(|| request.owner(), Limit::Seats, overload.acquire_seats(&asking))
        .await
}

/// Subjects a list or watch to the limit on large responses.
fn begin_transfer(request: &Request, flow: Option<&Classification>) -> Option<TransferGuard> {
    let is_limited = matches!(request.info().verb, Verb::List | Verb::Watch) && !flow?.is_exempt();
    is_limited.then(|| TransferGuard(request.transfer.get_or_init(Transfer::default).clone()))
}

async fn wait_for_turn(
    request: &Request,
    postponed: Postponed,
    flow: Option<&Classification>,
) -> Result<(), Overloaded> {
    let reason = match (postponed, request.transfer.get()) {
        (Postponed::Queued(turn), Some(transfer)) => {
            match timeout_at(queue_deadline(request.deadline), transfer.wait(turn)).await {
                Ok(()) => return Ok(()),
                Err(_) => Reason::TimeOut,
            }
        }
        _ => Reason::QueueFull,
    };

    let backoff = request
        .app
        .overload
        .fairness()
        .zip(flow)
        .map(|(fairness, flow)| fairness.reject(flow, reason));
    Err(Overloaded {
        cause: Limit::LargeResponses,
        retry_after_seconds: backoff.unwrap_or(1),
    })
}

/// Keeps the seats until a long body is sent, as kube-apiserver does, or a watch's many initial events.
fn hold_while_sending(
    request: &Request,
    mut response: Response,
    permit: Permit,
    transfer: Option<TransferGuard>,
) -> Response {
    if let Permit::Fairness(seats) = permit
        && (response.body().is_lazy() || request.transfer.get().is_some_and(Transfer::is_large))
    {
        let transfer = transfer.unwrap_or_else(|| TransferGuard(Transfer::default()));
        transfer.hold(seats, response.body_mut(), request.deadline);
    }
    response
}

/// Builds a 429 in plain text, as kube-apiserver does.
fn too_many_requests(request: &Request, overloaded: Overloaded, priority: Priority) -> Response {
    request.mark_terminated();
    let level = request.record.flow.get().map_or("none", Classification::level);
    request
        .record
        .fail(overloaded.cause, format!("too many requests (priority level {level})"));
    // A level's backoff reaches 32 s, which is longer than a kubelet or a leader waits.
    let seconds = if priority > Priority::Workload {
        1
    } else {
        overloaded.retry_after_seconds
    };

    let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, "Too many requests, please try again later.\n");
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    response
        .headers_mut()
        .insert(CAUSE_HEADER, HeaderValue::from_static(overloaded.cause.name()));
    response
}
