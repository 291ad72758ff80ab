//! Members that return from earlier copies of their disks, and contradict the others.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use http::Method;

use super::IdleCluster;
use crate::torture::inject::RECOVERY_TIMEOUT;
use crate::torture::progress::{PROBES, probe};
use crate::torture::{disks, membership, retry};
use crate::wait;

/// openraft's first probe of a follower starts in the middle of the leader's log, at a multiple of this.
const PROBE_ALIGNMENT: u64 = 8;
/// How long a member that has caught up may take to have the others' hash.
const COMPARISON_TIME: Duration = Duration::from_secs(5);

impl IdleCluster<'_> {
    /// All members but the last are reverted to before an election, repeat it, and write other entries under the same
    /// ids. The last, which `before_return` gets while it is stopped, must then exit or end up with their data.
    ///
    /// The logs must be short. Their lengths are chosen so that no entry is sent to the last member again.
    ///
    /// # Errors
    /// If it serves other data, or a step fails.
    pub fn repeat_election(&self, before_return: impl FnOnce(&str) -> Result<()>) -> Result<()> {
        let cluster = self.cluster;
        let voters = self.cluster.voters();
        let [shorter @ .., winner, newer] = &voters[..] else {
            bail!("too few members")
        };

        membership::move_leader(cluster, newer)?;
        disks::save_copies(cluster, shorter)?;
        self.write(5)?;
        cluster.converge(RECOVERY_TIMEOUT)?;
        disks::save_copies(cluster, std::slice::from_ref(winner))?;
        membership::move_leader(cluster, winner)?;
        self.write(PROBE_ALIGNMENT)?;
        while !self.applied_entries(winner)?.is_multiple_of(PROBE_ALIGNMENT) {
            self.write(1)?;
        }

        // A front-end that kept running would notice the rollback, and end the history.
        cluster.front_ends().iter().try_for_each(|name| cluster.kill(name))?;
        let length = self.applied_entries(newer)?;
        cluster.stop(newer)?;

        // A bare majority can elect only the member with the longest log.
        let (later, majority) = voters[..voters.len() - 1].split_at((voters.len() - 3) / 2);
        later.iter().try_for_each(|name| cluster.kill(name))?;
        self.restart_from_copies(majority)?;
        cluster.forget_terms();
        cluster.front_ends().iter().try_for_each(|name| cluster.start_node(name))?;
        cluster.front_ends().iter().try_for_each(|name| cluster.wait_ready(name))?;
        later
            .iter()
            .try_for_each(|name| disks::roll_back(cluster, name).and_then(|()| cluster.start_node(name)))?;
        self.write((2 * length).saturating_sub(self.applied_entries(winner)?))?;
        membership::move_leader(cluster, &majority[0])?;

        before_return(newer)?;
        cluster.start_node(newer)?;
        self.expect_exit_or_same_data(newer, 2 * length)
    }

    fn expect_exit_or_same_data(&self, name: &str, leader_entries: u64) -> Result<()> {
        let has_caught_up = || self.try_applied_entries(name).is_ok_and(|entries| entries >= leader_entries);
        let exit = || self.cluster.check_alive(name).err();
        wait::until(format!("{name} to exit or catch up"), || Ok((exit().is_some() || has_caught_up()).then_some(())))?;

        match exit() {
            Some(exit) => ensure!(exit.to_string().contains("a majority was rolled back"), exit),
            // A snapshot has replaced its data.
            None => drop(
                self.cluster
                    .converge(COMPARISON_TIME)
                    .context(format!("{name} runs with a diverged log"))?,
            ),
        }
        Ok(())
    }

    /// All members but the first are removed, and return with disks from before that. They must exit, and it must not.
    pub(super) fn return_removed_members(&self) -> Result<()> {
        let cluster = self.cluster;
        let voters = self.cluster.voters();
        let (kept, removed) = voters.split_first().context("no members")?;
        membership::move_leader(cluster, kept)?;
        disks::save_copies(cluster, removed)?;
        removed.iter().try_for_each(|name| membership::remove(cluster, name))?;
        self.write(PROBE_ALIGNMENT)?;
        removed.iter().try_for_each(|name| disks::roll_back(cluster, name))?;
        removed.iter().try_for_each(|name| cluster.start_node(name))?;

        for name in removed {
            let exit = wait::until(format!("{name} to exit"), || {
                cluster.check_alive(kept)?;
                Ok(cluster.check_alive(name).err())
            })?;
            ensure!(exit.to_string().contains("it was removed from the cluster"), exit);
        }
        self.write(1)
    }

    fn write(&self, entries: u64) -> Result<()> {
        (0..entries).try_for_each(|_| self.runtime.block_on(self.api.retry(Method::POST, PROBES, probe(""))).map(drop))
    }

    fn applied_entries(&self, name: &str) -> Result<u64> {
        retry("get a status", || self.try_applied_entries(name))
    }

    fn try_applied_entries(&self, name: &str) -> Result<u64> {
        let status = self.cluster.ctl_at(&[name.to_owned()], &["status"])?;
        Ok(status[0]["Status"]["raftAppliedIndex"].as_u64().context("no applied index")? + 1)
    }
}
