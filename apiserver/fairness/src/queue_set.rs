//! Fair queuing for server requests: the queues of one priority level and their dispatch order. Upstream:
//! `k8s.io/apiserver/pkg/util/flowcontrol/fairqueuing/queueset`.
//!
//! The progress meter R counts the seat-seconds that each active queue has been entitled to since the start. A queue's
//! next request has a virtual start: the R at which it would begin if all queues were served concurrently with an equal
//! share of the seats. The head with the earliest virtual *finish* is dispatched next. A request's cost is estimated at
//! dispatch and corrected on completion, so each queue is charged for its actual usage.
//!
//! A request holds the larger of its initial and final seats until it ends. A head that needs more seats than are free
//! blocks later requests, so wide requests do not starve.
//!
//! Differences from kube-apiserver: a full queue always rejects (upstream does not while another queue's head is
//! waiting for seats, which lets queues grow without bound), a canceled request triggers the next dispatch immediately,
//! and requests of light flows may overtake by using [`spare`] seats.

mod queue;
mod spare;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::task::Waker;

use smallvec::SmallVec;

use crate::Nanos;
use crate::demand::{DemandStats, Integrator};
use crate::seat_seconds::SeatSeconds;
use crate::spec::LimitResponse;
use crate::work::{SERVICE_ESTIMATE, Work};
use queue::{Queue, Queues};
use spare::SpareSeats;

/// Tasks to wake after all locks have been released.
pub type WakeList = SmallVec<Waker, 4>;

/// Identifies a request in a queue set, from its arrival until [`QueueSet::leave`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestKey(u32);

/// The reason a request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// No seat is free and the level does not queue.
    ConcurrencyLimit,
    QueueFull,
    /// The request exceeded its queue wait limit.
    TimeOut,
    /// The client canceled the request while it was queued.
    Cancelled,
}

/// Whether a request is queued or executing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestState {
    Waiting,
    Executing,
}

/// The outcome of [`QueueSet::leave`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveOutcome {
    /// The request was still queued, after waiting for `waited`.
    Waiting { waited: Nanos },
    /// The request executed for `executed`. If `release` is set, its seats are still held and the caller must call
    /// [`QueueSet::release`] at that time.
    Executed { executed: Nanos, release: Option<Nanos> },
}

#[derive(Debug)]
struct Entry<D> {
    state: RequestState,
    queue: Option<u32>,
    flow: u64,
    /// The seats that the request adds to its flow's demand.
    demand: u32,
    /// Whether the request's seats come from the spare ones.
    is_spare: bool,
    work: Work,
    arrived: Nanos,
    started: Nanos,
    arrival_r: SeatSeconds,
    waker: Option<Waker>,
    detail: D,
}

/// Seats that stay occupied after a request has finished, for its additional latency.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lingering {
    until: Nanos,
    seats: u32,
    queue: Option<u32>,
}

/// Cumulative request counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub dispatched: u64,
    pub rejected: u64,
    pub timed_out: u64,
    pub cancelled: u64,
}

/// The queues of a level.
#[derive(Debug)]
pub struct QueueSet<D> {
    response: LimitResponse,
    seats_max: u32,
    queues: Queues,
    spare: SpareSeats,
    entries: Vec<Option<Entry<D>>>,
    free: Vec<u32>,
    lingering: BinaryHeap<Reverse<Lingering>>,
    /// The time for which a call to [`QueueSet::release`] is already scheduled.
    release_scheduled: Option<Nanos>,
    r: SeatSeconds,
    last: Nanos,
    enqueued: u64,
    waiting: usize,
    executing: usize,
    /// Invariant: the sum of the seats of executing requests and of lingering seats.
    seats_in_use: u64,
    /// Invariant: the sum over waiting requests.
    seats_waiting: u64,
    demand: Integrator,
    totals: Totals,
}

impl<D> QueueSet<D> {
    pub fn new(now: Nanos, response: LimitResponse, seats_max: u32) -> Self {
        let mut demand = Integrator::default();
        demand.reset(now);
        QueueSet {
            response,
            seats_max,
            queues: Queues::new(queue_count(&response)),
            spare: SpareSeats::default(),
            entries: Vec::new(),
            free: Vec::new(),
            lingering: BinaryHeap::new(),
            release_scheduled: None,
            r: SeatSeconds::ZERO,
            last: now,
            enqueued: 0,
            waiting: 0,
            executing: 0,
            seats_in_use: 0,
            seats_waiting: 0,
            demand,
            totals: Totals::default(),
        }
    }

