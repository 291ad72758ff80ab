//! Linearizable reads. Concurrent readers share one ReadIndex round; see [`Node::read_index`].

use std::sync::Arc;
use std::time::Duration;

use kuorum_raft::{Node, ReadError};

use crate::machine::Store;

/// A fence that takes longer fails with a no-quorum error instead of blocking forever.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Handle for running fences. Cheap to clone.
#[derive(Clone)]
pub struct Fences {
    node: Arc<Node>,
    store: Arc<Store>,
}

impl Fences {
    pub fn new(node: Arc<Node>, store: Arc<Store>) -> Self {
        Self { node, store }
    }

    /// Returns a locally applied revision that includes every write acknowledged before the call.
    ///
    /// # Errors
    /// If no leader confirmed the read in time.
    pub async fn read(&self) -> Result<u64, ReadError> {
        let applied = async { self.node.wait_applied(self.node.read_index().await?).await };
        tokio::time::timeout(TIMEOUT, applied)
            .await
            .map_err(|_| ReadError::NoLeader("timed out: no quorum".into()))??;
        Ok(self.store.hub().current_progress().revision)
    }
}
