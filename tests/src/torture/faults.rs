//! The fault plan, which is derived only from a seed so that runs are reproducible.
//!
//! Every fault kind occurs once before any occurs twice. Half of the steps inject several faults at once.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// The target of a fault. It is resolved to a node when the fault is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The current leader.
    Leader,
    /// A member other than the leader.
    Follower,
    /// Every member.
    AllMembers,
    /// A front-end.
    FrontEnd(u8),
}

/// All fault kinds, as named by [`Fault::kind`].
pub const KINDS: [&str; 39] = [
    "kill",
    "kill of the leader",
    "freeze",
    "freeze of the leader",
    "restart",
    "restart of the leader",
    "rolling restart",
    "partition",
    "partition of the leader",
    "one-way partition",
    "bridge",
    "loss",
    "delay",
    "full disk",
    "hung fsync",
    "power loss",
    "clock",
    "lost volume",
    "member added and removed",
    "membership change during elections",
    "mistaken removal",
    "changed address",
    "snapshot",
    "restore",
    "lost quorum",
    "rolled-back directories",
    "rolled-back majority",
    "repeated election",
    "removed members return",
    "compaction",
    "leader transfer",
    "isolated zone",
    "followers only",
    "partial partition",
    "lasting one-way partition",
    "flapping links",
    "long round trip",
    "narrow links",
    "slow disk",
];

/// A fault of one member that outlasts the product's timeouts, and leaves a connected majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Degradation {
    /// The member and the first front-end reach only each other.
    IsolatedZone,
    /// The first front-end does not reach the leader.
    FollowersOnly,
    /// The member does not reach one other member.
    PartialPartition,
    /// The member's packets are dropped in one direction.
    OneWay {
        /// Whether it receives nothing, rather than sends nothing.
        is_inbound: bool,
    },
    /// The member's links go down and up.
    FlappingLinks,
    /// A round trip to the member takes this many milliseconds.
    RoundTrip(u16),
    /// Its connections to other members carry 1 Mbit/s, and a large value is written.
    NarrowLinks,
    /// Each of its fsync calls takes half a second.
    SlowDisk,
}

impl Degradation {
    fn kind(self) -> &'static str {
        match self {
            Self::IsolatedZone => "isolated zone",
            Self::FollowersOnly => "followers only",
            Self::PartialPartition => "partial partition",
            Self::OneWay { .. } => "lasting one-way partition",
            Self::FlappingLinks => "flapping links",
            Self::RoundTrip(_) => "long round trip",
            Self::NarrowLinks => "narrow links",
            Self::SlowDisk => "slow disk",
        }
    }
}

/// A fault that ends the cluster's history; see [`super::disasters`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disaster {
    /// A snapshot is saved and restored as a new cluster.
    Restore,
    /// All members but one lose their volumes, and the cluster is restored from the survivor.
    LostQuorum {
        /// Whether the snapshot is made from the survivor's directory, after a SIGKILL.
        offline: bool,
    },
    /// Every member's data directory is reverted to an earlier copy.
    Rollback,
    /// As `Rollback`, except that one member keeps writes that the others lose.
    MajorityRollback,
    /// As `MajorityRollback`, and the others then reuse the terms and indexes of those writes.
    RepeatedElection,
    /// All members but one are removed, and return with earlier copies of their disks.
    RemovedMembers,
}

