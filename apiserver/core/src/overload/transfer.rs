//! What a response holds until it is sent: its seats, and for a large one its share of the [`LargeResponses`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::fairness::Permit;
use super::large_responses::{Demand, FlowId, LargeResponses, Reservation};
use crate::body::Body;

/// A response that advances by less than this in one interval waits for its client, and makes room for another one.
const PROGRESS_BYTES_MIN: usize = 1 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one response. Cheap to clone.
#[derive(Clone)]
pub struct Transfer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `None` if only seats limit the response.
    flow: Option<FlowId>,
    admitted: Option<Reservation>,
    postponed: Option<Postponed>,
    seats: Option<Permit>,
    /// The bytes of the current [`PROGRESS_INTERVAL`].
    recent_bytes: usize,
    monitor: Option<AbortOnDropHandle<()>>,
}

/// Why a large response was not admitted.
pub enum Postponed {
    Queued(Reservation),
    QueueFull,
}

/// Releases all that a response holds when it is dropped.
pub struct TransferGuard(pub Transfer);

impl Transfer {
    pub fn new(flow: Option<FlowId>) -> Self {
        Transfer(Arc::new(Mutex::new(State { flow, ..State::default() })))
    }

    /// Returns whether a large response may be sent now. Otherwise [`Transfer::take_postponed`] tells why not.
    pub fn admit(&self, responses: &Arc<LargeResponses>, demand: Demand) -> bool {
        let mut state = self.0.lock();
        let Some(flow) = state.flow.filter(|_| state.admitted.is_none()) else { return true };
        match responses.reserve(flow, demand) {
            Some(reservation) if reservation.admitted().now_or_never().is_some() => state.admitted = Some(reservation),
            reservation => state.postponed = Some(reservation.map_or(Postponed::QueueFull, Postponed::Queued)),
        }
        state.admitted.is_some()
    }

    pub fn take_postponed(&self) -> Option<Postponed> {
        self.0.lock().postponed.take()
    }

    /// Waits for the turn of a queued response.
    pub async fn wait(&self, reservation: Reservation) {
        reservation.admitted().await;
        self.0.lock().admitted = Some(reservation);
    }

    pub fn is_large(&self) -> bool {
        self.0.lock().admitted.is_some()
    }

    pub fn release(&self) {
        let state = std::mem::take(&mut *self.0.lock());
        drop(state);
    }

    async fn monitor(self, deadline: Instant) {
        while Instant::now() < deadline {
            tokio::time::sleep_until(deadline.min(Instant::now() + PROGRESS_INTERVAL)).await;
            let mut state = self.0.lock();
            if std::mem::take(&mut state.recent_bytes) < PROGRESS_BYTES_MIN {
                state.admitted = None;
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
        self.0.0.lock().recent_bytes += bytes;
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        self.0.release();
    }
}
