//! Members that start from earlier copies of their disks, as when virtual machines are reverted to snapshots.

use std::time::Duration;

use rand::RngExt;
use turmoil::Sim;

use super::{Faults, Over};
use crate::defects::Defect;
use crate::operator::Command;
use crate::report;
use crate::scenario::{Change, DIVERGED_MEMBER};
use crate::world::Exit;

/// Long enough for a member to hear from the leader, and for its shutdown.
const EXIT_TIME: Duration = Duration::from_secs(8);
const TRANSFER_TIME: Duration = Duration::from_millis(200);

impl Faults {
    /// Members 1 and 2 are reverted to before an election, repeat it, and write other entries under the same ids.
    /// The third must then exit, and is replaced, or must end up with their data.
    pub(super) fn repeat_election(&mut self, sim: &mut Sim) -> Result<(), Over> {
        self.wait_for_writes(sim)?;
        self.elect(sim, DIVERGED_MEMBER)?;

        // Member 1 gets the shorter log, so that member 2 wins again.
        let first = self.members[0].copy();
        self.run_for(sim, 300, 600)?;
        let second = self.members[1].copy();
        let third = self.members[DIVERGED_MEMBER - 1].copy();
        self.elect(sim, 2)?;
        self.run_for(sim, 300, 2000)?;

        report::event("fault, majority reverted to before an election", "");
        let now = sim.elapsed();
        // A front-end that kept running would notice the rollback, and end the history.
        self.processes().for_each(|process| process.kill(sim, now));
        self.members[DIVERGED_MEMBER - 1].process.down_until = Duration::MAX;
        self.members[0].revert(sim, first);
        self.members[1].revert(sim, second);
        if self.world.defect == Some(Defect::UnnoticedDivergence) {
            self.members[DIVERGED_MEMBER - 1].revert_log(third);
        }

        self.world.consensus.lock().forget_leader();
        self.wait_for_writes(sim)?;
        self.run_for(sim, 0, 4000)?;
        if self.rng.random() {
            self.elect(sim, 1)?;
        }

        self.members[DIVERGED_MEMBER - 1].process.down_until = Duration::ZERO;
        let end = sim.elapsed() + EXIT_TIME;
        while sim.elapsed() < end && !self.has_exited(DIVERGED_MEMBER, Exit::Diverged) {
            self.step(sim)?;
        }
        if self.has_exited(DIVERGED_MEMBER, Exit::Diverged) {
            self.members[DIVERGED_MEMBER - 1].wipe(sim);
            self.command(Command::Change(Change::Replace(DIVERGED_MEMBER), self.id(DIVERGED_MEMBER)));
        }
        Ok(())
    }

    /// All members but the first are removed, and return with disks from before that. They must exit.
    pub(super) fn return_removed_members(&mut self, sim: &mut Sim) -> Result<(), Over> {
        self.wait_for_writes(sim)?;
        let copies: Vec<_> = self.members[1..].iter().map(|member| member.copy()).collect();
        self.begin_changes(sim);
        self.wait(sim, "the members are removed", |faults| faults.world.consensus.lock().member_count() == 1)?;
        self.run_for(sim, 100, 2000)?;

        report::event("fault, removed members return", "");
        self.members[1..]
            .iter_mut()
            .zip(copies)
            .for_each(|(member, copy)| member.revert(sim, copy));
        self.world.exits.lock().clear();

        let removed = 2..=self.members.len();
        let have_exited = |faults: &Self| removed.clone().all(|member| faults.has_exited(member, Exit::Removed));
        self.wait(sim, "the removed members exit", have_exited)?;
        self.run_for(sim, 500, 3000)
    }

    /// Makes `member` the leader, and waits until it has committed a write.
    fn elect(&mut self, sim: &mut Sim, member: usize) -> Result<(), Over> {
        while self.wait_for_writes(sim)? != member {
            self.command(Command::MoveLeader(self.id(member)));
            self.run_until(sim, sim.elapsed() + TRANSFER_TIME)?;
        }
        Ok(())
    }

    fn run_for(&mut self, sim: &mut Sim, min_ms: u64, max_ms: u64) -> Result<(), Over> {
        let end = sim.elapsed() + self.milliseconds(min_ms, max_ms);
        self.run_until(sim, end)
    }

    fn has_exited(&self, member: usize, exit: Exit) -> bool {
        self.world.exits.lock().get(&member) == Some(&exit)
    }
}