    /// Dispatches, queues or rejects a new request. `hash` identifies its flow. Upstream: `StartRequest`.
    pub fn arrive(
        &mut self,
        now: Nanos,
        work: Work,
        hash: u64,
        detail: D,
        woken: &mut WakeList,
    ) -> Result<(RequestKey, RequestState), Reason> {
        self.advance(now);
        // Seats that were just released go to queued requests first.
        self.dispatch(now, woken);

        let queue = match self.response {
            LimitResponse::Exempt => None,
            LimitResponse::Reject if self.can_accommodate(work.seats_max()) => None,
            LimitResponse::Reject => return Err(self.reject(Reason::ConcurrencyLimit)),
            LimitResponse::Queue { dealer, length_max } => {
                let index = self.queues.least_loaded(&dealer.deal(hash), self.enqueued);
                self.enqueued += 1;
                if self.queues[index].len() >= length_max {
                    return Err(self.reject(Reason::QueueFull));
                }
                Some(index)
            }
        };

        let entry = Entry {
            state: RequestState::Waiting,
            queue,
            flow: hash,
            demand: work.seats_max(),
            is_spare: false,
            work,
            arrived: now,
            started: now,
            arrival_r: self.r,
            waker: None,
            detail,
        };

        let key = self.insert(entry);
        match queue {
            None => self.start_request(now, key),
            Some(index) => {
                self.queues.push(index, key, &work, self.r);
                self.spare.arrive(now, hash, work.seats_max());
                self.waiting += 1;
                self.seats_waiting += u64::from(work.seats_max());
                self.dispatch(now, woken);
            }
        }

        self.record_demand(now);
        Ok((key, self.state(key)))
    }

    /// Returns the request's state. If it is queued, `waker` is woken on dispatch.
    pub fn poll(&mut self, key: RequestKey, waker: &Waker) -> RequestState {
        let Some(entry) = self.entry_mut(key) else {
            return RequestState::Executing;
        };

        if entry.state == RequestState::Waiting && entry.waker.as_ref().is_none_or(|current| !current.will_wake(waker))
        {
            entry.waker = Some(waker.clone());
        }
        entry.state
    }

    /// Finishes a request, or cancels it for `reason` if it is still queued. The key is invalid afterwards.
    pub fn leave(
        &mut self,
        now: Nanos,
        key: RequestKey,
        reason: Reason,
        woken: &mut WakeList,
    ) -> Option<(LeaveOutcome, D)> {
        self.advance(now);
        let entry = self.entries.get_mut(key.0 as usize)?.take()?;
        self.free.push(key.0);
        if entry.queue.is_some() {
            self.spare.leave(entry.flow, entry.demand);
        }
        if entry.is_spare {
            self.spare.in_use -= u64::from(entry.demand);
        }

        let outcome = match entry.state {
            RequestState::Waiting => {
                self.waiting -= 1;
                self.seats_waiting -= u64::from(entry.work.seats_max());
                if let Some(index) = entry.queue {
                    self.queues.remove(index, key, &entry.work);
                    self.bound_next_dispatch(index);
                }

                self.reject(reason);
                LeaveOutcome::Waiting { waited: now.saturating_sub(entry.arrived) }
            }
            RequestState::Executing => {
                let executed = now.saturating_sub(entry.started);
                LeaveOutcome::Executed {
                    executed,
                    release: self.finish_request(now, &entry, executed),
                }
            }
        };

        self.queues.shrink(queue_count(&self.response));
        self.dispatch(now, woken);
        self.record_demand(now);
        Some((outcome, entry.detail))
    }

    /// Releases lingering seats that have expired. Returns the time of the next release, if any.
    pub fn release(&mut self, now: Nanos, woken: &mut WakeList) -> Option<Nanos> {
        self.advance(now);
        self.queues.shrink(queue_count(&self.response));
        self.dispatch(now, woken);
        self.record_demand(now);
        self.release_scheduled = self.lingering.peek().map(|Reverse(next)| next.until);
        self.release_scheduled
    }

    /// Changes the configuration. Queued requests stay in their queues, and surplus queues drain before they are
    /// removed.
    pub fn configure(&mut self, now: Nanos, response: LimitResponse, seats_max: u32, woken: &mut WakeList) {
        self.advance(now);
        self.response = response;
        self.seats_max = seats_max;
        self.queues.grow(queue_count(&response));
        self.queues.shrink(queue_count(&response));
        self.dispatch(now, woken);
        self.record_demand(now);
    }

    /// Returns the demand statistics since the previous call.
    pub(crate) fn observe(&mut self, now: Nanos) -> DemandStats {
        self.demand.reset(now)
    }

    pub fn is_idle(&self) -> bool {
        self.waiting == 0 && self.executing == 0
    }

    pub fn seats_max(&self) -> u32 {
        self.seats_max
    }

