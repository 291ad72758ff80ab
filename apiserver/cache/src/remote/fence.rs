//! Batches fences for linearizable reads. All readers waiting when a fence is sent share it, and later readers share
//! the next one.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_util::Stream;
use kuorum_proto::v1;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::batching::Batcher;
use super::clock_skew::ClockSkew;
use super::contact::LeaderContact;
use crate::error::StoreError;

/// How long after a fence the next one may wait for more readers.
const BATCH_INTERVAL: Duration = Duration::from_millis(4);
/// If at least this many readers shared a fence, the next one waits for [`BUSY_INTERVAL`] however many are ready. Each
/// fence costs a round among the members, which would be a third of all CPU at 20,000 reads per second.
const BUSY_READERS_MIN: usize = 16;
const BUSY_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) struct Fences {
    state: Mutex<FenceState>,
    contact: Arc<LeaderContact>,
}

#[derive(Default)]
struct FenceState {
    /// Readers whose fence has not been sent. They cannot share the one in flight, which may miss a write that
    /// completed before they arrived.
    waiting: Vec<oneshot::Sender<u64>>,
    /// The readers that share the fence in flight.
    in_flight: Vec<oneshot::Sender<u64>>,
    /// The id of the fence in flight. A session has at most one at a time.
    in_flight_id: Option<u64>,
    last_id: u64,
    batcher: Batcher,
    /// Since when readers have waited without any fence being acknowledged, across sessions.
    waiting_since: Option<Instant>,
    /// How many readers shared the last acknowledged fence.
    last_batch_size: usize,
    /// The waker of the idle request stream.
    waker: Option<Waker>,
    /// The session generation. Request streams of earlier sessions end.
    session: u64,
    /// The most recent error, reported to readers that time out.
    last_error: String,
    /// The Kubernetes version that each fence announces.
    served_minor: u32,
    /// Whether each fence asks for compressed events.
    compress: bool,
    clock_skew: ClockSkew,
}

impl Fences {
    pub fn new(contact: Arc<LeaderContact>) -> Self {
        Fences { state: Mutex::default(), contact }
    }

    /// Returns a revision that includes every write that completed before this call.
    pub async fn wait(&self, deadline: Instant) -> Result<u64, StoreError> {
        match self.contact.unless_silent(deadline, || None, self.enqueue()).await {
            Some(Ok(revision)) => Ok(revision),
            _ => Err(StoreError::Unavailable(self.last_error())),
        }
    }

    /// Sends a fence without a reader, to check for a quorum.
    pub fn probe(&self) {
        drop(self.enqueue());
    }

    /// Announces the Kubernetes version that this front-end serves, now and in later sessions.
    pub fn announce_served(&self, minor: u32) {
        self.state.lock().served_minor = minor;
        self.probe();
    }

    pub fn set_compression(&self, compress: bool) {
        self.state.lock().compress = compress;
    }

    /// Records the member's answer to a clock probe.
    pub fn compare_clock(&self, median_time_ms: u64) {
        self.state.lock().clock_skew.record(median_time_ms);
    }

    fn enqueue(&self) -> oneshot::Receiver<u64> {
        let (done, receiver) = oneshot::channel();
        let waker = {
            let mut state = self.state.lock();
            state.waiting.push(done);
            let outstanding = state.waiting.len() + state.in_flight.len();
            state.batcher.record_arrival(outstanding);
            state.waiting_since.get_or_insert_with(Instant::now);
            state.take_waker_if_sendable()
        };
        waker.into_iter().for_each(Waker::wake);
        receiver
    }

