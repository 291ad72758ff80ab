//! What the hosts of a run share outside the network. It survives their crashes, and only the simulation's own code
//! reads it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_raft::ports::{LogId, LogOp, NodeId, Payload, StoredMembership};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::defects::Defect;
use crate::history::History;
use crate::network::Connections;
use crate::report;
use crate::scenario::Scenario;

pub struct World {
    pub scenario: Scenario,
    pub defect: Option<Defect>,
    pub history: Mutex<History>,
    pub consensus: Mutex<Consensus>,
    pub connections: Arc<Connections>,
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
            history: Mutex::new(History::new()),
            consensus: Mutex::default(),
            connections: Arc::default(),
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
    /// The latest entry with a membership.
    proposed_membership: Option<LogId>,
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
                for entry in entries.iter().filter(|entry| matches!(entry.payload, Payload::Membership(_))) {
                    self.membership_changed |= entry.id.index > 0 && Some(entry.id) > self.proposed_membership;
                    self.proposed_membership = self.proposed_membership.max(Some(entry.id));
                }
            }
            _ => {}
        }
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
