//! Limits the connections that have not yet carried an authenticated request.
//!
//! Anyone who can reach the port can open them, and each holds a file descriptor until it times out. At the limit, the
//! address with the most connections loses its oldest one, so a flood neither exhausts descriptors nor locks out other
//! clients.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::LazyLock;

use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Enough for the kubelets of the largest supported cluster (5,000) to reconnect at once.
const CONNECTIONS_MAX: u64 = 8192;

/// The limit is process-wide, like `RLIMIT_NOFILE`, and is at most half of that.
pub static UNAUTHENTICATED: LazyLock<ConnectionLimit> = LazyLock::new(|| {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    ConnectionLimit::new(CONNECTIONS_MAX.min(files / 2) as usize)
});

pub struct ConnectionLimit {
    capacity: usize,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    /// By source address, oldest first. Dropping a sender displaces its connection.
    by_address: HashMap<IpAddr, BTreeMap<u64, oneshot::Sender<()>>>,
    count: usize,
    next_id: u64,
}

/// A connection's slot under the limit, released on drop.
pub struct Slot<'a> {
    limit: &'a ConnectionLimit,
    address: IpAddr,
    id: u64,
    displaced: oneshot::Receiver<()>,
}

impl ConnectionLimit {
    fn new(capacity: usize) -> Self {
        ConnectionLimit { capacity, connections: Mutex::default() }
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Registers a new connection, displacing another if the limit is reached.
    pub fn admit(&self, address: IpAddr) -> Slot<'_> {
        let mut connections = self.connections.lock();
        if connections.count >= self.capacity {
            connections.displace();
        }

        let (sender, displaced) = oneshot::channel();
        let id = connections.next_id;
        connections.next_id += 1;
        connections.insert(address, id, sender);
        Slot { limit: self, address, id, displaced }
    }
}

impl Connections {
    fn displace(&mut self) {
        let oldest = self
            .by_address
            .iter()
            .filter_map(|(address, all)| Some((all.len(), *all.keys().next()?, *address)));
        if let Some((_, id, address)) = oldest.max_by_key(|(count, id, _)| (*count, std::cmp::Reverse(*id))) {
            self.remove(address, id);
            metrics::counter!("kuorum_unauthenticated_connections_evicted_total").increment(1);
        }
    }

    fn insert(&mut self, address: IpAddr, id: u64, sender: oneshot::Sender<()>) {
        self.by_address.entry(address).or_default().insert(id, sender);
        self.count += 1;
    }

    fn remove(&mut self, address: IpAddr, id: u64) -> Option<oneshot::Sender<()>> {
        let all = self.by_address.get_mut(&address)?;
        let sender = all.remove(&id)?;
        self.count -= 1;
        if all.is_empty() {
            self.by_address.remove(&address);
        }
        Some(sender)
    }
}

impl Slot<'_> {
    /// Counts the connection for another address. It keeps its age, and an displaced one stays displaced.
    pub fn transfer(&mut self, address: IpAddr) {
        let mut connections = self.limit.connections.lock();
        if let Some(sender) = connections.remove(self.address, self.id) {
            connections.insert(address, self.id, sender);
        }
        self.address = address;
    }

    /// Resolves when the connection must close to make room.
    pub async fn displaced(&mut self) {
        let _ = (&mut self.displaced).await;
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.limit.connections.lock().remove(self.address, self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_transferred_connection_counts_for_its_client() {
        let limit = ConnectionLimit::new(3);
        let mut slots = [1, 2, 2, 2, 2].map(|host| {
            let mut slot = limit.admit(IpAddr::from([192, 0, 2, 100]));
            slot.transfer(IpAddr::from([192, 0, 2, host]));
            slot
        });
        let displaced = slots.each_mut().map(|slot| slot.displaced().now_or_never().is_some());
        assert_eq!(displaced, [false, true, true, false, false]);

        drop(slots);
        assert!(limit.connections.lock().by_address.is_empty());
    }

    #[test]
    fn the_busiest_address_loses_its_oldest_connection() {
        let limit = ConnectionLimit::new(3);
        let mut slots = [1, 2, 2, 2, 3, 4].map(|host| limit.admit(IpAddr::from([192, 0, 2, host])));
        let displaced = slots.each_mut().map(|slot| slot.displaced().now_or_never().is_some());
        assert_eq!(displaced, [true, true, true, false, false, false]);
        drop(slots);

        let mut slots = [1, 2, 2, 2, 2].map(|host| limit.admit(IpAddr::from([192, 0, 2, host])));
        let displaced = slots.each_mut().map(|slot| slot.displaced().now_or_never().is_some());
        assert_eq!(displaced, [false, true, true, false, false]);
        drop(slots);
        let connections = limit.connections.lock();
        assert_eq!((connections.count, connections.by_address.len()), (0, 0));
    }
}