/// A fault, which is reverted at the end of its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL, then a restart.
    Kill(Target),
    /// SIGSTOP, then SIGCONT.
    Freeze(Target),
    /// SIGTERM, then a restart.
    Restart(Target),
    /// A rolling restart of all members and front-ends, as in an upgrade. Clients must not notice.
    RollingRestart,
    /// The target is partitioned from all other nodes in both directions.
    Partition(Target),
    /// The target receives no packets from other nodes.
    DropInbound(Target),
    /// The target's packets reach no other node.
    DropOutbound(Target),
    /// The members are split in two halves, with one member connected to both.
    Bridge,
    /// Packet loss, in percent.
    Loss(Target, u8),
    /// Added latency in both directions, in milliseconds.
    Delay(Target, u16),
    /// The target's disk is full.
    FullDisk(Target),
    /// The target's fsync calls block.
    HungFsync(Target),
    /// The target loses power several times, also while it recovers.
    PowerLoss(Target),
    /// The target is degraded for a long time, during which progress is checked.
    Lasting(Degradation, Target),
    /// The wall clock jumps by this many seconds.
    Clock(Target, i32),
    /// The member loses its volume and is replaced.
    Replace(Target),
    /// A member is added and later removed.
    AddRemoveMember,
    /// A member is added and later removed, while one leader after another is killed.
    AddRemoveDuringElections,
    /// A minority is down, and an operator tries to remove a live member.
    MistakenRemoval,
    /// The member moves to another peer URL.
    ChangeAddress(Target),
    /// A snapshot is saved.
    SaveSnapshot,
    /// The history ends, and an operator recovers the cluster.
    Disaster(Disaster),
    /// The history is compacted.
    Compact,
    /// Leadership is transferred to another member.
    MoveLeader,
}

impl Fault {
    /// Returns the name of the fault's kind, for statistics.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Kill(Target::Leader) => "kill of the leader",
            Self::Kill(_) => "kill",
            Self::Freeze(Target::Leader) => "freeze of the leader",
            Self::Freeze(_) => "freeze",
            Self::Restart(Target::Leader) => "restart of the leader",
            Self::Restart(_) => "restart",
            Self::RollingRestart => "rolling restart",
            Self::Partition(Target::Leader) => "partition of the leader",
            Self::Partition(_) => "partition",
            Self::DropInbound(_) | Self::DropOutbound(_) => "one-way partition",
            Self::Bridge => "bridge",
            Self::Loss(..) => "loss",
            Self::Delay(..) => "delay",
            Self::FullDisk(_) => "full disk",
            Self::HungFsync(_) => "hung fsync",
            Self::PowerLoss(_) => "power loss",
            Self::Lasting(degradation, _) => degradation.kind(),
            Self::Clock(..) => "clock",
            Self::Replace(_) => "lost volume",
            Self::AddRemoveMember => "member added and removed",
            Self::AddRemoveDuringElections => "membership change during elections",
            Self::MistakenRemoval => "mistaken removal",
            Self::ChangeAddress(_) => "changed address",
            Self::SaveSnapshot => "snapshot",
            Self::Disaster(Disaster::Restore) => "restore",
            Self::Disaster(Disaster::LostQuorum { .. }) => "lost quorum",
            Self::Disaster(Disaster::Rollback) => "rolled-back directories",
            Self::Disaster(Disaster::MajorityRollback) => "rolled-back majority",
            Self::Disaster(Disaster::RepeatedElection) => "repeated election",
            Self::Disaster(Disaster::RemovedMembers) => "removed members return",
            Self::Compact => "compaction",
            Self::MoveLeader => "leader transfer",
        }
    }

    /// Returns whether the fault must run alone, because concurrent faults would invalidate its checks.
    fn is_exclusive(self) -> bool {
        use Fault::{AddRemoveDuringElections, ChangeAddress, Disaster, Lasting, MistakenRemoval, RollingRestart};
        matches!(
            self,
            RollingRestart | Disaster(_) | MistakenRemoval | AddRemoveDuringElections | ChangeAddress(_) | Lasting(..)
        )
    }

    /// Returns whether the fault takes the leader away, so that the pause in writes can be measured.
    pub fn is_failover(self) -> bool {
        let leader = Target::Leader;
        [Self::Kill(leader), Self::Freeze(leader), Self::Restart(leader), Self::Partition(leader)].contains(&self)
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        match self {
            _ if self.is_failover() => Ok(()),
            Self::Kill(target)
            | Self::Freeze(target)
            | Self::Restart(target)
            | Self::Partition(target)
            | Self::FullDisk(target)
            | Self::HungFsync(target)
            | Self::PowerLoss(target)
            | Self::ChangeAddress(target)
            | Self::Replace(target) => write!(f, " of {target}"),
            Self::Lasting(degradation, target) => write!(f, " at {target}: {degradation:?}"),
            Self::DropInbound(target) => write!(f, ": packets to {target} are dropped"),
            Self::DropOutbound(target) => write!(f, ": packets from {target} are dropped"),
            Self::Loss(target, percent) => write!(f, " of {percent} % at {target}"),
            Self::Delay(target, ms) => write!(f, " of {ms} ms at {target}"),
            Self::Clock(target, seconds) => write!(f, " of {target} is off by {seconds} s"),
            _ => Ok(()),
        }
    }
}

