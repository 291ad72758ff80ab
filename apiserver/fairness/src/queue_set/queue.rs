//! The FIFO queues of a priority level, with their virtual time bookkeeping.

use std::collections::VecDeque;
use std::ops::Index;

use super::RequestKey;
use crate::seat_seconds::SeatSeconds;
use crate::work::Work;

/// One queue.
#[derive(Debug, Default)]
pub struct Queue {
    waiting: VecDeque<u32>,
    pub executing: usize,
    pub seats_in_use: u64,
    /// The virtual start time (R) of the next request. Meaningless while the queue is inactive.
    pub next_dispatch_r: SeatSeconds,
    /// Sums over the waiting requests.
    pub initial_seats: u64,
    pub seats_max: u64,
    pub work: SeatSeconds,
}

impl Queue {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn front(&self) -> Option<RequestKey> {
        self.waiting.front().copied().map(RequestKey)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = RequestKey> {
        self.waiting.iter().copied().map(RequestKey)
    }

    fn is_active(&self) -> bool {
        !self.waiting.is_empty() || self.executing > 0
    }
}

/// All queues of a level.
#[derive(Debug, Default)]
pub(super) struct Queues {
    queues: Vec<Queue>,
    /// A bitset of the queues that have waiting requests.
    waiting: Vec<u64>,
    /// The number of queues with waiting or executing requests.
    active: usize,
    /// The queue that was served last. Ties in virtual finish time are broken round-robin from here.
    last_served: u32,
}

impl Index<u32> for Queues {
    type Output = Queue;

    fn index(&self, index: u32) -> &Queue {
        &self.queues[index as usize]
    }
}

impl Queues {
    pub fn new(count: u32) -> Self {
        let mut queues = Queues::default();
        queues.grow(count);
        queues
    }

    pub fn active(&self) -> usize {
        self.active
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &Queue)> {
        self.queues.iter().enumerate().map(|(index, queue)| (index as u32, queue))
    }

    pub fn grow(&mut self, count: u32) {
        let count = count as usize;
        if self.queues.len() < count {
            self.queues.resize_with(count, Queue::default);
            self.waiting.resize(count.div_ceil(64), 0);
        }
    }

    /// Removes trailing queues beyond `count` once they are no longer in use.
    pub fn shrink(&mut self, count: u32) {
        while self.queues.len() > count as usize
            && self
                .queues
                .last()
                .is_some_and(|queue| !queue.is_active() && queue.seats_in_use == 0)
        {
            self.queues.pop();
        }
    }

    /// Returns the queue in `hand` with the least waiting work. Ties are broken from a rotating `offset`, so that flows
    /// that share a queue do not all pick it first.
    pub fn least_loaded(&self, hand: &[u32], offset: u64) -> u32 {
        let start = (offset % hand.len().max(1) as u64) as usize;
        let rotated = hand[start..].iter().chain(&hand[..start]).copied();
        rotated.min_by_key(|index| self[*index].work).unwrap_or(0)
    }

    /// Appends a request. An inactive queue restarts at virtual time `r`.
    pub fn push(&mut self, index: u32, key: RequestKey, work: &Work, r: SeatSeconds) {
        let queue = &mut self.queues[index as usize];
        if !queue.is_active() {
            queue.next_dispatch_r = r;
            self.active += 1;
        }

        queue.waiting.push_back(key.0);
        queue.initial_seats += u64::from(work.initial_seats);
        queue.seats_max += u64::from(work.seats_max());
        queue.work += work.total();
        self.waiting[index as usize / 64] |= 1 << (index % 64);
    }

    /// Removes a request from any position in the queue.
    pub fn remove(&mut self, index: u32, key: RequestKey, work: &Work) {
        let queue = &mut self.queues[index as usize];
        if queue.waiting.front() == Some(&key.0) {
            queue.waiting.pop_front();
        } else if let Some(position) = queue.waiting.iter().position(|queued| *queued == key.0) {
            queue.waiting.remove(position);
        } else {
            return;
        }

        queue.initial_seats -= u64::from(work.initial_seats);
        queue.seats_max -= u64::from(work.seats_max());
        queue.work -= work.total();
        if queue.waiting.is_empty() {
            self.waiting[index as usize / 64] &= !(1 << (index % 64));
            self.active -= usize::from(queue.executing == 0);
        }
    }

    /// Returns the queue whose head has the earliest virtual finish time, and that head. Heads for which `total`
    /// returns `None` are skipped.
    pub fn next(&self, total: impl Fn(RequestKey) -> Option<SeatSeconds>) -> Option<(u32, RequestKey)> {
        let count = self.queues.len() as u32;
        let mut best = None;
        for (word, bits) in self.waiting.iter().enumerate() {
            let mut remaining = *bits;
            while remaining != 0 {
                let index = word as u32 * 64 + remaining.trailing_zeros();
                remaining &= remaining - 1;
                let Some(key) = self.queues.get(index as usize).and_then(Queue::front) else {
                    continue;
                };
                let Some(total) = total(key) else { continue };

                let finish = self[index].next_dispatch_r + total;
                let distance = (index + count - self.last_served.min(count - 1) - 1) % count;
                if best.is_none_or(|(best_order, _, _)| (finish, distance) < best_order) {
                    best = Some(((finish, distance), index, key));
                }
            }
        }
        best.map(|(_, index, key)| (index, key))
    }

    pub fn mark_served(&mut self, index: u32) {
        self.last_served = index;
    }

    /// Records that a dequeued request starts on `seats`, and charges the queue its estimated work.
    pub fn start_request(&mut self, index: u32, seats: u32, work: SeatSeconds) {
        let queue = &mut self.queues[index as usize];
        self.active += usize::from(!queue.is_active());
        queue.executing += 1;
        queue.seats_in_use += u64::from(seats);
        queue.next_dispatch_r += work;
    }

    /// Records that a request has finished and corrects the charge to the actual usage. Its seats are freed separately.
    pub fn finish_request(&mut self, index: u32, correction: SeatSeconds) {
        let queue = &mut self.queues[index as usize];
        queue.executing -= 1;
        queue.next_dispatch_r += correction;
        self.active -= usize::from(!queue.is_active());
    }

    pub fn free_seats(&mut self, index: u32, seats: u32) {
        self.queues[index as usize].seats_in_use -= u64::from(seats);
    }

    pub fn bound_next_dispatch(&mut self, index: u32, r: SeatSeconds) {
        let queue = &mut self.queues[index as usize];
        queue.next_dispatch_r = queue.next_dispatch_r.max(r);
    }
}
