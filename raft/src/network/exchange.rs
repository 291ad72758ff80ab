//! Appends over one gRPC stream: requests go out while answers come in, in the same order.
//!
//! The core runs many short sessions (one per heartbeat, one per probe); they share one [`Link`], which is handed back
//! when a session ends with nothing outstanding, and closed otherwise.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{Stream, StreamExt};
use kuorum_proto::v1::{self, append_response::Result as Answer, raft_client::RaftClient};
use openraft::{
    errors::RPCError,
    raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult},
};
use tokio::{
    sync::mpsc,
    time::{Instant, Sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming, transport::Channel};

use super::{
    APPEND_WINDOW,
    client::{APPEND_TIMEOUT, unreachable},
    entry_to_wire, id_from_wire, id_to_wire, vote_from_wire, vote_to_wire,
    window::Window,
};
use crate::{
    peers::Peers,
    ports::NodeId,
    types::{Response, TypeConfig},
};

/// How long a notice waits for the next append. Followers apply that much later; front-ends follow the leader.
const NOTICE_DELAY: Duration = Duration::from_millis(5);

/// Notes what the other end of a link says about itself.
#[derive(Clone)]
pub(super) struct Notes {
    pub(super) peers: Arc<Peers>,
    pub(super) id: NodeId,
    /// Whether the link may carry entries, not heartbeats alone.
    pub(super) entries: bool,
}

impl Notes {
    pub(super) fn failed(&self, reason: &str) {
        metrics::counter!("etcd_network_peer_sent_failures_total", "To" => format!("{:x}", self.id)).increment(1);
        if self.entries {
            self.peers.failed(self.id, reason);
        }
    }

    fn answered(&self, answer: &v1::AppendResponse, asked: Instant) {
        self.peers.answered(self.id, answer.short_of_disk, Instant::now().into_std());
        if self.entries {
            self.peers.clear_error(self.id);
        } else {
            metrics::histogram!("etcd_network_peer_round_trip_time_seconds", "To" => format!("{:x}", self.id))
                .record(asked.elapsed());
        }
    }
}

/// An open append stream.
pub(super) struct Link {
    requests: mpsc::Sender<v1::AppendRequest>,
    answers: Streaming<v1::AppendResponse>,
    /// When the oldest unanswered request is given up.
    deadline: Pin<Box<Sleep>>,
    /// When a notice that is held back is sent.
    notice: Pin<Box<Sleep>>,
}

impl Link {
    /// Opens a stream.
    ///
    /// # Errors
    /// No connection, or the peer refuses it.
    pub(super) async fn open(
        mut client: RaftClient<Channel>,
        address: impl FnOnce(ReceiverStream<v1::AppendRequest>) -> Request<ReceiverStream<v1::AppendRequest>>,
    ) -> Result<Self, Status> {
        let (requests, outgoing) = mpsc::channel(APPEND_WINDOW);
        let answers = client.append(address(ReceiverStream::new(outgoing))).await?.into_inner();
        let timer = || Box::pin(tokio::time::sleep(APPEND_TIMEOUT));
        Ok(Self { requests, answers, deadline: timer(), notice: timer() })
    }

    /// The next answer, or why there will be none. `awaited`: whether anything was asked.
    fn poll_answer(&mut self, cx: &mut Context<'_>, awaited: bool) -> Poll<Result<v1::AppendResponse, String>> {
        Poll::Ready(match self.answers.poll_next_unpin(cx) {
            Poll::Ready(Some(Ok(answer))) if awaited => {
                self.deadline.as_mut().reset(Instant::now() + APPEND_TIMEOUT);
                Ok(answer)
            }
            Poll::Ready(Some(Ok(_))) => Err("an answer to nothing".to_owned()),
            Poll::Ready(Some(Err(status))) => Err(status.message().to_owned()),
            Poll::Ready(None) => Err("the append stream was closed".to_owned()),
            Poll::Pending if awaited && self.deadline.as_mut().poll(cx).is_ready() => {
                Err("an append is not answered in time".to_owned())
            }
            Poll::Pending => return Poll::Pending,
        })
    }

    /// Whether the peer still takes requests, as far as is known here.
    pub(super) fn is_open(&self) -> bool {
        !self.requests.is_closed()
    }
}

/// One session on a [`Link`]: a stream of answers, which drives the sending as it is polled.
pub(super) struct Exchange<'p, S> {
    /// Where the link goes back to.
    home: &'p mut Option<Link>,
    /// `None` when the session has ended.
    link: Option<Link>,
    /// `None` when it has ended.
    input: Option<S>,
    /// Never more than [`APPEND_WINDOW`] requests, so the link's queue has room for each.
    window: Window,
    began: Instant,
    notes: Notes,
}