impl Display for Target {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("the leader"),
            Self::Follower => f.write_str("a follower"),
            Self::AllMembers => f.write_str("all members"),
            Self::FrontEnd(number) => write!(f, "apiserver-{number}"),
        }
    }
}

/// A set of faults that are injected concurrently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultStep {
    /// The faults to inject.
    pub faults: Vec<Fault>,
    /// How long the faults last.
    pub hold: Duration,
    /// The fault-free time after the step, which may be zero.
    pub rest: Duration,
    /// The workers' think time (the delay between requests) during this step, which varies the load.
    pub think: Duration,
}

/// Constraints on a plan.
#[derive(Clone, Debug)]
pub struct PlanLimits {
    /// Store members.
    pub members: u8,
    /// Front-ends.
    pub front_ends: u8,
    /// The maximum duration of a fault.
    pub hold_max: Duration,
    /// The duration of a [`Fault::Lasting`].
    pub lasting: Duration,
    /// The fault kinds to skip.
    pub skipped: Vec<String>,
}

/// An infinite sequence of steps.
pub struct FaultPlan {
    rng: StdRng,
    limits: PlanLimits,
    bag: Vec<Fault>,
}

impl FaultPlan {
    /// Creates the plan for `seed`.
    pub fn new(seed: u64, limits: PlanLimits) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), limits, bag: Vec::new() }
    }

    /// Refills the bag with one fault of each kind and random targets.
    fn refill(&mut self) {
        let rng = &mut self.rng;
        let front_end = Target::FrontEnd(rng.random_range(1..=self.limits.front_ends));
        let mut member = || if rng.random_bool(0.5) { Target::Leader } else { Target::Follower };
        let mut bag = vec![
            Fault::Kill(Target::Leader),
            Fault::Kill(member()),
            Fault::Kill(Target::AllMembers),
            Fault::Kill(front_end),
            Fault::Freeze(Target::Leader),
            Fault::Freeze(Target::Follower),
            Fault::Freeze(front_end),
            Fault::Restart(Target::Leader),
            Fault::Restart(Target::Follower),
            Fault::Restart(front_end),
            Fault::Restart(Target::AllMembers),
            Fault::RollingRestart,
            Fault::Partition(Target::Leader),
            Fault::Partition(Target::Follower),
            Fault::Partition(front_end),
            Fault::DropInbound(member()),
            Fault::DropOutbound(member()),
            Fault::Bridge,
            Fault::FullDisk(member()),
            Fault::HungFsync(member()),
            Fault::PowerLoss(member()),
            Fault::PowerLoss(Target::AllMembers),
            Fault::Lasting(Degradation::IsolatedZone, Target::Follower),
            Fault::Lasting(Degradation::FollowersOnly, Target::Leader),
            Fault::Lasting(Degradation::PartialPartition, Target::Leader),
            Fault::Lasting(Degradation::FlappingLinks, member()),
            Fault::Lasting(Degradation::NarrowLinks, Target::Leader),
            Fault::Lasting(Degradation::SlowDisk, member()),
            Fault::Replace(member()),
            Fault::AddRemoveMember,
            Fault::AddRemoveDuringElections,
            Fault::MistakenRemoval,
            Fault::ChangeAddress(member()),
            Fault::SaveSnapshot,
            Fault::Disaster(Disaster::Restore),
            Fault::Disaster(Disaster::Rollback),
            Fault::Disaster(Disaster::MajorityRollback),
            Fault::Disaster(Disaster::RepeatedElection),
            Fault::Disaster(Disaster::RemovedMembers),
            Fault::Compact,
            Fault::MoveLeader,
        ];

        let [one, other, third, fourth, fifth] = std::array::from_fn(|_| member());
        bag.push(Fault::Lasting(Degradation::OneWay { is_inbound: rng.random() }, fourth));
        bag.push(Fault::Lasting(Degradation::RoundTrip(rng.random_range(100..=300)), fifth));
        bag.push(Fault::Loss(one, rng.random_range(5..30)));
        bag.push(Fault::Delay(other, rng.random_range(20..200)));

        let hours = if rng.random_bool(0.5) { 3 } else { -3 };
        bag.push(Fault::Clock(third, hours * 3600));
        bag.push(Fault::Disaster(Disaster::LostQuorum { offline: rng.random_bool(0.5) }));
        bag.retain(|fault| !self.limits.skipped.iter().any(|kind| kind == fault.kind()));
        bag.shuffle(rng);
        self.bag = bag;
    }
}

