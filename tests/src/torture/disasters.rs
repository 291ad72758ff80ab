//! Disasters that end a history: a restore, a lost quorum, and data directories that are rolled back. They lose or
//! renumber writes by design, so each runs between two workloads. The front-ends mostly keep running.

mod reverts;

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use http::Method;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::api::{Api, SendOutcome};
use super::cluster::Cluster;
use super::faults::Disaster;
use super::inject::RECOVERY_TIMEOUT;
use super::kinds::{Kind, RegisterObject};
use super::load::Contents;
use super::observations::parse_list;
use super::recorder::Recorder;
use super::{disks, membership};
use crate::wait;

/// The number of writes that a restore or rollback discards.
const DISCARDED_WRITES: u32 = 20;
const EARLY_SNAPSHOT: &str = "early.db";

/// Saves the snapshot from which a repeated election starts. That disaster doubles the log index, which a restore
/// preserves, so a later snapshot would make it slower the longer a run lasts.
pub(super) fn save_early_snapshot(cluster: &Cluster) -> Result<()> {
    membership::save_snapshot(cluster, EARLY_SNAPSHOT).map(drop)
}

/// A healthy cluster without load.
pub struct IdleCluster<'a> {
    /// The processes.
    pub cluster: &'a Cluster,
    /// The client.
    pub api: &'a Api,
    /// Receives acknowledged writes and violations.
    pub recorder: &'a Recorder,
    /// Runs the client.
    pub runtime: &'a Runtime,
}

