//! The memory of each user's watches and connections. They last, so they do not wait for it as requests do.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::owner::Owner;
use crate::priority::Priority;

/// A little less than an idle one takes, because the rest of the heap must not look smaller than it is.
pub const CONNECTION_BYTES: usize = 24 << 10;
pub const WATCH_BYTES: usize = 5 << 9;

#[derive(Clone, Default)]
pub struct ClientMemory(Arc<Mutex<Accounts>>);

#[derive(Default)]
struct Accounts {
    by_owner: HashMap<Owner, Account>,
    held: usize,
}

struct Account {
    bytes: usize,
    priority: Priority,
    disconnect: CancellationToken,
}

/// A part of its owner's account, until it is dropped.
pub struct Charge {
    memory: ClientMemory,
    owner: Owner,
    bytes: usize,
    disconnect: CancellationToken,
}

impl ClientMemory {
    pub fn charge(&self, owner: Owner, priority: Priority, bytes: usize) -> Charge {
        let accounts = &mut *self.0.lock();
        let new = || Account { bytes: 0, priority, disconnect: CancellationToken::new() };
        let account = accounts.by_owner.entry(owner.clone()).or_insert_with(new);
        account.bytes += bytes;
        accounts.held += bytes;
        Charge {
            memory: self.clone(),
            owner,
            bytes,
            disconnect: account.disconnect.clone(),
        }
    }

    pub fn held(&self) -> usize {
        self.0.lock().held
    }

    pub fn held_by(&self, owner: &Owner) -> usize {
        self.0.lock().by_owner.get(owner).map_or(0, |account| account.bytes)
    }

    /// Ends the connections of the owners that hold more than `bytes`, except administrators and system components.
    pub fn disconnect_above(&self, bytes: usize) {
        for (owner, account) in &mut self.0.lock().by_owner {
            if account.bytes > bytes && account.priority <= Priority::Workload {
                tracing::debug!(%owner, bytes = account.bytes, "memory is full; closing a user's connections");
                std::mem::take(&mut account.disconnect).cancel();
            }
        }
    }
}

impl Charge {
    /// Resolves when the owner must give up its connections.
    pub async fn disconnected(&self) {
        self.disconnect.cancelled().await;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let accounts = &mut *self.memory.0.lock();
        accounts.held -= self.bytes;
        let Some(account) = accounts.by_owner.get_mut(&self.owner) else {
            return;
        };
        account.bytes -= self.bytes;
        if account.bytes == 0 {
            accounts.by_owner.remove(&self.owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_an_ordinary_owner_above_its_share_is_disconnected() {
        let memory = ClientMemory::default();
        let charge = |host, priority| memory.charge(Owner::Address([192, 0, 2, host].into()), priority, 10);
        let charges = [
            charge(1, Priority::Workload),
            charge(1, Priority::Workload),
            charge(2, Priority::Workload),
            charge(3, Priority::System),
            charge(3, Priority::System),
        ];

        memory.disconnect_above(15);
        let is_disconnected = |charge: &Charge| charge.disconnected().now_or_never().is_some();
        assert_eq!(charges.each_ref().map(is_disconnected), [true, true, false, false, false]);
        assert!(!is_disconnected(&charge(1, Priority::Workload)));

        drop(charges);
        assert!(memory.held() == 0 && memory.0.lock().by_owner.is_empty());
    }
}
