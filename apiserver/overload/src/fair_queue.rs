//! A semaphore whose owners take turns, and each have a limit and a queue of their own.
//!
//! With one queue for all, a client that sends a thousand requests would delay every other client by a thousand turns.
//! Here the owners are served round-robin, one request at a time. An owner at its own limit leaves the round until it
//! releases something. An owner that neither holds nor waits for anything has no state.
//!
//! The amounts have the caller's unit: bytes of memory, turns on the CPU, or responses.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::owner::Owner;

/// The requests of one owner that may wait. More than a few connections' streams, so that a flood waits here instead
/// of being rejected as fast as it can be sent.
pub(super) const WAITING_MAX: usize = 4096;

/// In the unit of the queue's amounts. A larger request is admitted when it is alone.
#[derive(Clone, Copy)]
pub struct Limits {
    pub total: usize,
    pub per_owner: usize,
}

/// The order among the requests of one owner. It has no effect on other owners.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Urgent,
    Normal,
}

/// What a queue counts by.
pub trait Key: Clone + Eq + Hash {}

impl<K: Clone + Eq + Hash> Key for K {}

#[derive(Clone)]
pub struct FairQueue<K = Owner>(Arc<Mutex<State<K>>>);

struct State<K> {
    limits: Limits,
    /// The sum of the amounts that the accounts hold.
    held: usize,
    /// The number of waiting requests in all accounts.
    waiting: usize,
    accounts: HashMap<K, Account>,
    /// The owners that have waiting requests, except for some that are at their own limit.
    turns: VecDeque<K>,
    last_ticket: u64,
}

#[derive(Default)]
struct Account {
    held: usize,
    waiting: BTreeMap<Position, Waiter>,
    /// Whether the owner is in `State::turns`.
    has_turn: bool,
}

struct Waiter {
    amount: usize,
    grant: oneshot::Sender<()>,
}

/// Sorts urgent requests first, and then by arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    urgency: Urgency,
    ticket: u64,
}

/// A position in the queue, and then a share of the limit. Released on drop.
pub struct Permit<K: Key = Owner> {
    queue: FairQueue<K>,
    owner: K,
    amount: usize,
    position: Position,
    granted: oneshot::Receiver<()>,
}

impl<K: Key> FairQueue<K> {
    pub fn new(limits: Limits) -> Self {
        let state = State {
            limits,
            held: 0,
            waiting: 0,
            accounts: HashMap::new(),
            turns: VecDeque::new(),
            last_ticket: 0,
        };
        FairQueue(Arc::new(Mutex::new(state)))
    }

    pub fn set_limits(&self, limits: Limits) {
        let mut state = self.0.lock();
        state.limits = limits;
        state.dispatch();
    }

    /// Asks for `amount`, which is at least 1. Returns `None` if the owner's queue is full.
    pub fn enqueue(&self, owner: &K, amount: usize, urgency: Urgency) -> Option<Permit<K>> {
        let mut guard = self.0.lock();
        let state = &mut *guard;
        let account = state.accounts.entry(owner.clone()).or_default();
        // Urgent requests have room of their own.
        let waiting_max = match urgency {
            Urgency::Urgent => 2 * WAITING_MAX,
            Urgency::Normal => WAITING_MAX,
        };
        if account.waiting.len() >= waiting_max {
            return None;
        }

        state.last_ticket += 1;
        let (grant, granted) = oneshot::channel();
        let position = Position { urgency, ticket: state.last_ticket };
        account.waiting.insert(position, Waiter { amount, grant });
        state.waiting += 1;
        state.reconsider(owner);
        Some(Permit {
            queue: self.clone(),
            owner: owner.clone(),
            amount,
            position,
            granted,
        })
    }

    /// Returns the amount that has been granted.
    pub fn held(&self) -> usize {
        self.0.lock().held
    }

    pub fn waiting(&self) -> usize {
        self.0.lock().waiting
    }
}

impl<K: Key> State<K> {
    /// After a change of its account, puts the owner into the round or forgets it, and grants what now fits.
    fn reconsider(&mut self, owner: &K) {
        match self.accounts.get_mut(owner) {
            Some(account) if account.has_turn => {}
            Some(account) if !account.waiting.is_empty() => {
                account.has_turn = true;
                self.turns.push_back(owner.clone());
            }
            Some(account) if account.held == 0 => drop(self.accounts.remove(owner)),
            _ => {}
        }
        self.dispatch();
    }

