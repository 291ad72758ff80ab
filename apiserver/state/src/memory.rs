//! Gives the cache's [`Governor`](kuorum_cache::Governor) its hold on the rest of a front-end.

use kuorum_cache::{FrontEnd, Held, MemoryShares};
use tokio::time::Instant;

use crate::app::App;
use crate::custom;

impl App {
    /// Divides the memory between the caches, the request bodies and the responses.
    pub fn set_memory(&self, shares: MemoryShares) {
        self.cache.set_memory(shares);
        self.divide_pool(shares.pool_quarter(self.cache.memory_usage().heap));
    }
}

impl FrontEnd for App {
    fn held(&self) -> Held {
        Held {
            requests: self.overload.bodies.held() + self.cache.pinned().bytes + self.deliveries.stalled_bytes(),
            clients: self.overload.clients.held(),
        }
    }

    fn divide_pool(&self, quarter: usize) {
        self.overload.bodies.set_pool(quarter);
        self.cache.limit_pins(quarter);
        self.deliveries.set_limit(quarter / 2);
    }

    fn release_schemas(&self) {
        custom::release_schemas(self);
    }

    fn disconnect_above(&self, bytes: usize) {
        self.overload.clients.disconnect_above(bytes);
    }

    async fn catch_up(&self, deadline: Instant) -> bool {
        custom::catch_up(self, deadline).await.is_ok()
    }
}
