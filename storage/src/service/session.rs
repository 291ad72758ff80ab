//! `Session`: streams events to a front-end and serves its fences. A fence is acknowledged after all events that it
//! covers.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use kuorum_proto::compression;
use kuorum_proto::v1::session_request::{Fence, Open, Request as RequestKind};
use kuorum_proto::v1::session_response::{Compacted, FenceAck, FenceFailed, Opened, Response as ResponseKind, Room};
use kuorum_proto::v1::{EventBatch, HistoryIdentity, SessionRequest, SessionResponse, Skips};
use kuorum_raft::ReadError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::StoreService;
use super::front_ends::Registration;
use super::range::wait_for_revision;
use super::status::from_mvcc;
use super::store::corrupt_status;
use super::version_guard::VersionGuard;
use crate::history::Refusal;
use crate::mvcc::{self, PrefixEnds};
use crate::service::subscriber::Subscriber;
use crate::tenant::PrefixRestriction;

/// Maximum pending fences per session. A front-end shares one fence among its requests, and blocks beyond this limit.
const FENCES_MAX: usize = 256;
/// Outgoing messages buffered per session. A session that does not read falls behind without affecting others.
const MESSAGES_AHEAD: usize = 16;

/// How long a session may take to send `open`. A front-end sends it with the call.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Outside the reserve, the room is reported when it has changed by one part in this many of the reserve.
const ROOM_STEPS: u64 = 16;

type Sender = mpsc::Sender<Result<SessionResponse, Status>>;

/// The client has disconnected.
struct Disconnected;

pub(super) fn serve(
    service: StoreService,
    front_end: Registration,
    restriction: PrefixRestriction,
    requests: Streaming<SessionRequest>,
) -> Pin<Box<dyn Stream<Item = Result<SessionResponse, Status>> + Send>> {
    let (responses, receiver) = restriction.channel(MESSAGES_AHEAD);
    kuorum_raft::threads::spawn(async move {
        metrics::gauge!("kuorum_sessions").increment(1.0);
        if let Err(status) = run(service, front_end, &restriction, requests, &responses).await {
            let _ = responses.send(Err(status)).await;
        }
        metrics::gauge!("kuorum_sessions").decrement(1.0);
    });
    Box::pin(ReceiverStream::new(receiver))
}

async fn send(responses: &Sender, response: ResponseKind) -> Result<(), Disconnected> {
    responses
        .send(Ok(SessionResponse { response: Some(response) }))
        .await
        .map_err(|_| Disconnected)
}

async fn run(
    service: StoreService,
    front_end: Registration,
    restriction: &PrefixRestriction,
    mut requests: Streaming<SessionRequest>,
    responses: &Sender,
) -> Result<(), Status> {
    let first = tokio::time::timeout(OPEN_TIMEOUT, requests.message()).await;
    let open = match first.map_err(|_| Status::deadline_exceeded("the session was not opened in time"))?? {
        Some(SessionRequest { request: Some(RequestKind::Open(open)) }) => open,
        Some(_) => return Err(Status::invalid_argument("the first message must be open")),
        None => return Ok(()),
    };
    restriction.check_key(&open.prefix)?;
    if open.prefix.len() > mvcc::KEY_BYTES_MAX {
        return Err(Status::invalid_argument("key is too large"));
    }

    front_end.record(&open);
    if let Err(refusal) = service.history.admit(open.position.as_ref(), restriction).await {
        if matches!(refusal, Refusal::NotLeader) {
            let _ = send(responses, ResponseKind::Leader(service.leader())).await;
        }
        return Err(refusal.into());
    }

    let session = Session::new(service, front_end, restriction.clone(), open);
    match session.run(requests, responses).await {
        Ok(()) | Err(SessionEnd::Disconnected) => Ok(()),
        Err(SessionEnd::Failed(status)) => Err(status),
    }
}

enum SessionEnd {
    Disconnected,
    Failed(Status),
}

