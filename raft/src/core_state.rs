//! Reads the state of openraft's core.

use openraft::{Raft, RaftState, RaftTypeConfig, storage::RaftStateMachine};
use tokio::sync::oneshot;

/// Calls `read` in the core, after every message that was sent to it before. Returns `None` if the core has stopped.
///
/// The caller may be canceled. openraft's own `with_raft_state` logs an error when that happens.
pub(crate) async fn read<C: RaftTypeConfig, M: RaftStateMachine<C>, T: Send + 'static>(
    raft: &Raft<C, M>,
    read: impl FnOnce(&RaftState<C>) -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    raft.external_request(move |state| drop(sender.send(read(state)))).await.ok()?;
    receiver.await.ok()
}
