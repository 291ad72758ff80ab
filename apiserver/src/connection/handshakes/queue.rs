//! The order in which waiting handshakes are served. Flows take turns. Within a flow, and among new flows, the oldest
//! comes first while the queue is short, and the newest once it is congested (adaptive LIFO).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// The queue is congested when its oldest entry has waited this long.
const TARGET_DELAY: Duration = Duration::from_millis(100);

/// The hash of what distinguishes a client before it has authenticated.
pub type FlowId = u64;
/// A number that grows with each use.
pub type Ticket = u64;

pub struct Queue<T> {
    capacity: usize,
    entries: BTreeMap<Ticket, Entry<T>>,
    flows: HashMap<FlowId, Flow>,
    /// The flows that wait for their first turn, and the others. The two alternate, so that neither starves.
    new_flows: BTreeMap<Ticket, FlowId>,
    old_flows: BTreeMap<Ticket, FlowId>,
    prefers_new: bool,
    last_ticket: Ticket,
}

struct Entry<T> {
    flow: FlowId,
    since: Instant,
    value: T,
}

struct Flow {
    /// Its key in `new_flows` or `old_flows`.
    turn: Ticket,
    /// Never empty.
    entries: BTreeSet<Ticket>,
}

impl<T> Queue<T> {
    pub fn new(capacity: usize) -> Self {
        let (entries, flows, new_flows, old_flows) = Default::default();
        Queue { capacity, entries, flows, new_flows, old_flows, prefers_new: false, last_ticket: 0 }
    }

    /// Adds a value. A full queue drops its oldest one.
    pub fn push(&mut self, flow: FlowId, value: T, now: Instant) -> Ticket {
        if let Some(&oldest) = self.entries.keys().next().filter(|_| self.entries.len() >= self.capacity) {
            self.remove(oldest);
        }
        let ticket = self.next_ticket();
        self.entries.insert(ticket, Entry { flow, since: now, value });
        let flow = self.flows.entry(flow).or_insert_with(|| {
            self.new_flows.insert(ticket, flow);
            Flow { turn: ticket, entries: BTreeSet::new() }
        });
        flow.entries.insert(ticket);
        ticket
    }

    /// Takes the value whose turn it is.
    pub fn pop(&mut self, now: Instant) -> Option<T> {
        let is_congested = now.duration_since(self.entries.values().next()?.since) >= TARGET_DELAY;
        let (id, turn) = (self.next_flow(is_congested)?, self.next_ticket());
        let flow = self.flows.get_mut(&id)?;
        flow.turn = turn;
        self.old_flows.insert(turn, id);
        let ticket = *if is_congested { flow.entries.last() } else { flow.entries.first() }?;
        self.remove(ticket)
    }

    pub fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let entry = self.entries.remove(&ticket)?;
        let flow = self.flows.get_mut(&entry.flow)?;
        flow.entries.remove(&ticket);
        if flow.entries.is_empty() {
            self.new_flows.remove(&flow.turn);
            self.old_flows.remove(&flow.turn);
            self.flows.remove(&entry.flow);
        }
        Some(entry.value)
    }

    fn next_flow(&mut self, is_congested: bool) -> Option<FlowId> {
        self.prefers_new = !self.prefers_new;
        let takes_new = self.old_flows.is_empty() || (self.prefers_new && !self.new_flows.is_empty());
        let next = match (takes_new, is_congested) {
            (true, true) => self.new_flows.pop_last(),
            (true, false) => self.new_flows.pop_first(),
            (false, _) => self.old_flows.pop_first(),
        };
        next.map(|(_, id)| id)
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        self.last_ticket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: usize = 6000;

    /// Queues an entry for each flow, and returns their indexes in the order in which they are served after `delay`.
    fn order(flows: impl IntoIterator<Item = FlowId>, delay: Duration) -> Vec<usize> {
        let (mut queue, now) = (Queue::new(CAPACITY), Instant::now());
        for (index, flow) in flows.into_iter().enumerate() {
            queue.push(flow, index, now);
        }
        let order = std::iter::from_fn(|| queue.pop(now + delay)).collect();
        assert_eq!(queue.entries.len() + queue.flows.len() + queue.new_flows.len() + queue.old_flows.len(), 0);
        order
    }

    #[test]
    fn the_newest_comes_first_only_under_congestion() {
        for flows in [[1, 1, 1], [1, 2, 3]] {
            assert_eq!(order(flows, Duration::ZERO), [0, 1, 2]);
            assert_eq!(order(flows, TARGET_DELAY), [2, 1, 0]);
        }
    }

    #[test]
    fn a_client_does_not_wait_for_the_storm_before_it() {
        for addresses in [1, 5000] {
            let storm = (0..90_000).map(|dial| dial % addresses + 1);
            let administrator = FlowId::from(addresses == 1);
            let order = order(storm.chain([administrator]), TARGET_DELAY);
            assert_eq!((order[0], order.len()), (90_000, CAPACITY));
        }
    }

    #[test]
    fn a_flow_does_not_wait_for_the_storm_after_it() {
        let order = order([0].into_iter().chain([1; 5000]), TARGET_DELAY);
        assert_eq!(order[..3], [5000, 4999, 0]);
    }
}