    /// Returns for how long readers have waited without any fence being acknowledged.
    pub fn silence(&self) -> Duration {
        self.state.lock().waiting_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn last_error(&self) -> String {
        let state = self.state.lock();
        if state.last_error.is_empty() {
            "no member is responding".to_owned()
        } else {
            state.last_error.clone()
        }
    }

    /// Starts a session and returns its request stream. Fences of the previous session are resent.
    pub fn open(self: &Arc<Self>, open: v1::session_request::Open) -> SessionRequests {
        let mut state = self.state.lock();
        state.session += 1;
        state.retry();

        let first = v1::SessionRequest { request: Some(v1::session_request::Request::Open(open)) };
        SessionRequests {
            fences: self.clone(),
            session: state.session,
            first: Some(first),
        }
    }

    /// Ends the session. In-flight fences wait for the next one.
    pub fn close(&self, last_error: &str) {
        let mut state = self.state.lock();
        state.session += 1;
        state.last_error = last_error.to_owned();
        state.retry();
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Fails all readers. They may hold objects of a history that has ended, and must not act on them in the next.
    pub fn fail_waiting(&self) {
        let mut state = self.state.lock();
        "the store has begun a new history".clone_into(&mut state.last_error);
        state.waiting.clear();
        state.in_flight.clear();
    }

    /// Gives `revision` to the readers of the fence `id`, unless that fence is no longer in flight.
    pub fn acknowledged(&self, id: u64, revision: u64) {
        let mut state = self.state.lock();
        if state.in_flight_id != Some(id) {
            return;
        }

        self.contact.record();
        let done = std::mem::take(&mut state.in_flight);
        state.last_batch_size = done.len();
        if let Some(sent) = state.batcher.sent_at() {
            metrics::histogram!("kuorum_store_fence_duration_seconds").record(sent.elapsed());
        }
        metrics::counter!("kuorum_store_fenced_reads_total").increment(done.len() as u64);

        state.in_flight_id = None;
        state.waiting_since = if state.waiting.is_empty() { None } else { Some(Instant::now()) };
        let waker = state.take_waker_if_sendable();
        drop(state);

        // Send the next fence before waking the readers of this one.
        waker.into_iter().for_each(Waker::wake);
        for waiter in done {
            // A reader that timed out has dropped its receiver.
            let _ = waiter.send(revision);
        }
    }
}

impl FenceState {
    /// Returns whether readers need a fence, and none is in flight.
    fn is_sendable(&self) -> bool {
        self.in_flight_id.is_none() && !self.waiting.is_empty()
    }

    /// Takes the request stream's waker if the stream has a fence to send. The caller wakes it after unlocking.
    fn take_waker_if_sendable(&mut self) -> Option<Waker> {
        if self.is_sendable() { self.waker.take() } else { None }
    }

    /// Requeues the in-flight readers and drops those that timed out.
    fn retry(&mut self) {
        self.in_flight_id = None;
        let mut requeued = std::mem::take(&mut self.in_flight);
        requeued.append(&mut self.waiting);
        requeued.retain(|waiter| !waiter.is_closed());
        self.waiting = requeued;
    }
}

/// The requests of one session: `Open`, then fences.
pub(crate) struct SessionRequests {
    fences: Arc<Fences>,
    session: u64,
    first: Option<v1::SessionRequest>,
}

impl Stream for SessionRequests {
    type Item = v1::SessionRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<v1::SessionRequest>> {
        let this = &mut *self;
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(first));
        }

        let mut state = this.fences.state.lock();
        if state.session != this.session {
            return Poll::Ready(None);
        }

        state.waker = Some(cx.waker().clone());
        if !state.is_sendable() {
            return Poll::Pending;
        }

        // Under load, the fence is held back so that more readers share it.
        let readers = state.waiting.len();
        if state.last_batch_size >= BUSY_READERS_MIN {
            ready!(state.batcher.poll_elapsed(cx, BUSY_INTERVAL));
        } else if !state.batcher.is_complete(readers, 0) {
            ready!(state.batcher.poll_elapsed(cx, BATCH_INTERVAL));
        }

        state.batcher.record_send(readers);
        state.last_id += 1;
        state.in_flight_id = Some(state.last_id);
        state.in_flight = std::mem::take(&mut state.waiting);

        let fence = v1::session_request::Fence {
            id: state.last_id,
            served_kubernetes_minor: state.served_minor,
            compress: state.compress,
            clock_probe: state.batcher.sent_at().and_then(|now| state.clock_skew.probe(now)),
        };
        Poll::Ready(Some(v1::SessionRequest { request: Some(v1::session_request::Request::Fence(fence)) }))
    }
}