impl<'p, S> Exchange<'p, S> {
    pub(super) fn new(home: &'p mut Option<Link>, link: Link, input: S, notes: Notes) -> Self {
        Self { home, link: Some(link), input: Some(input), window: Window::default(), began: Instant::now(), notes }
    }

    /// Sends what the core has, as far as there is room.
    fn send<R: Response>(&mut self, cx: &mut Context<'_>)
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Unpin,
    {
        let Some(link) = &mut self.link else { return };
        let was_idle = !self.window.awaits_answer();
        // A request that the link does not take gets no answer, and that ends the session.
        while self.window.has_room()
            && let Some(input) = &mut self.input
        {
            match input.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.input = None,
                Poll::Ready(Some(request)) => match self.window.offer(request_to_wire(request)) {
                    Some(request) => drop(link.requests.try_send(request)),
                    None => link.notice.as_mut().reset(Instant::now() + NOTICE_DELAY),
                },
            }
        }
        if self.window.holds_notice()
            && (self.input.is_none() || !self.notes.entries || link.notice.as_mut().poll(cx).is_ready())
            && let Some(notice) = self.window.release()
        {
            drop(link.requests.try_send(notice));
        }
        if was_idle && self.window.awaits_answer() {
            link.deadline.as_mut().reset(Instant::now() + APPEND_TIMEOUT);
        }
    }
}

type Item<R> = Result<StreamAppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>;

impl<R, S> Stream for Exchange<'_, S>
where
    R: Response,
    S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Unpin,
{
    type Item = Item<R>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item<R>>> {
        let this = self.get_mut();
        loop {
            this.send(cx);
            let Some(link) = &mut this.link else { return Poll::Ready(None) };
            if !this.window.awaits_answer() && this.input.is_none() {
                *this.home = this.link.take().filter(Link::is_open);
                return Poll::Ready(None);
            }
            let item = match ready!(link.poll_answer(cx, this.window.awaits_answer())) {
                Ok(answer) => {
                    this.notes.answered(&answer, this.began);
                    let Some(answer) = this.window.answered(answer) else { continue };
                    answer_from_wire(answer)
                }
                Err(failure) => {
                    this.notes.failed(&failure);
                    Err(unreachable(failure))
                }
            };
            if !matches!(item, Ok(Ok(_))) {
                this.link = None; // the peer ends the stream behind a refusal
            }
            return Poll::Ready(Some(item));
        }
    }
}

fn request_to_wire<R: Response>(request: AppendEntriesRequest<TypeConfig<R>>) -> v1::AppendRequest {
    v1::AppendRequest {
        vote: Some(vote_to_wire(request.vote)),
        prev: request.prev_log_id.map(id_to_wire),
        entries: request.entries.into_iter().map(entry_to_wire).collect(),
        commit: request.leader_commit.map(id_to_wire),
    }
}

fn answer_from_wire<R: Response>(answer: v1::AppendResponse) -> Item<R> {
    match answer.result {
        Some(Answer::Matched(matched)) => Ok(Ok(matched.last.map(id_from_wire))),
        Some(Answer::Conflict(id)) => Ok(Err(StreamAppendError::Conflict(id_from_wire(id)))),
        Some(Answer::HigherVote(vote)) => {
            let vote = vote_from_wire(Some(vote)).map_err(unreachable)?;
            Ok(Err(StreamAppendError::HigherVote(vote)))
        }
        None => Err(unreachable("an empty answer")),
    }
}
