//! Pipelined AppendEntries over one gRPC stream, with responses in request order.
//!
//! The Raft core runs many short sessions (one per heartbeat or probe). They share one [`AppendStream`], which is
//! returned for reuse if a session ends with nothing in flight, and closed otherwise.

use std::{
    collections::VecDeque,
    fmt::Display,
    future::{Future, poll_fn},
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use kuorum_proto::compression;
use kuorum_proto::release::Release;
use kuorum_proto::v1::{self, append_response::Result as AppendResult, raft_client::RaftClient};
use openraft::{
    errors::RPCError,
    raft::{AppendEntriesRequest, AppendError},
};
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{Instant, Sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming, transport::Channel};

use super::{
    APPEND_WINDOW, APPEND_WINDOW_BYTES,
    client::{APPEND_TIMEOUT, unreachable},
    entry_to_wire, id_from_wire, id_to_wire,
    pacing::{Pacer, Role},
    vote_from_wire, vote_to_wire,
};
use crate::{
    observed::{Observed, announcements::LevelError, byte_counters::ByteCounters},
    ports::NodeId,
    types::TypeConfig,
};

/// Why an append stream could not be opened, or has failed. Operators see the message as the cause of a follower's lag.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Address(#[from] io::Error),
    #[error(transparent)]
    Level(#[from] LevelError),
    #[error("{}", .0.message())]
    Status(Status),
    #[error("timed out opening the append stream")]
    OpenTimeout,
    #[error("timed out waiting for an append response")]
    ResponseTimeout,
    #[error("unexpected append response")]
    UnexpectedResponse,
    #[error("the append stream was closed")]
    Closed,
}

/// Records a peer's responses and failures in the peer state and in metrics.
#[derive(Clone)]
pub(super) struct PeerReporter {
    pub(super) observed: Arc<Observed>,
    pub(super) id: NodeId,
    /// Whether the stream may carry entries, and not only heartbeats.
    pub(super) carries_entries: bool,
}

impl PeerReporter {
    pub(super) fn record_failure(&self, reason: impl Display) {
        metrics::counter!("etcd_network_peer_sent_failures_total", "To" => format!("{:x}", self.id)).increment(1);
        self.observed.announcements.withdraw(self.id);
        if self.carries_entries {
            self.observed.record_failure(self.id, &reason.to_string());
        }
    }

    fn record_response(&self, response: &v1::AppendResponse) {
        self.observed.record_response(self.id, response.short_of_disk, Instant::now());
        if self.carries_entries {
            let conflict = match response.result {
                Some(AppendResult::Conflict(id)) => Some(id.into()),
                _ => None,
            };
            self.observed.record_append(self.id, conflict);
        }
    }
}

/// An open append stream.
pub(super) struct AppendStream {
    requests: mpsc::Sender<v1::AppendRequest>,
    responses: Streaming<v1::AppendResponse>,
    counters: ByteCounters,
    /// What the peer announced when it accepted the stream.
    pub(super) release: Release,
    /// The end of the last request. The peer has compared its log with this member's up to there.
    continues_at: Option<v1::LogId>,
    /// When the peer's silence counts as a failure.
    deadline: Pin<Box<Sleep>>,
}

impl AppendStream {
    /// Opens a stream.
    ///
    /// # Errors
    /// If the connection fails or the peer rejects the stream.
    pub(super) async fn open(
        mut client: RaftClient<Channel>,
        peer: NodeId,
        into_request: impl FnOnce(ReceiverStream<v1::AppendRequest>) -> Request<ReceiverStream<v1::AppendRequest>>,
    ) -> Result<Self, Status> {
        let (requests, outgoing) = mpsc::channel(APPEND_WINDOW);
        let responses = client.append(into_request(ReceiverStream::new(outgoing))).await?;

        let release = Release::from_metadata(responses.metadata());
        let responses = responses.into_inner();
        Ok(Self {
            requests,
            responses,
            counters: ByteCounters::new(peer),
            release,
            continues_at: None,
            deadline: Box::pin(tokio::time::sleep(APPEND_TIMEOUT)),
        })
    }

    /// Sends one request and waits for its response. After an error, the stream must not be used again.
    pub(super) async fn call(&mut self, request: v1::AppendRequest) -> Result<v1::AppendResponse, StreamError> {
        self.counters.record_sent(request.encoded_len());
        self.requests.try_send(request).map_err(|_| StreamError::Closed)?;
        self.deadline.as_mut().reset(Instant::now() + APPEND_TIMEOUT);
        poll_fn(|cx| self.poll_response(cx, true)).await
    }

    /// Polls for the next response. `awaited` is true if a request is in flight.
    fn poll_response(&mut self, cx: &mut Context<'_>, awaited: bool) -> Poll<Result<v1::AppendResponse, StreamError>> {
        Poll::Ready(match self.responses.poll_next_unpin(cx) {
            Poll::Ready(Some(Ok(response))) if awaited || is_progress_report(&response) => {
                self.counters.record_received(response.encoded_len());
                self.deadline.as_mut().reset(Instant::now() + APPEND_TIMEOUT);
                Ok(response)
            }
            Poll::Ready(Some(Ok(_))) => Err(StreamError::UnexpectedResponse),
            Poll::Ready(Some(Err(status))) => Err(StreamError::Status(status)),
            Poll::Ready(None) => Err(StreamError::Closed),
            Poll::Pending if awaited && self.deadline.as_mut().poll(cx).is_ready() => Err(StreamError::ResponseTimeout),
            Poll::Pending => return Poll::Pending,
        })
    }

    /// Adds the digest where the peer has to compare its log, and counts and compresses the request.
    fn complete(&mut self, mut request: v1::AppendRequest, reporter: &PeerReporter) -> v1::AppendRequest {
        // The peer need not compare its log again for a request that continues the previous one. A heartbeat names an
        // entry that the peer has acknowledged, which can only have changed if it has restarted. That opens a new
        // stream, so only a stream's first heartbeat needs a digest.
        let continues = request.prev == self.continues_at;
        let is_later_heartbeat = !reporter.carries_entries && self.continues_at.is_some();
        if !continues && !is_later_heartbeat {
            request.prev_digest = reporter.observed.commit_guard.digest(request.prev.map(id_from_wire));
        }
        self.continues_at = request.entries.last().map_or(request.prev, |entry| entry.id);
        // The receiver sees only the decompressed request, and both ends should count alike.
        self.counters.record_sent(request.encoded_len());

        match compression::compress(&request) {
            Some(compressed) => v1::AppendRequest { compressed, ..v1::AppendRequest::default() },
            None => request,
        }
    }

    /// Returns whether the stream is still open, as far as is known locally.
    pub(super) fn is_open(&self) -> bool {
        !self.requests.is_closed()
    }
}

/// One session on an [`AppendStream`]. Polling this stream of responses also drives sending.
pub(super) struct AppendSession<'p, S> {
    /// The slot to which the stream is returned for reuse.
    idle_slot: &'p mut Option<AppendStream>,
    /// `None` when the session has ended.
    stream: Option<AppendStream>,
    /// The Raft core's requests. `None` once they are exhausted.
    input: Option<S>,
    /// Holds at most [`APPEND_WINDOW`] requests, so the stream's send queue never overflows.
    inflight: VecDeque<InflightRequest>,
    pacer: Pacer,
    /// Wakes the session when the pacer's request is due.
    timer: Option<Pin<Box<Sleep>>>,
    /// Yields when a read on the follower waits for entries.
    reads: BoxStream<'static, ()>,
    reporter: PeerReporter,
}

