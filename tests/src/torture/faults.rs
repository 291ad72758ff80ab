//! What goes wrong, and when: chosen by a seed alone, so that a seed repeats it.
//!
//! Every kind of fault comes once before any comes twice. Half of the steps have more than one at the same time.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// Whom a fault hits. Who that is, is found out when it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The member that leads.
    Leader,
    /// A member that does not.
    Follower,
    /// Every member.
    AllMembers,
    /// A front-end.
    FrontEnd(u8),
}

/// All kinds of faults, as [`Fault::kind`] names them.
pub const KINDS: [&str; 18] = [
    "kill",
    "kill of the leader",
    "freeze",
    "restart",
    "rolling restart",
    "partition",
    "one-way partition",
    "bridge",
    "loss",
    "delay",
    "full disk",
    "clock",
    "lost volume",
    "member added and removed",
    "snapshot",
    "restore",
    "compaction",
    "leader transfer",
];

/// Something that goes wrong, and is made good at the end of its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL, and a new start
    Kill(Target),
    /// SIGSTOP, and SIGCONT
    Freeze(Target),
    /// SIGTERM, and a new start
    Restart(Target),
    /// Every member and every front-end in turn, as for an upgrade; a client must not notice
    Rolling,
    /// Nobody reaches the member, and it reaches nobody
    Alone(Target),
    /// It hears nobody
    Deaf(Target),
    /// Nobody hears it
    Mute(Target),
    /// Half of the members do not reach the other half; one reaches all
    Bridge,
    /// Packets are lost, in a hundred
    Loss(Target, u8),
    /// What it says and hears comes late, by milliseconds
    Far(Target, u16),
    /// The disk is full
    FullDisk(Target),
    /// The time of day jumps, by seconds
    Clock(Target, i32),
    /// The volume is lost, and the member replaced
    Replace(Target),
    /// A member more, for a while
    Visit,
    /// A snapshot is saved
    Save,
    /// A snapshot is saved, and a new cluster made of it
    Restore,
    /// The past is forgotten
    Compact,
    /// Leadership is handed to another
    MoveLeader,
}

impl Fault {
    /// The kind, for counts.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Kill(Target::Leader) => "kill of the leader",
            Self::Kill(_) => "kill",
            Self::Freeze(_) => "freeze",
            Self::Restart(_) => "restart",
            Self::Rolling => "rolling restart",
            Self::Alone(_) => "partition",
            Self::Deaf(_) | Self::Mute(_) => "one-way partition",
            Self::Bridge => "bridge",
            Self::Loss(..) => "loss",
            Self::Far(..) => "delay",
            Self::FullDisk(_) => "full disk",
            Self::Clock(..) => "clock",
            Self::Replace(_) => "lost volume",
            Self::Visit => "member added and removed",
            Self::Save => "snapshot",
            Self::Restore => "restore",
            Self::Compact => "compaction",
            Self::MoveLeader => "leader transfer",
        }
    }

    /// Whether nothing else may go wrong at the same time: it would be judged by that.
    fn is_alone(self) -> bool {
        matches!(self, Self::Rolling | Self::Restore)
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        match self {
            Self::Kill(Target::Leader) => Ok(()),
            Self::Kill(target)
            | Self::Freeze(target)
            | Self::Restart(target)
            | Self::Alone(target)
            | Self::FullDisk(target)
            | Self::Replace(target) => write!(f, " of {target}"),
            Self::Deaf(target) => write!(f, ": {target} hears nobody"),
            Self::Mute(target) => write!(f, ": nobody hears {target}"),
            Self::Loss(target, percent) => write!(f, " of {percent} % at {target}"),
            Self::Far(target, ms) => write!(f, " of {ms} ms at {target}"),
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

/// Faults that go on at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What goes wrong.
    pub faults: Vec<Fault>,
    /// For how long.
    pub hold: Duration,
    /// How long nothing goes wrong afterwards. None: the next step comes at once.
    pub rest: Duration,
    /// Between two requests of a worker, during this step: the load is high and low.
    pub think: Duration,
}

/// What a plan may hold.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Store members.
    pub members: u8,
    /// Front-ends.
    pub front_ends: u8,
    /// No fault lasts longer.
    pub hold_max: Duration,
    /// Kinds that are left out.
    pub skipped: Vec<String>,
}