impl From<Disconnected> for SessionEnd {
    fn from(_: Disconnected) -> Self {
        Self::Disconnected
    }
}

/// Where the front-end stands after all available events have been sent.
#[derive(PartialEq, Eq)]
enum Delivered {
    UpToDate,
    /// Its next events were compacted. It has been told so, and the session ends.
    Compacted,
}

/// A fence that is acknowledged once the events up to `revision` have been sent.
#[derive(Clone, Copy)]
struct PendingAck {
    id: u64,
    revision: u64,
}

struct Session {
    service: StoreService,
    front_end: Registration,
    restriction: PrefixRestriction,
    guard: VersionGuard,
    /// The cluster's feature level as last sent.
    reported_level: u64,
    /// The keys of the front-end's cluster.
    prefix: Bytes,
    reported_room: Option<Room>,
    reported_skips: Arc<Skips>,
    /// As of the session's start. A later drop or restore takes nothing from the front-end that it was not entitled to.
    ends: Arc<PrefixEnds>,
    subscriber: Subscriber,
    /// Fences whose revision is known and not yet delivered, in the order of their revisions.
    pending_acks: VecDeque<PendingAck>,
    /// The identity that the front-end was last sent.
    announced: HistoryIdentity,
    /// Whether the front-end has asked for compressed events, as a distant one does.
    compresses: bool,
}

impl Session {
    fn new(service: StoreService, front_end: Registration, restriction: PrefixRestriction, open: Open) -> Self {
        let guard = VersionGuard::new(&open);
        let prefix: Bytes = open.prefix;
        let subscriber = Subscriber::new(&service.node, service.store.clone(), prefix.clone(), open.after_revision)
            .on_behalf_of(restriction.clone());

        Self {
            service,
            front_end,
            restriction,
            guard,
            reported_level: 0,
            prefix,
            reported_room: None,
            reported_skips: Arc::default(),
            ends: Arc::default(),
            subscriber,
            pending_acks: VecDeque::new(),
            announced: HistoryIdentity::default(),
            compresses: false,
        }
    }

