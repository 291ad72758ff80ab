//! Bounds the calls to one server, and shares that bound between the users on whose behalf they are made.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::error::CallError;

/// The calls in flight for one owner. One user's burst must not slow a healthy webhook down to its timeout.
const OWNER_IN_FLIGHT_MAX: usize = 128;
/// The calls in flight for all owners. With the default flags, kube-apiserver has 600 seats for them.
const IN_FLIGHT_MAX: usize = 512;
/// The calls in flight and waiting, which bounds the memory that an unresponsive server can tie up. An owner can add a
/// call only while it has fewer than are left, so it gets at most half, and leaves room for the others.
const PENDING_MAX: usize = 2048;
/// As long as a request waits for its seats by default.
const WAIT_MAX: Duration = Duration::from_secs(15);

pub(crate) struct CallQueue {
    in_flight: Semaphore,
    pending: Mutex<Pending>,
}

#[derive(Default)]
struct Pending {
    total: usize,
    /// The owners that have pending calls.
    owners: HashMap<String, Owner>,
}

struct Owner {
    pending: usize,
    in_flight: Arc<Semaphore>,
}

/// The right to send a call, until it is dropped.
pub(crate) struct Slot<'a> {
    _own_share: OwnedSemaphorePermit,
    _in_flight: SemaphorePermit<'a>,
    _pending: PendingCall<'a>,
}

struct PendingCall<'a> {
    queue: &'a CallQueue,
    owner: &'a str,
}

impl Default for CallQueue {
    fn default() -> Self {
        CallQueue {
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            pending: Mutex::default(),
        }
    }
}

impl CallQueue {
    /// Waits for the turn of a call of `owner`.
    pub(crate) async fn acquire<'a>(&'a self, owner: &'a str) -> Result<Slot<'a>, CallError> {
        let busy = || CallError::NotSent("too many earlier calls are still waiting for this server");
        let (pending, own_share) = self.enter(owner).ok_or_else(busy)?;
        let turn = async { Some((own_share.acquire_owned().await.ok()?, self.in_flight.acquire().await.ok()?)) };
        let (own_permit, shared_permit) = tokio::time::timeout(WAIT_MAX, turn).await.ok().flatten().ok_or_else(busy)?;
        Ok(Slot {
            _own_share: own_permit,
            _in_flight: shared_permit,
            _pending: pending,
        })
    }

    fn enter<'a>(&'a self, owner: &'a str) -> Option<(PendingCall<'a>, Arc<Semaphore>)> {
        let mut pending = self.pending.lock();
        if pending.owners.get(owner).map_or(0, |own| own.pending) >= PENDING_MAX - pending.total {
            return None;
        }

        pending.total += 1;
        let first_call = || Owner {
            pending: 0,
            in_flight: Arc::new(Semaphore::new(OWNER_IN_FLIGHT_MAX)),
        };
        let own = pending.owners.entry(owner.to_owned()).or_insert_with(first_call);
        own.pending += 1;
        Some((PendingCall { queue: self, owner }, own.in_flight.clone()))
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let mut pending = self.queue.pending.lock();
        pending.total -= 1;
        if let Some(own) = pending.owners.get_mut(self.owner) {
            own.pending -= 1;
            if own.pending == 0 {
                pending.owners.remove(self.owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use futures_util::FutureExt;
    use futures_util::future::{MaybeDone, maybe_done};

    use super::*;

    /// Starts `PENDING_MAX` calls. Returns how many are in flight and how many wait, and what keeps them pending.
    fn burst<'a>(queue: &'a CallQueue, owner: &'a str) -> ((usize, usize), impl Sized + use<'a>) {
        let mut calls: Vec<_> = (0..PENDING_MAX).map(|_| maybe_done(Box::pin(queue.acquire(owner)))).collect();
        let mut context = Context::from_waker(Waker::noop());
        let waiting = calls
            .iter_mut()
            .filter_map(|call| call.poll_unpin(&mut context).is_pending().then_some(()))
            .count();
        ((calls.iter().filter(|call| matches!(call, MaybeDone::Done(Ok(_)))).count(), waiting), calls)
    }

    #[tokio::test]
    async fn each_burst_leaves_room_for_the_next_owner() {
        let queue = CallQueue::default();
        let test = async {
            let bursts = ["a", "b", "c", "d", "e"].map(|owner| burst(&queue, owner));
            let counts: Vec<_> = bursts.iter().map(|(counts, _)| *counts).collect();
            assert_eq!(counts, [(128, 896), (128, 384), (128, 128), (128, 0), (0, 64)]);
        };
        tokio::task::coop::unconstrained(test).await;
        let pending = queue.pending.lock();
        assert_eq!((pending.total, pending.owners.len(), queue.in_flight.available_permits()), (0, 0, IN_FLIGHT_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waits_too_long_is_not_sent() {
        let queue = CallQueue::default();
        let mut slots = Vec::new();
        for _ in 0..OWNER_IN_FLIGHT_MAX {
            slots.push(queue.acquire("a").await.unwrap());
        }
        assert!(matches!(queue.acquire("a").await, Err(CallError::NotSent(_))));

        slots.pop();
        assert!(queue.acquire("a").await.is_ok());
    }
}