/// An endless list of steps.
pub struct Plan {
    random: StdRng,
    limits: Limits,
    bag: Vec<Fault>,
}

impl Plan {
    /// The plan of a seed.
    pub fn new(seed: u64, limits: Limits) -> Self {
        Self { random: StdRng::seed_from_u64(seed), limits, bag: Vec::new() }
    }

    /// One of each kind, with targets of this round's choice.
    fn fill(&mut self) {
        let random = &mut self.random;
        let front_end = Target::FrontEnd(random.random_range(1..=self.limits.front_ends));
        let mut member = || if random.random_bool(0.5) { Target::Leader } else { Target::Follower };
        let mut bag = vec![
            Fault::Kill(Target::Leader),
            Fault::Kill(member()),
            Fault::Kill(Target::AllMembers),
            Fault::Kill(front_end),
            Fault::Freeze(member()),
            Fault::Freeze(front_end),
            Fault::Restart(member()),
            Fault::Restart(front_end),
            Fault::Restart(Target::AllMembers),
            Fault::Rolling,
            Fault::Alone(member()),
            Fault::Alone(front_end),
            Fault::Deaf(member()),
            Fault::Mute(member()),
            Fault::Bridge,
            Fault::FullDisk(member()),
            Fault::Replace(member()),
            Fault::Visit,
            Fault::Save,
            Fault::Restore,
            Fault::Compact,
            Fault::MoveLeader,
        ];
        let (one, other, third) = (member(), member(), member());
        bag.push(Fault::Loss(one, random.random_range(5..30)));
        bag.push(Fault::Far(other, random.random_range(20..200)));
        let hours = if random.random_bool(0.5) { 3 } else { -3 };
        bag.push(Fault::Clock(third, hours * 3600));
        bag.retain(|fault| !self.limits.skipped.iter().any(|kind| kind == fault.kind()));
        bag.shuffle(random);
        self.bag = bag;
    }
}

impl Iterator for Plan {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        if self.bag.is_empty() {
            self.fill();
        }
        let mut faults = vec![self.bag.pop()?];
        let together = [1, 1, 2, 3][self.random.random_range(0..4)];
        while faults.len() < together
            && !faults[0].is_alone()
            && let Some(next) = self.bag.pop_if(|next| !next.is_alone())
        {
            faults.push(next);
        }
        let hold_ms = self.limits.hold_max.as_millis() as u64;
        // Most faults are short, some are long.
        let hold = self.random.random_range(200..=hold_ms).min(self.random.random_range(200..=hold_ms));
        let rest = [0, 500, 1000, 3000][self.random.random_range(0..4)];
        let think = [0, 0, 5, 50][self.random.random_range(0..4)];
        Some(Step {
            faults,
            hold: Duration::from_millis(hold),
            rest: Duration::from_millis(rest),
            think: Duration::from_millis(think),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn limits() -> Limits {
        Limits { members: 3, front_ends: 2, hold_max: Duration::from_secs(30), skipped: vec!["delay".to_owned()] }
    }

    #[test]
    fn a_seed_repeats_its_plan() {
        let plan = |seed| Plan::new(seed, limits()).take(50).collect::<Vec<_>>();
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
    }

    #[test]
    fn every_kind_comes_and_what_is_skipped_does_not() {
        for seed in 0..20 {
            let steps: Vec<Step> = Plan::new(seed, limits()).take(25).collect();
            let kinds: BTreeSet<&str> = steps.iter().flat_map(|step| &step.faults).map(|fault| fault.kind()).collect();
            assert_eq!(kinds, KINDS.into_iter().filter(|kind| *kind != "delay").collect(), "seed {seed}");
            assert!(steps.iter().any(|step| step.faults.len() > 1));
            assert!(steps.iter().all(|step| step.faults.len() == 1 || !step.faults.iter().any(|f| f.is_alone())));
            assert!(steps.iter().all(|step| step.hold <= Duration::from_secs(30)));
        }
    }
}