struct InflightRequest {
    bytes: usize,
    /// The index of the entry before those that it carries.
    prev: Option<u64>,
    last_entry: Option<u64>,
}

impl InflightRequest {
    /// Refuses a response about entries after this request, which the leader's log may not have.
    fn check(&self, response: v1::AppendResponse) -> Result<v1::AppendResponse, StreamError> {
        let named = match &response.result {
            Some(AppendResult::Matched(matched)) => matched.last.map(|id| id.index),
            Some(AppendResult::Conflict(id)) => Some(id.index),
            _ => None,
        };
        if named > self.last_entry.or(self.prev) {
            return Err(StreamError::UnexpectedResponse);
        }
        Ok(response)
    }
}

impl<'p, S> AppendSession<'p, S> {
    pub(super) fn new(
        idle_slot: &'p mut Option<AppendStream>,
        stream: AppendStream,
        input: S,
        reporter: PeerReporter,
    ) -> Self {
        let reads = stream::unfold(reporter.observed.reads(reporter.id), |reads| async {
            reads.notified().await;
            Some(((), reads))
        });

        Self {
            idle_slot,
            stream: Some(stream),
            input: Some(input),
            inflight: VecDeque::new(),
            pacer: Pacer::default(),
            timer: None,
            reads: reads.boxed(),
            reporter,
        }
    }

