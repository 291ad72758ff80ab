//! A member's background tasks. The leader expires keys, compacts the change log, evicts idle clients, promotes
//! learners and checks for corruption. Every member deletes compacted rows, publishes its own addresses and monitors
//! its disk.

mod compact;
mod corruption_check;
pub mod disk;
mod expire;
mod membership;
mod peer_report;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_raft::Node;
use kuorum_raft::ports::Member;
use tokio_util::sync::CancellationToken;

use crate::config::Retention;
use crate::consensus::WriteGate;
use crate::engine::data_dir::Identity;
use crate::history::LeftoverCheck;
use crate::machine::Store;
use crate::mvcc;
use crate::transport::connect::PeerConnector;

/// State shared by the background tasks.
#[derive(Clone)]
pub struct Housekeeping {
    pub node: Arc<Node>,
    pub store: Arc<Store>,
    pub connector: Arc<PeerConnector>,
    pub identity: Identity,
    pub leftovers: Arc<LeftoverCheck>,
    pub gate: WriteGate,
    /// The attributes that this member publishes to the cluster.
    pub member: Member,
    pub retention: Retention,
    /// Interval between corruption checks. Zero disables them.
    pub corrupt_check: Duration,
    pub keeps_expired_keys: bool,
}

impl Housekeeping {
    /// Starts the tasks; they end with `stop`.
    pub fn start(self, stop: &CancellationToken) {
        if !self.keeps_expired_keys {
            spawn_until(stop, self.clone().expire());
        }

        spawn_until(stop, self.clone().compact());
        spawn_until(stop, self.clone().evict_idle_clients());
        spawn_until(stop, self.clone().delete_compacted_rows());
        spawn_until(stop, self.clone().run_corruption_checks());
        spawn_until(stop, self.clone().step_down_if_unhealthy());
        spawn_until(stop, self.clone().publish());
        spawn_until(stop, self.clone().promote());
        spawn_until(stop, self.report_peer_problems());
    }

    fn is_leader(&self) -> bool {
        self.node.status().borrow().leader == Some(self.identity.member_id)
    }

    /// Reads the store on a blocking thread. A failure is logged, and the task tries again at its next tick.
    async fn read<T: Send + 'static>(
        &self,
        subject: &'static str,
        read: impl FnOnce(&Store) -> mvcc::Result<T> + Send + 'static,
    ) -> Option<T> {
        let store = self.store.clone();
        // The panic hook reports a thread that has panicked.
        let outcome = kuorum_raft::threads::spawn_blocking(move || read(&store)).await.ok()?;
        outcome
            .inspect_err(|error| tracing::warn!(%error, "{subject} could not be read; retrying"))
            .ok()
    }
}

/// Runs `task` in the background until it ends or `stop` is cancelled.
pub fn spawn_until(stop: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    // Boxed, so that the cancellation is compiled once, and not for each future.
    let task: BoxFuture<'static, ()> = Box::pin(task);
    tokio::spawn(stop.clone().run_until_cancelled_owned(task));
}
