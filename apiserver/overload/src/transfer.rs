//! What a response holds until it is sent: its seats, and for a large one its turn.
//!
//! Responses that share the CPU and the network all finish late, and beyond some number none finishes before its
//! timeout. So an owner's further large responses wait while earlier ones are in danger of that.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_apiserver_http::body::Body;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::fair_queue::{self, FairQueue, Limits, Urgency};
use crate::fairness::Permit;
use crate::owner::Owner;

/// Lists with less JSON than this are limited only by seats. A response that advances by less in a second waits for its
/// client, and would gain nothing from the others' waiting.
pub const LARGE_BYTES_MIN: usize = 1 << 20;

/// For each core, an owner may have one large response that is not yet known to finish in time.
pub fn large_responses(cores: usize) -> FairQueue {
    FairQueue::new(Limits { total: usize::MAX, per_owner: cores })
}

/// The state of one response. Cheap to clone.
#[derive(Clone, Default)]
pub struct Transfer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    turn: Option<fair_queue::Permit>,
    postponed: Option<Postponed>,
    seats: Option<Permit>,
    unsent_bytes: usize,
    monitor: Option<AbortOnDropHandle<()>>,
}

/// Why a large response was not admitted.
pub enum Postponed {
    Queued(fair_queue::Permit),
    QueueFull,
}

/// Releases all that a response holds when it is dropped.
pub struct TransferGuard(pub Transfer);

impl Transfer {
    /// Returns whether a large response of `bytes` may be sent now. Otherwise [`Transfer::take_postponed`] tells why
    /// not.
    pub fn admit(&self, queue: &FairQueue, owner: &Owner, bytes: usize, urgency: Urgency) -> bool {
        let mut state = self.0.lock();
        state.unsent_bytes = bytes;
        if state.turn.is_some() {
            return true;
        }

        let Some(mut turn) = queue.enqueue(owner, 1, urgency) else {
            state.postponed = Some(Postponed::QueueFull);
            return false;
        };
        if turn.granted().now_or_never().is_none() {
            state.postponed = Some(Postponed::Queued(turn));
            return false;
        }

        state.turn = Some(turn);
        true
    }

    pub fn take_postponed(&self) -> Option<Postponed> {
        self.0.lock().postponed.take()
    }

    /// Waits for the turn of a queued response.
    pub async fn wait(&self, mut turn: fair_queue::Permit) {
        turn.granted().await;
        self.0.lock().turn = Some(turn);
    }

    pub fn is_large(&self) -> bool {
        self.0.lock().turn.is_some()
    }

    pub fn release(&self) {
        let state = std::mem::take(&mut *self.0.lock());
        drop(state);
    }

    /// Ends the turn of a response that could finish at half its speed, or that waits for its client.
    async fn monitor(self, deadline: Instant) {
        while Instant::now() < deadline {
            let before = self.0.lock().unsent_bytes;
            tokio::time::sleep_until(deadline.min(Instant::now() + Duration::from_secs(1))).await;
            let mut state = self.0.lock();
            let bytes_per_second = before - state.unsent_bytes;
            let seconds_left = (deadline - Instant::now()).as_secs() as usize;
            let waits_for_client = bytes_per_second < LARGE_BYTES_MIN;
            if waits_for_client || state.unsent_bytes <= bytes_per_second * seconds_left / 2 {
                state.turn = None;
            }
        }
        self.release();
    }
}

impl TransferGuard {
    /// Holds `seats` until `body` is sent, but not beyond the deadline, so that a client that does not read cannot keep
    /// them.
    pub fn hold(self, seats: Permit, body: &mut Body, deadline: Instant) {
        {
            let mut state = self.0.0.lock();
            state.seats = Some(seats);
            state.monitor = Some(AbortOnDropHandle::new(tokio::spawn(self.0.clone().monitor(deadline))));
        }
        body.on_part(move |bytes| self.record_sent(bytes));
    }

    fn record_sent(&self, bytes: usize) {
        let unsent = &mut self.0.0.lock().unsent_bytes;
        *unsent = unsent.saturating_sub(bytes);
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        self.0.release();
    }
}