    /// Sends the core's pending requests, as far as the window and the pacer allow.
    fn send(&mut self, cx: &mut Context<'_>)
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    {
        while self.reporter.carries_entries && self.reads.poll_next_unpin(cx).is_ready() {
            self.pacer.hurry();
        }

        let now = Instant::now();
        while self.has_capacity() {
            if let Some(request) = self.pacer.take_due(now) {
                self.transmit(request, now);
                continue;
            }

            let Some(input) = &mut self.input else { break };
            match input.poll_next_unpin(cx) {
                Poll::Ready(Some(request)) => self.pacer.hold(request_to_wire(request), now),
                // No further request follows a heartbeat or a probe.
                Poll::Ready(None) => {
                    self.input = None;
                    if let Some(last) = self.pacer.take(now) {
                        self.transmit(last, now);
                    }
                }
                Poll::Pending => return self.wake_when_due(cx),
            }
        }
    }

    fn wake_when_due(&mut self, cx: &mut Context<'_>) {
        let due_at = self.pacer.due_at();
        // The timer is replaced, because one that is reset to a later time still wakes the thread at the earlier one.
        if self.timer.as_ref().map(|timer| timer.deadline()) != due_at {
            self.timer = due_at.map(|due_at| Box::pin(tokio::time::sleep_until(due_at)));
        }
        if let Some(timer) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
        {
            cx.waker().wake_by_ref();
        }
    }

    fn has_capacity(&self) -> bool {
        let bytes: usize = self.inflight.iter().map(|request| request.bytes).sum();
        self.inflight.len() < APPEND_WINDOW && bytes < APPEND_WINDOW_BYTES
    }

    fn transmit(&mut self, request: v1::AppendRequest, now: Instant) {
        let Some(stream) = &mut self.stream else { return };

        // The follower may apply up to this index before the leader does, so the leader's reads must cover it.
        if let Some(committed) = &request.commit {
            self.reporter.observed.record_commit(committed.index);
        }
        if self.inflight.is_empty() {
            stream.deadline.as_mut().reset(now + APPEND_TIMEOUT);
        }

        let last_entry = request.entries.last().and_then(|entry| Some(entry.id?.index));
        self.inflight.push_back(InflightRequest {
            bytes: request.encoded_len(),
            prev: request.prev.map(|id| id.index),
            last_entry,
        });
        let request = stream.complete(request, &self.reporter);
        // If this fails, the request gets no response, which ends the session.
        let _ = stream.requests.try_send(request);
    }

    /// Retires the oldest request in flight, and tells the pacer what its response shows about the follower.
    fn acknowledge(&mut self, response: &v1::AppendResponse) {
        self.reporter.record_response(response);
        self.pacer.set_no_subscribers(response.has_no_subscribers);

        if let Some(request) = self.inflight.pop_front()
            && let Some(last_entry) = request.last_entry
        {
            // If the entries are committed before this response is counted, a quorum has formed without the follower.
            let is_committed = last_entry < self.reporter.observed.committed_below();
            self.pacer.set_role(if is_committed { Role::Redundant } else { Role::Needed });
        }
    }
}

type AppendOutcome = Result<openraft::raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;

impl<S> Stream for AppendSession<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    type Item = AppendOutcome;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<AppendOutcome>> {
        let this = self.get_mut();