    pub fn seats_in_use(&self) -> u64 {
        self.seats_in_use
    }

    pub fn waiting(&self) -> usize {
        self.waiting
    }

    pub fn executing(&self) -> usize {
        self.executing
    }

    pub fn totals(&self) -> Totals {
        self.totals
    }

    pub fn progress(&self) -> SeatSeconds {
        self.r
    }

    fn insert(&mut self, entry: Entry<D>) -> RequestKey {
        match self.free.pop() {
            Some(slot) => {
                self.entries[slot as usize] = Some(entry);
                RequestKey(slot)
            }
            None => {
                self.entries.push(Some(entry));
                RequestKey((self.entries.len() - 1) as u32)
            }
        }
    }

    fn entry(&self, key: RequestKey) -> Option<&Entry<D>> {
        self.entries.get(key.0 as usize)?.as_ref()
    }

    fn entry_mut(&mut self, key: RequestKey) -> Option<&mut Entry<D>> {
        self.entries.get_mut(key.0 as usize)?.as_mut()
    }

    fn state(&self, key: RequestKey) -> RequestState {
        self.entry(key).map_or(RequestState::Executing, |entry| entry.state)
    }

    fn reject(&mut self, reason: Reason) -> Reason {
        self.totals.rejected += 1;
        self.totals.timed_out += u64::from(reason == Reason::TimeOut);
        self.totals.cancelled += u64::from(reason == Reason::Cancelled);
        reason
    }

    /// Advances R to `now`, assuming that the queues have not changed since the last call, and releases expired
    /// lingering seats. Call before any change.
    fn advance(&mut self, now: Nanos) {
        while self.lingering.peek().is_some_and(|Reverse(next)| next.until <= now) {
            let Some(Reverse(Lingering { until, seats, queue })) = self.lingering.pop() else {
                break;
            };

            self.progress_to(until);
            self.seats_in_use -= u64::from(seats);
            if let Some(index) = queue {
                self.queues.free_seats(index, seats);
            }
        }
        self.progress_to(now);
    }

    fn progress_to(&mut self, now: Nanos) {
        let time = now.saturating_sub(self.last);
        self.last = self.last.max(now);
        let seats = (self.seats_in_use + self.seats_waiting).min(u64::from(self.seats_max));
        self.r += SeatSeconds::per_queue(seats, self.queues.active(), time);
    }

    fn record_demand(&mut self, now: Nanos) {
        self.demand.set(now, self.seats_in_use + self.seats_waiting);
    }

    /// Returns whether a request of `seats` can start now. A request wider than the level may run alone. Upstream:
    /// `canAccommodateSeatsLocked`.
    fn can_accommodate(&self, seats: u32) -> bool {
        match self.response {
            LimitResponse::Exempt => true,
            _ if seats > self.seats_max => self.executing == 0,
            _ => self.seats_in_use + u64::from(seats) <= u64::from(self.seats_max),
        }
    }

    /// Returns the request to dispatch next, with its queue and whether it uses spare seats.
    fn select_next(&self, now: Nanos) -> Option<(u32, RequestKey, bool)> {
        let (index, key) = self.queues.next(|key| Some(self.entry(key)?.work.total()))?;
        let seats = self.entry(key)?.demand;
        let spare = self.spare.size(now, self.seats_max);
        let ordinary = u64::from(self.seats_max) - spare;

        // A request that also needs the spare seats would starve if others could overtake it.
        let is_wide = u64::from(seats) > ordinary;
        let fits = self.seats_in_use.saturating_sub(self.spare.in_use) + u64::from(seats) <= ordinary;
        if (fits || is_wide) && self.can_accommodate(seats) {
            return Some((index, key, false));
        }
        if is_wide || spare == 0 {
            return None;
        }

        let may_overtake = |entry: &&Entry<D>| {
            self.spare.admits(spare, entry.flow, entry.demand) && self.can_accommodate(entry.demand)
        };
        let (index, key) = self
            .queues
            .next(|key| Some(self.entry(key).filter(may_overtake)?.work.total()))?;
        Some((index, key, true))
    }

    /// Dispatches as many queued requests as the free seats allow. Upstream: `dispatchAsMuchAsPossibleLocked`.
    fn dispatch(&mut self, now: Nanos, woken: &mut WakeList) {
        while self.waiting > 0 && self.seats_in_use < u64::from(self.seats_max) {
            let Some((index, key, is_spare)) = self.select_next(now) else {
                return;
            };
            let Some(entry) = self.entry_mut(key) else { return };
            entry.is_spare = is_spare;

            let work = entry.work;
            if is_spare {
                self.spare.in_use += u64::from(work.seats_max());
            }

            self.queues.mark_served(index);
            self.queues.remove(index, key, &work);
            self.waiting -= 1;
            self.seats_waiting -= u64::from(work.seats_max());
            self.start_request(now, key);
            self.bound_next_dispatch(index);
            if let Some(waker) = self.entry_mut(key).and_then(|entry| entry.waker.take()) {
                woken.push(waker);
            }
        }
    }