    async fn run(mut self, mut requests: Streaming<SessionRequest>, responses: &Sender) -> Result<(), SessionEnd> {
        // The front-end may come from a member that was slightly ahead of this one.
        let position = self.subscriber.position();
        wait_for_revision(&self.service, position).await;
        let current_progress = self.service.store.hub().current_progress();
        if position > current_progress.revision {
            let message =
                format!("revision {position} is in the future (current revision is {})", current_progress.revision);
            return Err(SessionEnd::Failed(Status::unavailable(message)));
        }

        self.guard
            .check_store(&self.service, &self.restriction)
            .await
            .map_err(SessionEnd::Failed)?;

        self.ends = self.service.prefix_ends(&self.restriction).await.map_err(SessionEnd::Failed)?;
        let compact_revision = self.compact_revision();
        let opened = Opened {
            member_id: self.service.member_id,
            revision: current_progress.revision,
            compact_revision,
            request_bytes_max: self.service.request_bytes_max,
        };
        send(responses, ResponseKind::Opened(opened)).await?;

        if position < compact_revision || self.ends.is_unfinished(&self.prefix) {
            // The ring may still hold these events, but the result must not depend on that.
            return Ok(send(responses, ResponseKind::Compacted(Compacted { compact_revision })).await?);
        }

        let mut changes = self.service.changes.clone();
        let mut leader = self.service.leader();
        send(responses, ResponseKind::Leader(leader.clone())).await?;
        let mut members = self.service.members();
        send(responses, ResponseKind::Members(members.clone())).await?;

        let mut fences = FuturesUnordered::new();
        let service = self.service.clone();
        let corruption_detected = service.corruption_detected();
        tokio::pin!(corruption_detected);

        // Once the front-end has closed its side of the stream, the session ends with the last of its fences.
        let mut expects_requests = true;
        loop {
            self.report_feature_level(responses).await?;
            self.announce_history(responses).await?;
            if self.deliver(responses).await? == Delivered::Compacted {
                return Ok(());
            }

            let unanswered_fences = fences.len() + self.pending_acks.len();
            if !expects_requests && unanswered_fences == 0 {
                return Ok(());
            }

            tokio::select! {
                () = self.subscriber.changed() => {}
                Some((id, outcome)) = fences.next() => self.on_fence_result(id, outcome, responses).await?,
                request = requests.message(), if expects_requests && unanswered_fences < FENCES_MAX => match request {
                    Ok(Some(SessionRequest { request: Some(RequestKind::Fence(fence)) })) => {
                        self.on_fence(&fence, responses).await?;
                        let reader = self.service.fences.clone();
                        fences.push(async move { (fence.id, reader.read().await) });
                    }
                    Ok(Some(_)) => return Err(SessionEnd::Failed(Status::invalid_argument("only fences may follow"))),
                    Ok(None) => expects_requests = false,
                    Err(_) => return Err(SessionEnd::Disconnected),
                },
                changed = changes.changed() => {
                    if changed.is_err() {
                        return Err(SessionEnd::Failed(Status::unavailable("this member is shutting down")));
                    }
                    let current = self.service.leader();
                    if current != leader {
                        leader = current;
                        send(responses, ResponseKind::Leader(leader.clone())).await?;
                    }
                    let current = self.service.members();
                    if current != members {
                        members = current;
                        send(responses, ResponseKind::Members(members.clone())).await?;
                    }
                }
                () = self.service.stop.cancelled() => {
                    return Err(SessionEnd::Failed(Status::unavailable("this member is shutting down")));
                }
                () = &mut corruption_detected => return Err(SessionEnd::Failed(corrupt_status())),
                () = responses.closed() => return Err(SessionEnd::Disconnected),
            }
        }
    }

    /// Returns the oldest revision that the front-end's cluster can read.
    fn compact_revision(&self) -> u64 {
        let compacted = self.service.store.hub().current_progress().compact_revision;
        compacted.max(self.ends.revision(&self.prefix))
    }

    /// Sends the skips if they have changed.
    async fn report_skips(&mut self, responses: &Sender) -> Result<(), Disconnected> {
        let skips = self.service.store.skips();
        if skips.skips.last() == self.reported_skips.skips.last() {
            return Ok(());
        }
        self.reported_skips = skips.clone();
        send(responses, ResponseKind::Skips(Arc::unwrap_or_clone(skips))).await
    }

    /// Sends the cluster's feature level if it has changed.
    async fn report_feature_level(&mut self, responses: &Sender) -> Result<(), Disconnected> {
        let level = self.service.node.feature_level();
        if level == self.reported_level {
            return Ok(());
        }
        self.reported_level = level;
        send(responses, ResponseKind::FeatureLevel(level)).await
    }

    /// Sends the room under the quota that is shortest, so that the front-end can refuse those who grow the most. Only
    /// within the reserve does it need each change.
    async fn report_room(&mut self, responses: &Sender) -> Result<(), Disconnected> {
        let of_prefix = self.service.store.prefix_quotas().map(|quotas| quotas.rooms(&self.prefix));
        let of_store = self.service.proposer.quota().room();
        let urgency = |room: &Room| (room.free_bytes >= room.reserve_bytes, room.free_bytes);
        let room = of_prefix
            .into_iter()
            .flatten()
            .fold(of_store, |a, b| std::cmp::min_by_key(a, b, urgency));

        let is_known = |reported: Room| match reported.free_bytes.min(room.free_bytes) {
            free if free < room.reserve_bytes => reported == room,
            _ => reported.free_bytes.abs_diff(room.free_bytes) <= room.reserve_bytes / ROOM_STEPS,
        };
        if self.reported_room.is_some_and(is_known) {
            return Ok(());
        }
        self.reported_room = Some(room);
        send(responses, ResponseKind::Room(room)).await
    }

