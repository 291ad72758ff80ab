//! What a seed decides before the run starts: the kind of faults, the cluster, and its changes of membership.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::StdRng;

/// One seed in this many has another plan than [`Plan::Crashes`]. Such a seed costs several times as much.
const SEEDS_PER_OTHER_PLAN: u32 = 6;
/// The member that is not reverted in [`Plan::RepeatedElection`].
pub const DIVERGED_MEMBER: usize = 3;

/// The faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Plan {
    /// Many short faults of all kinds, at the same time
    Crashes,
    /// One member and the first front-end reach only each other
    IsolatedZone,
    /// The first front-end does not reach the leader
    FollowersOnly,
    /// The leader and one follower do not reach each other
    PartialPartition,
    /// A member only sends, or only receives
    OneWayPartition,
    /// The links of a member go down and up
    FlappingLinks,
    /// Round trips between zones take 100 to 300 ms
    LongRoundTrips,
    /// The links between members carry 1 Mbit/s, and a large value is written
    NarrowLinks,
    /// Each fsync of a member takes 200 to 700 ms
    SlowDisk,
    /// A majority is reverted to before an election, and repeats it
    RepeatedElection,
    /// Removed members return with earlier copies of their disks
    RemovedMembers,
}

impl Plan {
    fn choose(rng: &mut StdRng) -> Self {
        let others = &Self::value_variants()[1..];
        if rng.random_ratio(1, SEEDS_PER_OTHER_PLAN) {
            others[rng.random_range(0..others.len())]
        } else {
            Self::Crashes
        }
    }
}

impl Display for Plan {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// A change that the operator pursues, through all faults, until it is complete. Members are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Add(usize),
    Remove(usize),
    /// The member loses its disk, and joins again under a new id.
    Replace(usize),
}

#[derive(Debug)]
pub struct Scenario {
    pub plan: Plan,
    /// Multiplies the clients' pauses and deadlines, which keeps the observations of a long run few.
    pub slowness: u32,
    /// The number of initial members.
    pub members: usize,
    pub front_ends: usize,
    pub latency_max: Duration,
    pub fsync_max: Duration,
    pub election_timeout_ms: u64,
    pub snapshot_entries: u64,
    pub catchup_entries: u64,
    /// How long members keep the change log. With zero, only the operator compacts.
    pub retention: Duration,
    /// Whether faults begin while the cluster is still being created.
    pub hurt_bootstrap: bool,
    /// Whether front-ends lose their encryption key now and then.
    pub loses_keys: bool,
    pub changes: Vec<Change>,
    /// The earliest time for the changes, which then run concurrently.
    pub changes_at: Duration,
}

impl Scenario {
    pub fn choose(rng: &mut StdRng, plan: Option<Plan>) -> Self {
        let plan = plan.unwrap_or_else(|| Plan::choose(rng));
        let mut scenario = Self::choose_for_crashes(rng);
        if plan == Plan::Crashes {
            return scenario;
        }
        scenario.plan = plan;
        scenario.changes = Vec::new();
        scenario.loses_keys = false;

        // With a long log, members catch up from entries, and otherwise mostly from snapshots.
        if rng.random() {
            scenario.snapshot_entries = 1000;
        }

        match plan {
            Plan::RepeatedElection => scenario.members = DIVERGED_MEMBER,
            Plan::RemovedMembers => scenario.changes = (2..=scenario.members).map(Change::Remove).collect(),
            // The product's default, which is meant for such links and disks.
            _ => (scenario.election_timeout_ms, scenario.slowness) = (1000, 8),
        }
        scenario
    }

    fn choose_for_crashes(rng: &mut StdRng) -> Self {
        let members = if rng.random_ratio(1, 4) { 5 } else { 3 };
        let old = rng.random_range(1..=members);
        let new = members + 1;
        Self {
            plan: Plan::Crashes,
            slowness: 1,
            members,
            front_ends: if rng.random_ratio(1, 8) { 3 } else { 2 },
            latency_max: Duration::from_millis(rng.random_range(1..=40)),
            fsync_max: Duration::from_millis(rng.random_range(1..=20)),
            election_timeout_ms: rng.random_range(200..=300),
            snapshot_entries: rng.random_range(5..=40),
            catchup_entries: rng.random_range(1..=10),
            retention: Duration::from_secs(rng.random_range(0..=1)),
            hurt_bootstrap: rng.random_ratio(1, 8),
            changes: match rng.random_range(0..8) {
                0 => vec![Change::Add(new)],
                1 => vec![Change::Remove(old)],
                2 => vec![Change::Replace(old)],
                3 => vec![Change::Add(new), Change::Remove(old)],
                _ => Vec::new(),
            },
            changes_at: Duration::from_millis(rng.random_range(400..1800)),
            loses_keys: rng.random_ratio(1, 3),
        }
    }

    /// Returns every member that is ever part of the cluster.
    pub fn all_members(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.members + usize::from(self.changes.contains(&Change::Add(self.members + 1)))
    }

    /// Returns the members after all changes.
    pub fn final_members(&self) -> Vec<usize> {
        self.all_members()
            .filter(|member| !self.changes.contains(&Change::Remove(*member)))
            .collect()
    }
}