    /// Grants requests in turn, until one exceeds the total limit.
    fn dispatch(&mut self) {
        let fits = |held: usize, amount: usize, limit: usize| held == 0 || held.saturating_add(amount) <= limit;
        while let Some(owner) = self.turns.pop_front() {
            let Some(account) = self.accounts.get_mut(&owner) else { continue };
            let first = account.waiting.first_entry();
            match first.filter(|next| fits(account.held, next.get().amount, self.limits.per_owner)) {
                Some(next) if fits(self.held, next.get().amount, self.limits.total) => {
                    let Waiter { amount, grant } = next.remove();
                    account.held += amount;
                    self.held += amount;
                    self.waiting -= 1;
                    // The permit has the receiver, and gives the amount back when it is dropped.
                    let _ = grant.send(());
                    self.turns.push_back(owner);
                }
                // The request keeps its turn, or smaller ones would starve it.
                Some(_) => return self.turns.push_front(owner),
                None if account.held == 0 => drop(self.accounts.remove(&owner)),
                None => account.has_turn = false,
            }
        }
    }
}

impl<K: Key> Permit<K> {
    /// Resolves, once, when the amount has been granted.
    pub async fn granted(&mut self) {
        let _ = (&mut self.granted).await;
    }

    /// Changes the granted amount to at least 1, unless that exceeds the total limit and others hold a part of it. It
    /// never waits, because two holders could wait for each other.
    pub fn resize(&mut self, amount: usize) -> bool {
        let state = &mut *self.queue.0.lock();
        let Some(account) = state.accounts.get_mut(&self.owner) else {
            return false;
        };

        let held = state.held - self.amount + amount;
        if amount > self.amount && held > state.limits.total.max(amount) {
            return false;
        }

        account.held = account.held - self.amount + amount;
        state.held = held;
        self.amount = amount;
        state.reconsider(&self.owner);
        true
    }
}

impl<K: Key> Drop for Permit<K> {
    fn drop(&mut self) {
        let state = &mut *self.queue.0.lock();
        let Some(account) = state.accounts.get_mut(&self.owner) else {
            return;
        };

        match account.waiting.remove(&self.position) {
            Some(_) => state.waiting -= 1,
            None => {
                account.held -= self.amount;
                state.held -= self.amount;
            }
        }
        state.reconsider(&self.owner);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn enqueue(queue: &FairQueue, owner: u8, amount: usize) -> Permit {
        queue
            .enqueue(&Owner::Address([192, 0, 2, owner].into()), amount, Urgency::Normal)
            .unwrap()
    }

    fn is_granted(permit: &mut Permit) -> bool {
        permit.granted().now_or_never().is_some()
    }

    #[test]
    fn owners_take_turns_and_leave_no_state_behind() {
        let queue = FairQueue::new(Limits { total: 1, per_owner: 1 });
        let mut permits: Vec<_> = [1, 1, 1, 1, 2, 3, 2].map(|owner| (owner, enqueue(&queue, owner, 1))).into();
        let mut order = Vec::new();
        while let Some(index) = permits.iter_mut().position(|(_, permit)| is_granted(permit)) {
            order.push(permits.remove(index).0);
        }
        assert_eq!(order, [1, 2, 3, 1, 2, 1, 1]);

        let state = queue.0.lock();
        assert_eq!((state.held, state.waiting, state.accounts.len(), state.turns.len()), (0, 0, 0, 0));
    }

    #[test]
    fn an_owner_at_its_limit_delays_nobody_and_a_large_request_runs_alone() {
        let queue = FairQueue::new(Limits { total: 10, per_owner: 4 });
        let mut permits = [(1, 3), (1, 3), (2, 1), (3, 20), (4, 1)].map(|(owner, n)| enqueue(&queue, owner, n));
        assert_eq!(permits.each_mut().map(is_granted), [true, false, true, false, false]);

        let [first, cancelled, second, mut large, mut small] = permits;
        drop((cancelled, first, second));
        assert!(is_granted(&mut large) && !is_granted(&mut small));
        drop(large);
        assert!(is_granted(&mut small));
    }

    #[test]
    fn an_urgent_request_overtakes_its_owners_full_queue() {
        let queue = FairQueue::new(Limits { total: 2, per_owner: 1 });
        let owner = Owner::Address([192, 0, 2, 1].into());
        let mut flood: Vec<_> = std::iter::from_fn(|| queue.enqueue(&owner, 1, Urgency::Normal)).collect();
        assert_eq!(flood.len(), 1 + WAITING_MAX);

        let mut urgent = queue.enqueue(&owner, 1, Urgency::Urgent).unwrap();
        assert!(is_granted(&mut enqueue(&queue, 2, 1)));
        flood.remove(0);
        assert!(is_granted(&mut urgent));
    }
}
