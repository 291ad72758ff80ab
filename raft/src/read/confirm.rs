//! Confirms leadership for a read: asks just enough voters whether they have voted for a newer leader.
//!
//! A member saves a vote before it grants it, and a newer leader needs the votes of a quorum. So if a quorum has saved
//! no newer vote at some time after a read began, no newer leader existed when it began. This needs neither a clock,
//! nor a disk, nor the Raft core of any member.

use std::{
    collections::{BTreeSet, VecDeque},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

use crate::{
    network::client::{Peer, Transport},
    ports::{self, Membership, NodeId},
    types::{StoredMembership, Vote},
};

/// If the voters that responded first last time take longer than this, the others are asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(10);

/// The connections of one leader to the voters of one membership.
pub(super) struct Confirmer {
    transport: Arc<Transport>,
    vote: Vote,
    stored: Arc<StoredMembership>,
    membership: Membership,
    /// The voters without a request in flight, the most responsive first.
    idle: VecDeque<Peer>,
    requests: FuturesUnordered<BoxFuture<'static, Answer>>,
    round: u64,
}

struct Answer {
    voter: Peer,
    round: u64,
    confirms: bool,
}

impl Confirmer {
    pub(super) fn new(transport: Arc<Transport>, vote: Vote, stored: Arc<StoredMembership>) -> Self {
        let membership = ports::StoredMembership::from((*stored).clone()).membership;
        let voters = membership
            .members
            .iter()
            .filter(|(id, _)| **id != transport.id && membership.is_voter(**id));
        let idle = voters
            .map(|(id, member)| Peer::for_reads(transport.clone(), *id, member.clone()))
            .collect();

        Self {
            transport,
            vote,
            stored,
            membership,
            idle,
            requests: FuturesUnordered::new(),
            round: 0,
        }
    }

    pub(super) fn is_for(&self, vote: Vote, stored: &StoredMembership) -> bool {
        self.vote == vote && self.stored.log_id() == stored.log_id()
    }

    /// Returns true once a quorum has confirmed, in response to requests sent during this call. While that takes long,
    /// it calls `keep_waiting` regularly, and gives up if that returns false.
    pub(super) async fn confirm(&mut self, keep_waiting: impl Fn() -> bool) -> bool {
        // The leader counts toward the quorum, so it answers the same question as the others.
        if !self.transport.observed.saved_vote.allows_leader(self.vote) {
            return false;
        }

        self.round += 1;
        // A timer that outlived the round would wake the thread for nothing.
        let mut hedge = pin!(sleep(HEDGE_DELAY));
        let mut confirmed = BTreeSet::from([self.transport.id]);
        let mut asked = confirmed.clone();
        let mut asks_all = false;

        while !self.is_quorum(&confirmed) {
            // At first only a quorum is asked. After a refusal, a failure or a delay, every voter is.
            while asks_all || !self.is_quorum(&asked) {
                if !self.ask_one_more(&mut asked) {
                    break;
                }
            }

            tokio::select! {
                biased;
                Some(Answer { voter, round, confirms }) = self.requests.next() => {
                    if round != self.round {
                        // The answer to an earlier round may be older than this read, so it proves nothing.
                        self.idle.push_back(voter);
                    } else if confirms {
                        confirmed.insert(voter.id());
                        self.idle.push_front(voter);
                    } else {
                        asks_all = true;
                        self.idle.push_back(voter);
                    }
                }
                () = &mut hedge => {
                    if !keep_waiting() {
                        return false;
                    }
                    hedge.as_mut().reset(Instant::now() + HEDGE_DELAY);
                    asks_all = true;
                    // The voters that have failed in this round may now be asked again.
                    asked.clone_from(&confirmed);
                }
            }
        }
        true
    }

    fn is_quorum(&self, members: &BTreeSet<NodeId>) -> bool {
        self.membership.is_quorum(|id| members.contains(&id))
    }

    /// Sends a request to the first idle voter that is not in `asked`. Returns false if there is none.
    fn ask_one_more(&mut self, asked: &mut BTreeSet<NodeId>) -> bool {
        let position = self.idle.iter().position(|voter| !asked.contains(&voter.id()));
        let Some(mut voter) = position.and_then(|position| self.idle.remove(position)) else {
            return false;
        };

        asked.insert(voter.id());
        let vote = self.vote;
        let round = self.round;
        self.requests.push(Box::pin(async move {
            let confirms = voter.confirms(vote).await;
            Answer { voter, round, confirms }
        }));
        true
    }
}