impl Iterator for FaultPlan {
    type Item = FaultStep;

    fn next(&mut self) -> Option<FaultStep> {
        if self.bag.is_empty() {
            self.refill();
        }

        let mut faults = vec![self.bag.pop()?];
        let concurrent = [1, 1, 2, 3][self.rng.random_range(0..4)];
        while faults.len() < concurrent
            && !faults[0].is_exclusive()
            && let Some(next) = self.bag.pop_if(|next| !next.is_exclusive())
        {
            faults.push(next);
        }

        let hold_ms = self.limits.hold_max.as_millis() as u64;
        // Most faults are short, some are long.
        let hold = self.rng.random_range(200..=hold_ms).min(self.rng.random_range(200..=hold_ms));

        let rest = [0, 500, 1000, 3000][self.rng.random_range(0..4)];
        let think = [0, 0, 5, 50][self.rng.random_range(0..4)];
        let is_lasting = matches!(faults[0], Fault::Lasting(..));
        Some(FaultStep {
            faults,
            hold: if is_lasting {
                self.limits.lasting
            } else {
                Duration::from_millis(hold)
            },
            rest: Duration::from_millis(rest),
            think: Duration::from_millis(think),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn limits() -> PlanLimits {
        let hold_max = Duration::from_secs(30);
        PlanLimits {
            members: 3,
            front_ends: 2,
            hold_max,
            lasting: hold_max,
            skipped: vec!["delay".to_owned()],
        }
    }

    #[test]
    fn same_seed_gives_same_plan() {
        let plan = |seed| FaultPlan::new(seed, limits()).take(50).collect::<Vec<_>>();
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
    }

    #[test]
    fn plan_covers_every_kind_except_skipped_ones() {
        for seed in 0..20 {
            let steps: Vec<FaultStep> = FaultPlan::new(seed, limits()).take(50).collect();
            let kinds: BTreeSet<&str> = steps.iter().flat_map(|step| &step.faults).map(|fault| fault.kind()).collect();
            assert_eq!(kinds, KINDS.into_iter().filter(|kind| *kind != "delay").collect(), "seed {seed}");
            assert!(steps.iter().any(|step| step.faults.len() > 1));
            assert!(
                steps
                    .iter()
                    .all(|step| step.faults.len() == 1 || !step.faults.iter().any(|f| f.is_exclusive()))
            );
            assert!(steps.iter().all(|step| step.hold <= Duration::from_secs(30)));
        }
    }
}
