//! The order in which waiting handshakes are served. Each address is a flow. Flows take turns, and so do the classes
//! within one. Within a class, and among new flows, the oldest comes first while the queue is short, and the newest once
//! it is congested (adaptive LIFO).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::Bound;
use std::time::Instant;

use kuorum_apiserver_core::overload::cpu::DELAY_MAX;

/// What distinguishes a client before it has authenticated.
#[derive(Clone, Copy)]
pub struct Origin {
    pub address: IpAddr,
    pub class: u64,
}

/// A number that grows with each use.
pub type Ticket = u64;

pub struct Queue<T> {
    capacity: usize,
    entries: BTreeMap<Ticket, Entry<T>>,
    flows: HashMap<IpAddr, Flow>,
    /// The flows that wait for their first turn, and the others. The two alternate, so that neither starves.
    new_flows: BTreeMap<Ticket, IpAddr>,
    old_flows: BTreeMap<Ticket, IpAddr>,
    prefers_new: bool,
    last_ticket: Ticket,
}

struct Entry<T> {
    origin: Origin,
    since: Instant,
    value: T,
}

struct Flow {
    /// Its key in `new_flows` or `old_flows`.
    turn: Ticket,
    /// The entries by class. Neither the map nor a set is empty.
    classes: BTreeMap<u64, BTreeSet<Ticket>>,
    last_class: u64,
}

impl Flow {
    fn len(&self) -> usize {
        self.classes.values().map(BTreeSet::len).sum()
    }

    /// Returns the entries of the class whose turn it is.
    fn next_class(&mut self) -> Option<&BTreeSet<Ticket>> {
        let later = self.classes.range((Bound::Excluded(self.last_class), Bound::Unbounded));
        let (class, entries) = later.chain(&self.classes).next()?;
        self.last_class = *class;
        Some(entries)
    }
}

impl<T> Queue<T> {
    pub fn new(capacity: usize) -> Self {
        let (entries, flows, new_flows, old_flows) = Default::default();
        Queue { capacity, entries, flows, new_flows, old_flows, prefers_new: false, last_ticket: 0 }
    }

    /// Adds a value. A full queue drops another one.
    pub fn push(&mut self, origin: Origin, value: T, now: Instant) -> Ticket {
        if self.entries.len() >= self.capacity {
            self.drop_for(origin.address);
        }
        let ticket = self.next_ticket();
        self.entries.insert(ticket, Entry { origin, since: now, value });
        let flow = self.flows.entry(origin.address).or_insert_with(|| {
            self.new_flows.insert(ticket, origin.address);
            Flow { turn: ticket, classes: BTreeMap::new(), last_class: 0 }
        });
        flow.classes.entry(origin.class).or_default().insert(ticket);
        ticket
    }

    /// Drops the oldest value of `arriving` or of the flow that has the oldest one, whichever has more.
    fn drop_for(&mut self, arriving: IpAddr) -> Option<T> {
        let addresses = [arriving, self.entries.values().next()?.origin.address];
        let longer = addresses.iter().filter_map(|address| self.flows.get(address)).max_by_key(|flow| flow.len())?;
        let oldest = *longer.classes.values().max_by_key(|entries| entries.len())?.first()?;
        self.remove(oldest)
    }

    /// Takes the value whose turn it is.
    pub fn pop(&mut self, now: Instant) -> Option<T> {
        let is_congested = now.duration_since(self.entries.values().next()?.since) >= DELAY_MAX;
        let (address, turn) = (self.next_flow(is_congested)?, self.next_ticket());
        let flow = self.flows.get_mut(&address)?;
        flow.turn = turn;
        self.old_flows.insert(turn, address);
        let entries = flow.next_class()?;
        let ticket = *if is_congested { entries.last() } else { entries.first() }?;
        self.remove(ticket)
    }

    pub fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let Entry { origin, value, .. } = self.entries.remove(&ticket)?;
        let flow = self.flows.get_mut(&origin.address)?;
        flow.classes.get_mut(&origin.class)?.remove(&ticket);
        flow.classes.retain(|_, entries| !entries.is_empty());
        if flow.classes.is_empty() {
            self.new_flows.remove(&flow.turn);
            self.old_flows.remove(&flow.turn);
            self.flows.remove(&origin.address);
        }
        Some(value)
    }

    fn next_flow(&mut self, is_congested: bool) -> Option<IpAddr> {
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
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    const CAPACITY: usize = 6000;

    /// Queues an entry for each address and class, and returns their indexes in the order of service after `delay`.
    fn order(origins: impl IntoIterator<Item = (u32, u64)>, delay: Duration) -> Vec<usize> {
        let (mut queue, now) = (Queue::new(CAPACITY), Instant::now());
        for (index, (address, class)) in origins.into_iter().enumerate() {
            queue.push(Origin { address: Ipv4Addr::from(address).into(), class }, index, now);
        }
        let order = std::iter::from_fn(|| queue.pop(now + delay)).collect();
        assert_eq!(queue.entries.len() + queue.flows.len() + queue.new_flows.len() + queue.old_flows.len(), 0);
        order
    }

    #[test]
    fn the_newest_comes_first_only_under_congestion() {
        for origins in [[(1, 0); 3], [(1, 0), (2, 0), (3, 0)]] {
            assert_eq!(order(origins, Duration::ZERO), [0, 1, 2]);
            assert_eq!(order(origins, DELAY_MAX), [2, 1, 0]);
        }
    }

    #[test]
    fn a_client_does_not_wait_for_the_storm_before_it() {
        for (addresses, client) in [(1, (1, 1)), (5000, (0, 0))] {
            let storm = (0..90_000).map(|dial| (dial % addresses + 1, 0));
            let order = order(storm.chain([client]), DELAY_MAX);
            assert_eq!((order[0], order.len()), (90_000, CAPACITY));
        }
    }

    #[test]
    fn a_client_neither_waits_for_the_storm_after_it_nor_is_dropped() {
        for (client, classes) in [((2, 0), 20), ((1, 99), 1)] {
            let storm = (0..3 * CAPACITY as u64).map(|dial| (1, dial % classes));
            assert!(order([client].into_iter().chain(storm), DELAY_MAX)[..3].contains(&0), "{client:?}");
        }
    }
}