impl IdleCluster<'_> {
    /// Causes the disaster, recovers as an operator would, and checks that the registers hold `contents` again.
    ///
    /// # Errors
    /// If the recovery fails.
    pub fn survive(&self, disaster: Disaster, epoch: u32, contents: &Contents) -> Result<()> {
        match disaster {
            Disaster::Restore => {
                let snapshot = membership::save_snapshot(self.cluster, "restored.db")?;
                self.create_registers(DISCARDED_WRITES)?;
                self.cluster.voters().iter().try_for_each(|name| self.cluster.stop(name))?;
                membership::restore(self.cluster, epoch, &snapshot)?;
            }
            Disaster::LostQuorum { offline } => membership::restore(self.cluster, epoch, &self.lose_quorum(offline)?)?,
            Disaster::Rollback => self.roll_back()?,
            Disaster::MajorityRollback => self.roll_back_majority()?,
            Disaster::RepeatedElection => self.undo_by_restore(epoch, || {
                let snapshot = self.cluster.dir().join(EARLY_SNAPSHOT).display().to_string();
                self.kill_and_restore(format!("{epoch}-before"), &snapshot)?;
                self.cluster.converge(RECOVERY_TIMEOUT)?;
                self.repeat_election(|_| Ok(()))
            })?,
            Disaster::RemovedMembers => self.undo_by_restore(epoch, || self.return_removed_members())?,
        }

        self.cluster.forget_terms();
        self.cluster.converge(RECOVERY_TIMEOUT)?;
        self.check_restored(contents)
    }

    /// Saves a snapshot, causes `disaster`, and restores the snapshot.
    fn undo_by_restore(&self, epoch: u32, disaster: impl FnOnce() -> Result<()>) -> Result<()> {
        let snapshot = membership::save_snapshot(self.cluster, "undo.db")?;
        disaster()?;
        self.kill_and_restore(epoch.to_string(), &snapshot)
    }

    fn kill_and_restore(&self, epoch: String, snapshot: &str) -> Result<()> {
        self.cluster.voters().iter().try_for_each(|name| self.cluster.kill(name))?;
        self.cluster.forget_terms();
        membership::restore(self.cluster, epoch, snapshot)
    }

    /// Destroys all members but the last, and returns a snapshot of that one: running, or with `offline` killed.
    fn lose_quorum(&self, offline: bool) -> Result<String> {
        let cluster = self.cluster;
        let mut lost = cluster.voters();
        let survivor = lost.pop().context("no members")?;
        for name in &lost {
            cluster.kill(name)?;
            fs::remove_dir_all(cluster.data(name))?;
        }

        let file = cluster.dir().join("survivor.db").display().to_string();
        if offline {
            cluster.kill(&survivor)?;
            let data_dir = cluster.data(&survivor).display().to_string();
            cluster.ctl(&["snapshot", "save", &file, "--overwrite", "--data-dir", &data_dir])?;
        } else {
            cluster.ctl(&["snapshot", "save", &file, "--overwrite", "--allow-no-quorum"])?;
            cluster.stop(&survivor)?;
        }
        Ok(file)
    }

    /// Reverts every member to a copy of its directory, as when virtual machines are reverted to a snapshot.
    fn roll_back(&self) -> Result<()> {
        let members = self.cluster.voters();
        disks::save_copies(self.cluster, &members)?;
        self.create_registers(DISCARDED_WRITES)?;
        self.restart_from_copies(&members)
    }

    /// Reverts all members but one. That one must exit instead of rejoining with different data, and is replaced.
    fn roll_back_majority(&self) -> Result<()> {
        let cluster = self.cluster;
        let mut reverted = self.cluster.voters();
        let newer = reverted.pop().context("no members")?;

        // A slow copy causes an election. With that later term, the newer member could depose the others' leader.
        wait::until("copies without an election after them", || {
            let term = cluster.term();
            disks::save_copies(cluster, &reverted)?;
            cluster.converge(RECOVERY_TIMEOUT)?;
            Ok((cluster.term() == term).then_some(()))
        })?;
        self.create_registers(DISCARDED_WRITES)?;
        cluster.converge(RECOVERY_TIMEOUT)?;
        cluster.stop(&newer)?;
        self.restart_from_copies(&reverted)?;

        // Until the others have committed something, the newer member could win an election, and nothing would be lost.
        self.runtime
            .block_on(self.api.retry(Method::GET, RegisterObject::PATH, String::new()))?;
        cluster.start_node(&newer)?;
        let exit = wait::until(format!("{newer} to exit"), || Ok(cluster.check_processes().err()))?;
        ensure!(format!("{exit:#}").contains("a majority was rolled back"), exit);
        membership::replace_after_volume_loss(cluster, &newer, Duration::ZERO)
    }

    fn restart_from_copies(&self, members: &[String]) -> Result<()> {
        let cluster = self.cluster;
        members.iter().try_for_each(|name| cluster.kill(name))?;
        members.iter().try_for_each(|name| disks::roll_back(cluster, name))?;
        members.iter().try_for_each(|name| cluster.start_node(name))
    }

    /// Creates `number` extra registers in sequence and records their revisions.
    ///
    /// # Errors
    /// If a write fails.
    pub fn create_registers(&self, number: u32) -> Result<()> {
        for value in 0..number {
            let object = json!({"metadata": {"name": format!("late-{value}")}, "data": {"value": value.to_string()}});
            let floor = self.recorder.newest_revision();
            let called = self.recorder.now();
            let response =
                self.runtime
                    .block_on(self.api.retry(Method::POST, RegisterObject::PATH, object.to_string()))?;
            let object: RegisterObject = serde_json::from_slice(&response.body)?;
            self.recorder
                .record_ack("a late write", object.metadata().revision(), floor, called);
        }
        Ok(())
    }

    /// Checks that every server has `contents`, reuses no revision, and expires watches from the earlier history.
    ///
    /// # Errors
    /// If a server does not respond.
    pub fn check_restored(&self, contents: &Contents) -> Result<()> {
        for server in 0..self.api.server_count() {
            self.runtime.block_on(self.check_list(server, contents))?;
            self.runtime.block_on(self.check_watch_expires(server))?;
        }
        Ok(())
    }

    async fn check_list(&self, server: usize, contents: &Contents) -> Result<()> {
        let response = self
            .api
            .retry_at(Some(server), Method::GET, RegisterObject::PATH, String::new())
            .await?;
        let list = parse_list::<RegisterObject>("the restored list", &response)?;
        let acknowledged = self.recorder.newest_revision();
        if list.revision <= acknowledged {
            self.recorder.report_violation(format!(
                "the restored cluster is at revision {}, but {acknowledged} was already acknowledged",
                list.revision
            ));
        }

        let restored: Contents = list.items.into_iter().map(|(name, _, value)| (name, value)).collect();
        let differs = |name: &&String| restored.get(*name) != contents.get(*name);
        if let Some(name) = contents.keys().chain(restored.keys()).find(differs) {
            let saved = contents.get(name);
            let actual = restored.get(name);
            self.recorder.report_violation(format!(
                "{name} held {saved:?} when the snapshot was saved, and holds {actual:?} when it is restored"
            ));
        }
        Ok(())
    }

    async fn check_watch_expires(&self, server: usize) -> Result<()> {
        let revision = self.recorder.newest_revision();
        let path = format!("{}?watch=true&resourceVersion={revision}&timeoutSeconds=2", RegisterObject::PATH);
        let SendOutcome::Response(response) = self.api.send(server, Method::GET, &path, "").await else {
            bail!("server {server} does not respond to a watch");
        };

        let event: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.code != 410 && event["object"]["code"] != 410 {
            self.recorder
                .report_violation(format!("a watch from {revision}, in the earlier history, got no 410"));
        }
        Ok(())
    }
}
