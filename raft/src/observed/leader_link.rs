//! A follower's link to its leader, as the transport sees it: who leads, and whether its append streams are open. This
//! stays current while the Raft core is blocked on the disk.

use std::time::Duration;

use tokio::sync::watch;

use crate::ports::{LogId, NodeId, Vote};

/// How long a stream that this member has ended with a conflict still counts as open. Longer than a heartbeat interval.
const CONFLICT_LINGER: Duration = Duration::from_millis(250);

/// Written by the append handler and by [`crate::leadership::failover`].
#[derive(Debug, Default)]
pub(crate) struct LeaderLink(watch::Sender<LinkState>);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkState {
    /// The newest leader that has sent an append to this process.
    pub(crate) leader: Option<Vote>,
    pub(crate) streams: Streams,
}

/// The state of the leader's append streams.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Streams {
    /// This many are open; never 0.
    Open(usize),
    #[default]
    Closed,
    /// All are closed, and the leader has refused a connection since. This member's log ends with `last`.
    Lost { last: Option<LogId> },
}

/// Counts as an open append stream until it is dropped.
pub(crate) struct OpenStream {
    link: watch::Sender<LinkState>,
    leader: Vote,
}

/// Orders leaders as openraft does: by term, then by id.
fn order(vote: Vote) -> (u64, NodeId) {
    (vote.term, vote.node_id)
}

impl LeaderLink {
    pub(crate) fn subscribe(&self) -> watch::Receiver<LinkState> {
        self.0.subscribe()
    }

    /// Records an append stream from `leader`. The streams of a deposed leader do not count.
    pub(crate) fn open(&self, leader: Vote) -> OpenStream {
        self.0.send_if_modified(|link| {
            if link.leader.map(order) > Some(order(leader)) {
                return false;
            }

            let others = match link.streams {
                Streams::Open(count) if link.leader == Some(leader) => count,
                _ => 0,
            };
            *link = LinkState { leader: Some(leader), streams: Streams::Open(others + 1) };
            true
        });
        OpenStream { link: self.0.clone(), leader }
    }

    /// Records that this member ends a stream with a conflict, which is no sign that the leader is gone. A member whose
    /// log has gone back would otherwise probe the leader after every heartbeat.
    pub(crate) fn linger_after_conflict(&self) {
        let Some(leader) = self.0.borrow().leader else { return };
        let stream = self.open(leader);
        crate::threads::spawn(async move {
            tokio::time::sleep(CONFLICT_LINGER).await;
            drop(stream);
        });
    }

    /// Records that `leader` has refused a connection, unless it has opened a stream meanwhile.
    pub(crate) fn mark_lost(&self, leader: Vote, last: Option<LogId>) {
        self.0.send_if_modified(|link| {
            let is_closed = *link == LinkState { leader: Some(leader), streams: Streams::Closed };
            if is_closed {
                link.streams = Streams::Lost { last };
            }
            is_closed
        });
    }

    /// Returns the state of the streams from `leader`, waiting up to `timeout` for them to be lost.
    pub(crate) async fn wait_lost(&self, leader: Vote, timeout: Duration) -> Option<Streams> {
        let mut link = self.subscribe();
        let is_decided = |link: &LinkState| link.leader != Some(leader) || matches!(link.streams, Streams::Lost { .. });
        let _ = tokio::time::timeout(timeout, link.wait_for(is_decided)).await;
        let link = *self.0.borrow();
        (link.leader == Some(leader)).then_some(link.streams)
    }

    /// Returns the leader that has sent appends, unless this member's saved `vote` is newer. It takes precedence over
    /// the leader that the Raft core reports.
    pub(crate) fn announced(&self, vote: Vote) -> Option<Vote> {
        self.0.borrow().leader.filter(|leader| order(*leader) >= order(vote))
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.link.send_if_modified(|link| {
            // The count has started again with a newer leader, and does not include this stream.
            if link.leader != Some(self.leader) {
                return false;
            }

            link.streams = match link.streams {
                Streams::Open(count @ 2..) => Streams::Open(count - 1),
                _ => Streams::Closed,
            };
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Vote = Vote { term: 1, node_id: 9, committed: true };
    const NEW: Vote = Vote { term: 2, node_id: 3, committed: true };

    #[test]
    fn leader_is_lost_only_while_none_of_its_streams_is_open() {
        let link = LeaderLink::default();
        let streams = || link.subscribe().borrow().streams;
        let entries = link.open(OLD);
        let heartbeats = link.open(OLD);
        drop(entries);
        link.mark_lost(OLD, None);
        assert_eq!(streams(), Streams::Open(1));

        drop(heartbeats);
        link.mark_lost(OLD, None);
        assert_eq!(streams(), Streams::Lost { last: None });
        let _healed = link.open(OLD);
        assert_eq!(streams(), Streams::Open(1));
    }

    #[test]
    fn streams_of_a_deposed_leader_do_not_count() {
        let link = LeaderLink::default();
        let before = link.open(OLD);
        let _current = link.open(NEW);
        let after = link.open(OLD);
        drop((before, after));
        assert_eq!(*link.subscribe().borrow(), LinkState { leader: Some(NEW), streams: Streams::Open(1) });
        assert_eq!(link.announced(OLD), Some(NEW));
        assert_eq!(link.announced(Vote { term: 3, node_id: 1, committed: false }), None);
    }
}
