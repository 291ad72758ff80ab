//! What the hosts of a run share outside the network. It survives their crashes, and only the simulation's own code
//! reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_raft::ports::{LogId, LogOp, NodeId, Payload, StoredMembership};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::defects::Defect;
use crate::network::Connections;
use crate::observations::Observations;
use crate::report::{self, Check};
use crate::scenario::Scenario;

/// An error with which a member exits by design.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Diverged,
    Removed,
}

pub struct World {
    pub scenario: Scenario,
    pub defect: Option<Defect>,
    pub observations: Mutex<Observations>,
    pub consensus: Mutex<Consensus>,
    pub connections: Arc<Connections>,
    /// The time and revision of each write that a probe has committed.
    pub probes: Mutex<Vec<(Duration, u64)>>,
    /// The members that have exited by design.
    pub exits: Mutex<BTreeMap<usize, Exit>>,
    /// Cancelled when the faults have ended.
    pub healed: CancellationToken,
    /// For each front-end that has not finished its final checks, the one that it is at.
    pub unfinished: Mutex<BTreeMap<usize, &'static str>>,
}

impl World {
    pub fn new(scenario: Scenario, defect: Option<Defect>) -> Self {
        Self {
            unfinished: Mutex::new((1..=scenario.front_ends).map(|number| (number, "starting")).collect()),
            scenario,
            defect,
            observations: Mutex::new(Observations::new()),
            consensus: Mutex::default(),
            connections: Arc::default(),
            probes: Mutex::default(),
            exits: Mutex::default(),
            healed: CancellationToken::new(),
        }
    }
}

/// The state of Raft, as the members' disks show it.
#[derive(Default)]
pub struct Consensus {
    /// The id under which each member last started.
    pub ids: BTreeMap<usize, NodeId>,
    /// The term and id of the latest leader.
    leader: Option<(u64, NodeId)>,
    /// The sets of voters in each entry with a membership.
    proposed_voters: BTreeMap<LogId, Vec<BTreeSet<NodeId>>>,
    applied_membership: StoredMembership,
    /// Set by each new membership, for faults that aim at it.
    pub membership_changed: bool,
}

impl Consensus {
    pub fn observe(&mut self, op: &LogOp) {
        match op {
            LogOp::SaveVote(vote) if vote.committed && Some((vote.term, vote.node_id)) > self.leader => {
                self.leader = Some((vote.term, vote.node_id));
                report::event("raft, leader elected", format_args!("{:?} in term {}", self.leader(), vote.term));
            }
            LogOp::Append(entries) => {
                for entry in entries {
                    if let Payload::Membership(membership) = &entry.payload {
                        self.observe_proposed(entry.id, &membership.voters);
                    }
                }
            }
            _ => {}
        }
    }

    /// A leader changes only a committed membership, so a new one follows the last applied one or a later proposal.
    fn observe_proposed(&mut self, id: LogId, voters: &[BTreeSet<NodeId>]) {
        let is_latest = self.proposed_voters.last_key_value().is_none_or(|(last, _)| id > *last);
        if is_latest && id.index > 0 {
            self.membership_changed = true;
            let applied = self.applied_membership.log_id;
            let mut earlier = self.proposed_voters.iter().filter(|(earlier, _)| Some(**earlier) >= applied);
            if !earlier.any(|(_, earlier)| quorums_overlap(earlier, voters)) {
                let message = format!("the voters {voters:x?} in {id} follow none of {:x?}", self.proposed_voters);
                report::violation(Check::Membership, message);
            }
        }
        self.proposed_voters.insert(id, voters.to_vec());
    }

    /// Lets an earlier term have the latest leader, after a rollback.
    pub fn forget_leader(&mut self) {
        self.leader = None;
    }

    /// Returns the number of members in the last membership that was applied.
    pub fn member_count(&self) -> usize {
        self.applied_membership.membership.members.len()
    }

    /// Returns whether the last membership that was applied has two sets of voters.
    pub fn is_joint(&self) -> bool {
        self.applied_membership.membership.voters.len() > 1
    }

    pub fn observe_applied(&mut self, membership: StoredMembership) {
        if membership.log_id > self.applied_membership.log_id {
            report::event("raft, membership committed", format_args!("{:x?}", membership.membership.voters));
            self.applied_membership = membership;
        }
    }

    /// Returns the member that was elected last, which may be down.
    pub fn leader(&self) -> Option<usize> {
        let (_, leader) = self.leader?;
        self.ids.iter().find(|(_, id)| **id == leader).map(|(member, _)| *member)
    }
}

/// Majorities of two sets overlap if the sets differ by at most one voter. A joint membership needs one of each set.
fn quorums_overlap(one: &[BTreeSet<NodeId>], other: &[BTreeSet<NodeId>]) -> bool {
    one.iter()
        .any(|one| other.iter().any(|other| one.symmetric_difference(other).count() <= 1))
}
