//! Keeps removed members out. One that is started from an old disk still takes itself for a member, and two of them can
//! elect a leader whose log contradicts the cluster's.

use parking_lot::Mutex;
use tokio::sync::SetOnce;
use tonic::{Code, Status, metadata::MetadataValue};

use crate::ports::NodeId;

/// Marks the error with which a removed member is rejected.
const REMOVED: &str = "kuorum-removed";

#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// See [`crate::ports::Applied::removed`].
    others: Mutex<Vec<NodeId>>,
    own: SetOnce<()>,
}

impl Removals {
    pub(crate) fn set(&self, removed: &[NodeId]) {
        removed.clone_into(&mut self.others.lock());
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.others.lock().contains(&id)
    }

    /// Rejects a message from a removed member.
    pub(crate) fn admit(&self, from: NodeId) -> Result<(), Status> {
        if !self.contains(from) {
            return Ok(());
        }
        let mut status = Status::permission_denied("the sender was removed from the cluster");
        status.metadata_mut().insert(REMOVED, MetadataValue::from(1));
        Err(status)
    }

    /// Learns from a peer's error whether this member was removed.
    pub(crate) fn inspect(&self, status: &Status) {
        if status.code() == Code::PermissionDenied && status.metadata().contains_key(REMOVED) {
            let _ = self.own.set(());
        }
    }

    /// Resolves with the reason to stop, once a peer has said that this member was removed.
    pub(crate) async fn own(&self) -> &'static str {
        self.own.wait().await;
        "it was removed from the cluster. To add this machine again, run `kuorum ctl member add`, and start it with an \
         empty data directory"
    }
}