        // The peer's release is checked before every send, because the cluster's level can rise at any time.
        if let Some(stream) = &this.stream
            && let Err(reason) = this.reporter.observed.announcements.admit(&stream.release)
        {
            this.reporter.record_failure(&reason);
            this.stream = None;
            return Poll::Ready(Some(Err(unreachable(reason))));
        }

        if this.stream.is_some() {
            this.send(cx);
        }

        let Some(stream) = &mut this.stream else { return Poll::Ready(None) };
        if this.inflight.is_empty() && this.input.is_none() {
            *this.idle_slot = this.stream.take().filter(AppendStream::is_open);
            return Poll::Ready(None);
        }

        let response = loop {
            match ready!(stream.poll_response(cx, !this.inflight.is_empty())) {
                Ok(report) if is_progress_report(&report) => {
                    this.reporter.observed.record_receiving(this.reporter.id, Instant::now());
                }
                response => break response,
            }
        };

        let response = response.and_then(|response| {
            let request = this.inflight.front().ok_or(StreamError::UnexpectedResponse)?;
            request.check(response)
        });

        let item = match response {
            Ok(response) => {
                this.reporter.observed.announcements.record(this.reporter.id, &stream.release);
                this.acknowledge(&response);
                response_from_wire(response)
            }
            Err(failure) => {
                this.reporter.record_failure(&failure);
                Err(unreachable(failure))
            }
        };

        // The peer ends the stream after a rejection, and a stream that has failed must not be used again.
        let is_accepted = matches!(item, Ok(Ok(_)));
        if !is_accepted {
            this.stream = None;
        }
        Poll::Ready(Some(item))
    }
}

fn request_to_wire(request: AppendEntriesRequest<TypeConfig>) -> v1::AppendRequest {
    v1::AppendRequest {
        vote: Some(vote_to_wire(request.vote)),
        prev: request.prev_log_id.map(id_to_wire),
        entries: request.entries.into_iter().map(entry_to_wire).collect(),
        commit: request.leader_commit.map(id_to_wire),
        ..v1::AppendRequest::default()
    }
}

fn response_from_wire(response: v1::AppendResponse) -> AppendOutcome {
    match response.result {
        Some(AppendResult::Matched(matched)) => Ok(Ok(matched.last.map(id_from_wire))),
        Some(AppendResult::Conflict(id)) => Ok(Err(AppendError::Conflict { log_id: id_from_wire(id), hint: None })),
        Some(AppendResult::HigherVote(vote)) => {
            let vote = vote_from_wire(Some(vote)).map_err(unreachable)?;
            Ok(Err(AppendError::HigherVote(vote)))
        }
        Some(AppendResult::Receiving(_)) | None => Err(unreachable("empty append response")),
    }
}

fn is_progress_report(response: &v1::AppendResponse) -> bool {
    matches!(response.result, Some(AppendResult::Receiving(_)))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_response_cannot_name_entries_that_were_not_sent() {
        let id = |index| v1::LogId { term: 1, node_id: 1, index };
        let matched = |index| AppendResult::Matched(v1::append_response::Matched { last: Some(id(index)) });
        let check = |last_entry, result| {
            let request = InflightRequest { bytes: 0, prev: Some(4), last_entry };
            request.check(v1::AppendResponse { result: Some(result), ..v1::AppendResponse::default() })
        };

        check(None, matched(4)).unwrap();
        check(Some(6), matched(6)).unwrap();
        check(Some(6), AppendResult::Conflict(id(4))).unwrap();

        assert_matches!(check(None, matched(5)), Err(StreamError::UnexpectedResponse));
        assert_matches!(check(Some(6), AppendResult::Conflict(id(7))), Err(StreamError::UnexpectedResponse));
    }
}