    /// Sends the history's identity until it has an id. A new history is never announced: it ends the session.
    async fn announce_history(&mut self, responses: &Sender) -> Result<(), Disconnected> {
        if self.announced.id != 0 {
            return Ok(());
        }

        let current = self.service.history.identity();
        let is_new_history = current.first_revision > self.subscriber.position();
        if current == self.announced || is_new_history {
            return Ok(());
        }
        self.announced = current;
        send(responses, ResponseKind::History(current)).await
    }

    /// Sends all available events, and acknowledges the fences that they cover.
    async fn deliver(&mut self, responses: &Sender) -> Result<Delivered, SessionEnd> {
        loop {
            let next = self.subscriber.next().await;
            // A front-end that has the event of a write must find it in the room.
            self.report_room(responses).await?;
            self.report_skips(responses).await?;
            match next {
                Ok(Some(mut delivery)) => {
                    self.ends.remove_hidden(&mut delivery.events);
                    self.guard.check_events(&delivery.events).map_err(SessionEnd::Failed)?;
                    if !delivery.events.is_empty() {
                        let batch = EventBatch { events: delivery.events };
                        self.restriction.reserve_response(&batch).map_err(SessionEnd::Failed)?;
                        self.send_events(batch, responses).await?;
                    }
                    self.acknowledge(responses).await?;
                }
                Ok(None) => {
                    self.acknowledge(responses).await?;
                    return Ok(Delivered::UpToDate);
                }
                Err(mvcc::Error::Compacted { compacted, .. }) => {
                    send(responses, ResponseKind::Compacted(Compacted { compact_revision: compacted })).await?;
                    return Ok(Delivered::Compacted);
                }
                Err(error) => return Err(SessionEnd::Failed(from_mvcc(error))),
            }
        }
    }

    async fn send_events(&mut self, batch: EventBatch, responses: &Sender) -> Result<(), Disconnected> {
        let plain = SessionResponse { response: Some(ResponseKind::Events(batch)) };
        if self.compresses
            && let Some(compressed) = compression::compress(&plain)
        {
            return send(responses, ResponseKind::Compressed(compressed)).await;
        }
        responses.send(Ok(plain)).await.map_err(|_| Disconnected)
    }

    /// Handles what a fence carries besides its id.
    async fn on_fence(&mut self, fence: &Fence, responses: &Sender) -> Result<(), Disconnected> {
        self.front_end.record_served(fence.served_kubernetes_minor);
        self.compresses = fence.compress;

        let Some(probe) = &fence.clock_probe else { return Ok(()) };
        self.front_end.record_clock(probe);
        let time_ms = self.service.clock_skew.median_time_ms();
        send(responses, ResponseKind::MedianTimeMs(time_ms)).await
    }

    async fn on_fence_result(
        &mut self,
        id: u64,
        outcome: Result<u64, ReadError>,
        responses: &Sender,
    ) -> Result<(), SessionEnd> {
        match outcome {
            Ok(revision) => {
                let index = self.pending_acks.partition_point(|ack| ack.revision <= revision);
                self.pending_acks.insert(index, PendingAck { id, revision });
            }
            Err(error) => {
                let failed = FenceFailed { id, message: error.to_string() };
                send(responses, ResponseKind::FenceFailed(failed)).await?;
            }
        }
        Ok(())
    }

    /// Acknowledges the fences that the events sent so far cover.
    async fn acknowledge(&mut self, responses: &Sender) -> Result<(), SessionEnd> {
        let position = self.subscriber.position();
        while let Some(&PendingAck { id, revision }) = self.pending_acks.front()
            && revision <= position
        {
            self.pending_acks.pop_front();
            let compact_revision = self.compact_revision();
            send(responses, ResponseKind::FenceAck(FenceAck { id, revision: position, compact_revision })).await?;
        }
        Ok(())
    }
}
