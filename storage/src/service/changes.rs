//! Wakes sessions and write streams when the cluster changes. Raft's status changes with every log entry, which must
//! not wake the streams of all front-ends.

use std::sync::Arc;

use kuorum_raft::Node;
use tokio::sync::watch;

use crate::history::History;
use crate::machine::Store;

/// Returns a receiver that is notified of a new leader, term, membership, feature level or history identity. It is
/// closed when Raft has stopped.
pub(super) fn watch(node: Arc<Node>, store: &Store, history: History) -> watch::Receiver<()> {
    let (sender, receiver) = watch::channel(());
    let mut status = node.status();
    let mut milestones = store.milestones();
    kuorum_raft::threads::spawn(async move {
        let mut last = None;
        loop {
            let raft = {
                let status = status.borrow_and_update();
                (status.leader, status.term, status.membership.clone())
            };
            let current = Some((raft, node.feature_level(), history.identity()));
            if current != last {
                last = current;
                sender.send_replace(());
            }

            tokio::select! {
                biased;
                () = sender.closed() => return,
                changed = status.changed() => if changed.is_err() { return },
                // `history` keeps the store and its sender alive.
                _ = milestones.changed() => {}
            }
        }
    });
    receiver
}
