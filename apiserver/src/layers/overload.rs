//! Overload stage: a request waits for its seats, for the CPU, and for its turn to send a large response, or gets 429.

pub(super) mod work;

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use kuorum_apiserver_core::app::health;
use kuorum_apiserver_core::body::Payload;
use kuorum_apiserver_core::context::{Request, Response};
use kuorum_apiserver_core::overload::fairness::{Classification, queue_deadline};
use kuorum_apiserver_core::overload::pacing::PacingPermit;
use kuorum_apiserver_core::overload::priority::Priority;
use kuorum_apiserver_core::overload::transfer::{Postponed, Transfer, TransferGuard};
use kuorum_apiserver_core::overload::{Overloaded, Permit, SeatRequest};
use kuorum_apiserver_core::response::respond;
use kuorum_auth::authz::node::NODES;
use kuorum_fairness::Reason;
use kuorum_fairness::flow_metrics::FlowMetrics;
use kuorum_schema::Verb;

use super::{Stage, StageResult};

pub struct Overload<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Overload<N> {
    async fn run(&self, request: &Request, mut payload: Payload) -> StageResult {
        let mut transfer = None;
        // A request whose response is postponed runs a second time.
        let overloaded = loop {
            let (mut permit, classification) = match admit(request).await {
                Ok(admitted) => admitted,
                Err(overloaded) => break overloaded,
            };
            transfer = transfer.or_else(|| begin_transfer(request, classification.as_ref()?));
            let result = self.execute(request, payload, &mut permit).await;
            let Some(postponed) = request.transfer.get().and_then(Transfer::take_postponed) else {
                return result.map(|response| hold_while_sending(request, response, permit, transfer));
            };
            drop(permit);
            if let Err(overloaded) = Box::pin(wait_for_turn(request, postponed, classification)).await {
                break overloaded;
            }
            payload = Bytes::new().into();
        };
        Ok(too_many_requests(request, overloaded))
    }
}

impl<N: Stage<Request>> Overload<N> {
    /// Runs the later stages. A request that waits for a backend gives up its `permit`.
    async fn execute(&self, request: &Request, payload: Payload, permit: &mut Permit<'_>) -> StageResult {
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

/// Waits for seats, and then for as long as requests of this priority are being shed.
async fn admit(request: &Request) -> Result<(Permit<'_>, Option<Classification>), Overloaded> {
    let (app, parts, info, user, deadline) =
        (&request.app, request.parts(), request.info(), &request.user, request.deadline);
    let _paced = if user.is_in(NODES) { pace_node(request).await? } else { None };
    let work = |seats_max, metrics: &FlowMetrics| work::estimate(request, seats_max, metrics);
    let acquired = app.overload.acquire(&SeatRequest { parts, info, user, deadline, work: &work }).await;
    if let Some(classified) = &acquired.classification {
        classified.emit_headers(|name, value| request.add_response_header(name, value));
    }
    let permit = acquired.result?;
    let is_exempt =
        || health::is_probe(info.path) || acquired.classification.as_ref().is_some_and(Classification::is_exempt);
    if app.shedding.is_active()
        && !is_exempt()
        && !app.shedding.admit(request.priority(), queue_deadline(deadline)).await
    {
        return Err(Overloaded { retry_after_seconds: 1 });
    }
    Ok((permit, acquired.classification))
}

/// Paces what all nodes send at once after a restart: watches, and while the front-end loads, all but heartbeats.
async fn pace_node(request: &Request) -> Result<Option<PacingPermit<'_>>, Overloaded> {
    let is_loading = || !request.app.can_authorize(&request.user);
    if request.info().verb != Verb::Watch && (request.priority() == Priority::Critical || !is_loading()) {
        return Ok(None);
    }
    let permit = request.app.shedding.pacer.wait(&request.user.name, request.deadline, is_loading).await;
    permit.map(Some).ok_or(Overloaded { retry_after_seconds: 1 })
}

/// Subjects a list or watch to the limits on large responses.
fn begin_transfer(request: &Request, classification: &Classification) -> Option<TransferGuard> {
    let info = request.info();
    if !matches!(info.verb, Verb::List | Verb::Watch) {
        return None;
    }
    let flow = classification.flow_id(&request.user, info.namespace)?;
    Some(TransferGuard(request.transfer.get_or_init(|| Transfer::new(Some(flow))).clone()))
}

async fn wait_for_turn(
    request: &Request,
    postponed: Postponed,
    classification: Option<Classification>,
) -> Result<(), Overloaded> {
    let reason = match (postponed, request.transfer.get()) {
        (Postponed::Queued(reservation), Some(transfer)) => {
            match tokio::time::timeout_at(queue_deadline(request.deadline), transfer.wait(reservation)).await {
                Ok(()) => return Ok(()),
                Err(_) => Reason::TimeOut,
            }
        }
        _ => Reason::QueueFull,
    };
    let rejection =
        request.app.overload.fairness().zip(classification).map(|(fairness, flow)| fairness.reject(&flow, reason));
    Err(rejection.unwrap_or(Overloaded { retry_after_seconds: 1 }))
}

/// Keeps the seats until a long body is sent, as kube-apiserver does, or a watch's many initial events.
fn hold_while_sending(
    request: &Request,
    mut response: Response,
    permit: Permit<'_>,
    transfer: Option<TransferGuard>,
) -> Response {
    if let Permit::Fairness(seats) = permit
        && (response.body().is_lazy() || request.transfer.get().is_some_and(Transfer::is_large))
    {
        let transfer = transfer.unwrap_or_else(|| TransferGuard(Transfer::new(None)));
        transfer.hold(seats, response.body_mut(), request.deadline);
    }
    response
}

/// Builds a 429 in plain text, as kube-apiserver does.
fn too_many_requests(request: &Request, overloaded: Overloaded) -> Response {
    request.mark_terminated();
    let priority = request.priority();
    let turn = request.app.shedding.retry_after_seconds(priority);
    // A level's backoff reaches 32 s, which is longer than a kubelet or a leader waits.
    let seconds = if priority == Priority::Workload { turn.max(overloaded.retry_after_seconds) } else { turn };
    let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, "Too many requests, please try again later.\n");
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    response
}