    fn start_request(&mut self, now: Nanos, key: RequestKey) {
        let seats_max = self.seats_max;
        let Some(entry) = self.entries.get_mut(key.0 as usize).and_then(Option::as_mut) else {
            return;
        };
        entry.state = RequestState::Executing;
        entry.started = now;
        let total = entry.work.total();

        // If the final seats exceed the level's limit, spread the same work over fewer seats and a longer time.
        if entry.queue.is_some() && entry.work.final_seats > seats_max {
            entry.work.additional_latency = entry.work.final_work().duration_per_seat(u64::from(seats_max));
            entry.work.final_seats = seats_max;
        }

        self.executing += 1;
        self.totals.dispatched += 1;
        let seats = entry.work.seats_max();
        self.seats_in_use += u64::from(seats);
        if let Some(index) = entry.queue {
            self.queues.start_request(index, seats, total);
        }
    }

    /// Ends a request's initial phase. Returns the time to release its seats, unless an earlier release is scheduled.
    fn finish_request(&mut self, now: Nanos, entry: &Entry<D>, executed: Nanos) -> Option<Nanos> {
        self.executing -= 1;
        let seats = entry.work.seats_max();
        if let Some(index) = entry.queue {
            let initial = u64::from(entry.work.initial_seats);
            let correction = SeatSeconds::new(initial, executed) - SeatSeconds::new(initial, SERVICE_ESTIMATE);
            self.queues.finish_request(index, correction);
            self.bound_next_dispatch(index);
        }

        if entry.work.additional_latency == 0 {
            self.seats_in_use -= u64::from(seats);
            if let Some(index) = entry.queue {
                self.queues.free_seats(index, seats);
            }
            return None;
        }

        let until = now.saturating_add(entry.work.additional_latency);
        self.lingering.push(Reverse(Lingering { until, seats, queue: entry.queue }));
        if self.release_scheduled.is_some_and(|scheduled| scheduled <= until) {
            return None;
        }
        self.release_scheduled = Some(until);
        Some(until)
    }

    /// Keeps a queue's virtual start at or after the arrival of its oldest request, so that an underused queue cannot
    /// accumulate credit. Upstream: `boundNextDispatchLocked`.
    fn bound_next_dispatch(&mut self, index: u32) {
        if let Some(arrival_r) = self.queues[index]
            .front()
            .and_then(|key| self.entry(key))
            .map(|entry| entry.arrival_r)
        {
            self.queues.bound_next_dispatch(index, arrival_r);
        }
    }

    /// Visits all requests, for dumps and gauges: queued ones by queue and position, then executing ones.
    pub fn for_each_request(&self, mut visit: impl FnMut(RequestView<'_, D>)) {
        for (index, queue) in self.queues.iter() {
            for (position, entry) in queue.keys().filter_map(|key| self.entry(key)).enumerate() {
                visit(RequestView::new(entry, Some(index), Some(position)));
            }
        }

        let executing = self
            .entries
            .iter()
            .flatten()
            .filter(|entry| entry.state == RequestState::Executing);
        executing.for_each(|entry| visit(RequestView::new(entry, entry.queue, None)));
    }

    /// Visits all queues, for dumps.
    pub fn for_each_queue(&self, mut visit: impl FnMut(u32, &Queue)) {
        self.queues.iter().for_each(|(index, queue)| visit(index, queue));
    }
}

/// A read-only view of a request, for dumps and gauges.
#[derive(Debug)]
pub struct RequestView<'a, D> {
    pub queue: Option<u32>,
    /// The position in the queue, or `None` once the request is executing.
    pub position: Option<usize>,
    pub work: Work,
    pub arrived: Nanos,
    pub started: Option<Nanos>,
    pub detail: &'a D,
}

impl<'a, D> RequestView<'a, D> {
    fn new(entry: &'a Entry<D>, queue: Option<u32>, position: Option<usize>) -> Self {
        let started = (entry.state == RequestState::Executing).then_some(entry.started);
        RequestView {
            queue,
            position,
            work: entry.work,
            arrived: entry.arrived,
            started,
            detail: &entry.detail,
        }
    }
}

fn queue_count(response: &LimitResponse) -> u32 {
    match response {
        LimitResponse::Queue { dealer, .. } => dealer.deck(),
        LimitResponse::Exempt | LimitResponse::Reject => 0,
    }
}

#[cfg(test)]
mod tests;
