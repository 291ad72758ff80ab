//! Logs and remembers each change of leader, with the cause that this member knows.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{ports::NodeId, status::Status};

/// How many elections are remembered.
const ELECTIONS_MAX: usize = 10;
/// A cause is forgotten if the leader still leads this much later, as after a transfer that has failed.
const CAUSE_LIFETIME: Duration = Duration::from_secs(5);
/// A leader that this member has heard more recently was not silent for it.
const SILENCE_MIN: Duration = Duration::from_millis(500);
/// The reason for a transfer comes from another member.
const REASON_CHARS_MAX: usize = 100;

/// A change of leader, or a new term of the same one.
#[derive(Debug, Clone)]
pub struct Election {
    pub term: u64,
    pub leader: String,
    pub previous_leader: String,
    pub cause: String,
    pub at: Instant,
}

/// Why an election is about to be held before the election timeout.
#[derive(Debug, Clone)]
enum Cause {
    /// The leader hands over, for this reason.
    Transfer(String),
    /// The leader refuses connections.
    Crash,
}

#[derive(Debug, Default)]
pub(crate) struct Elections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    cause: Option<(Cause, Instant)>,
    /// The last leader that this member has known.
    leadership: Option<Leadership>,
    is_leaderless: bool,
    seen: VecDeque<Election>,
}

#[derive(Debug)]
struct Leadership {
    term: u64,
    id: NodeId,
    name: String,
}

impl Elections {
    pub(crate) fn expect_transfer(&self, reason: &str) {
        let reason = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
        self.0.lock().cause = Some((Cause::Transfer(reason), Instant::now()));
    }

    /// A leader that has handed over and exits has not crashed, so an earlier cause stays.
    pub(crate) fn expect_failover(&self) {
        self.0.lock().cause.get_or_insert((Cause::Crash, Instant::now()));
    }

    /// Returns the reason for the transfer that this member has begun.
    pub(crate) fn transfer_reason(&self) -> String {
        match &self.0.lock().cause {
            Some((Cause::Transfer(reason), _)) => reason.clone(),
            _ => String::new(),
        }
    }

    /// Returns the latest elections, the oldest first.
    pub(crate) fn list(&self) -> Vec<Election> {
        self.0.lock().seen.iter().cloned().collect()
    }

    /// Compares a new status with the last. `last_contact` returns when a member last sent an append as the leader.
    pub(crate) fn observe(&self, status: &Status, last_contact: impl FnOnce(NodeId) -> Option<Instant>) {
        let mut state = self.0.lock();
        let Some(id) = status.leader else {
            return state.lose_leader(status.id);
        };
        // A new member learns of the leader before it has the membership.
        let Some(member) = status.membership.membership.members.get(&id) else {
            return;
        };

        if state
            .leadership
            .as_ref()
            .is_some_and(|leadership| (leadership.term, leadership.id) == (status.term, id))
        {
            return state.keep_leader(&member.name);
        }
        state.change_leader(Leadership { term: status.term, id, name: member.name.clone() }, status.id, last_contact);
    }
}

impl State {
    fn lose_leader(&mut self, local: NodeId) {
        let was_leaderless = std::mem::replace(&mut self.is_leaderless, true);
        match &self.leadership {
            Some(leadership) if !was_leaderless && self.cause.is_none() => {
                let other = if leadership.id == local { "a quorum" } else { &leadership.name };
                tracing::warn!(term = leadership.term, "this member knows no leader: it has lost contact with {other}");
            }
            _ => {}
        }
    }

    fn keep_leader(&mut self, name: &str) {
        if std::mem::take(&mut self.is_leaderless) {
            tracing::info!("{name} is still the leader");
        }
        self.cause.take_if(|(_, since)| since.elapsed() > CAUSE_LIFETIME);
    }

    fn change_leader(&mut self, next: Leadership, local: NodeId, last_contact: impl FnOnce(NodeId) -> Option<Instant>) {
        let term = next.term;
        let leader = next.name.clone();
        let cause = self.cause.take().map(|(cause, _)| cause);
        self.is_leaderless = false;
        let Some(previous) = self.leadership.replace(next) else {
            return tracing::info!(term, "{leader} is the leader");
        };

        let silence = if previous.id == local {
            None
        } else {
            last_contact(previous.id).map(|at| at.elapsed())
        };
        let cause = describe(cause, &previous.name, silence);
        tracing::info!(term, "{leader} is elected as the new leader: {cause}");

        if self.seen.len() == ELECTIONS_MAX {
            self.seen.pop_front();
        }
        self.seen.push_back(Election {
            term,
            leader,
            previous_leader: previous.name,
            cause,
            at: Instant::now(),
        });
    }
}

fn describe(cause: Option<Cause>, previous: &str, silence: Option<Duration>) -> String {
    match (cause, silence) {
        (Some(Cause::Transfer(reason)), _) if reason.is_empty() => format!("{previous} has handed over"),
        (Some(Cause::Transfer(reason)), _) => format!("{previous} has handed over, because {reason}"),
        (Some(Cause::Crash), _) => format!("{previous} refused connections, so its process had ended"),
        (None, Some(silence)) if silence >= SILENCE_MIN => {
            format!("{previous} sent no heartbeat for {silence:.1?}, so it was frozen, overloaded or cut off")
        }
        (None, _) => format!("a majority did not hear from {previous} in time"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ports::{Member, Membership, StoredMembership};

    /// The status of the member `c`.
    fn status(term: u64, leader: Option<NodeId>) -> Status {
        let member = |name: &str| Member { name: name.into(), ..Member::default() };
        let members = [(1, member("a")), (2, member("b")), (3, member("c"))].into();
        let membership = Membership { voters: vec![[1, 2, 3].into()], members };
        let membership = Arc::new(StoredMembership { log_id: None, membership });
        Status { id: 3, term, leader, membership, ..Status::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn each_election_has_its_own_cause() {
        let elections = Elections::default();
        let observe = |term, leader| elections.observe(&status(term, leader), |_| None);
        observe(1, Some(1));

        elections.expect_transfer("it is\n shutting down");
        elections.expect_failover();
        observe(2, Some(2));

        elections.expect_failover();
        observe(2, None);
        observe(3, Some(1));

        elections.expect_transfer("this one fails");
        let last_heartbeat = Instant::now() + CAUSE_LIFETIME;
        tokio::time::advance(CAUSE_LIFETIME + Duration::from_secs(2)).await;
        observe(3, Some(1));
        elections.observe(&status(4, Some(3)), |_| Some(last_heartbeat));

        observe(4, None);
        observe(4, Some(3));
        observe(6, Some(2));

        let seen: Vec<_> = elections
            .list()
            .iter()
            .map(|seen| format!("{} {}: {}", seen.term, seen.leader, seen.cause))
            .collect();
        assert_eq!(
            seen,
            [
                "2 b: a has handed over, because it is shutting down",
                "3 a: b refused connections, so its process had ended",
                "4 c: a sent no heartbeat for 2.0s, so it was frozen, overloaded or cut off",
                "6 b: a majority did not hear from c in time",
            ]
        );
    }
}
