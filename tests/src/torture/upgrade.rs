//! `make upgrade-test`: upgrades a cluster from the previous release, rolls it back, and upgrades it for good, all
//! under the suite's workload and checks. If the previous release has a lower feature level, it also raises that.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_proto::release::SUPPORTED_LEVEL;
use serde_json::Value;

use super::api::Api;
use super::cluster::{Cluster, ClusterSize};
use super::inject::RECOVERY_TIMEOUT;
use super::load::{Load, LoadSize};
use super::recorder::Recorder;
use super::{finish, membership, report, retry, start_watchdog};
use crate::{paths, wait};

const MEMBERS: [&str; 3] = ["storage-1", "storage-2", "storage-3"];
const FRONT_ENDS: [&str; 2] = ["apiserver-1", "apiserver-2"];
/// Members keep so few log entries that one which misses [`MISSED_ENTRIES`] needs a snapshot.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=10"];
/// The leader purges its log with a delay, so a fast cluster needs the later attempts.
const MISSED_ENTRIES: [u64; 3] = [500, 2000, 8000];
/// The workload must commit this many revisions in every state of the cluster.
const REVISIONS_PER_STEP: u64 = 100;
const RUN_TIME_MAX: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, Debug)]
enum Release {
    Previous,
    Current,
}

struct Upgrade {
    cluster: Cluster,
    recorder: Arc<Recorder>,
    previous: PathBuf,
}

/// Runs the test with the binary of the previous release, and returns the recorder, which holds any violations.
///
/// # Errors
/// If the cluster cannot be set up on this machine.
pub fn run(previous: &Path, load_size: LoadSize, seed: u64) -> Result<Arc<Recorder>> {
    start_watchdog(RUN_TIME_MAX);
    let recorder = Arc::new(Recorder::default());
    let cluster = Cluster::new(ClusterSize { members: 3, front_ends: 2 }, recorder.clone())?;
    let upgrade = Upgrade {
        cluster,
        recorder: recorder.clone(),
        previous: previous.to_path_buf(),
    };

    if let Err(error) = upgrade
        .run_under_load(load_size, seed)
        .and_then(|()| upgrade.cluster.check_logs())
    {
        recorder.report_violation(format!("{error:#}"));
    }

    if !recorder.violations().is_empty() {
        let target = report::log_dir(seed);
        upgrade.cluster.keep_logs(&target)?;
        println!("the servers' logs are in {}", target.display());
    }
    Ok(recorder)
}

impl Upgrade {
    fn run_under_load(&self, load_size: LoadSize, seed: u64) -> Result<()> {
        MEMBERS
            .iter()
            .chain(&FRONT_ENDS)
            .for_each(|name| self.install(name, Release::Previous));
        self.cluster.start()?;

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let api = Api::new(self.cluster.servers(), &self.cluster.pki(), self.recorder.clone())?;
        let load = runtime.block_on(Load::start(api, self.recorder.clone(), load_size, 0, seed))?;
        self.settle()?;

        let level = self.number(MEMBERS[0], "supportedFeatureLevel")?;
        self.wait_for_level(level)?;
        self.run_mixed_cluster(level)?;
        self.complete_upgrade(level)?;
        self.roll_back(level)?;
        MEMBERS
            .iter()
            .chain(&FRONT_ENDS)
            .try_for_each(|name| self.switch(name, Release::Current))?;
        self.wait_for_level(level)?;

        if level < SUPPORTED_LEVEL {
            self.raise_level()?;
        }

        let load = runtime.block_on(load.watch_transactions(seed))?;
        if level < SUPPORTED_LEVEL {
            self.check_previous_release_is_excluded(level)?;
        }
        finish(&self.cluster, &self.recorder, &runtime, load).map(drop)
    }

    /// Each release leads members and serves front-ends of both, sends the other a snapshot, and is killed.
    fn run_mixed_cluster(&self, level: u64) -> Result<()> {
        let [new, old, _] = MEMBERS;
        self.switch(new, Release::Current)?;
        self.switch(FRONT_ENDS[0], Release::Current)?;

        for (leader, follower) in [(old, new), (new, old)] {
            self.move_leader(leader)?;
            self.expect_refused_raise(level, &format!("member {old} runs kuorum"))?;
            self.transfer_snapshot(follower)?;
            self.kill(leader)?;
            self.wait_for_writes()?;
            self.start(leader)?;
        }
        Ok(())
    }

    /// Upgrades the other processes. The level stays as it is.
    fn complete_upgrade(&self, level: u64) -> Result<()> {
        MEMBERS[1..].iter().try_for_each(|name| self.switch(name, Release::Current))?;
        self.expect_refused_raise(level, "front-end")?;
        self.switch(FRONT_ENDS[1], Release::Current)?;
        self.kill(MEMBERS[2])?;
        self.expect_refused_raise(level, &format!("member {} does not respond", MEMBERS[2]))?;
        self.start(MEMBERS[2])?;
        self.wait_for_level(level)
    }

    /// Puts the previous release back. One member is killed, so that the previous release replays its log.
    fn roll_back(&self, level: u64) -> Result<()> {
        FRONT_ENDS.iter().try_for_each(|name| self.switch(name, Release::Previous))?;
        self.kill(MEMBERS[0])?;
        self.install(MEMBERS[0], Release::Previous);
        self.start(MEMBERS[0])?;
        self.expect_refused_raise(level, &format!("member {} runs kuorum", MEMBERS[0]))?;
        MEMBERS[1..].iter().try_for_each(|name| self.switch(name, Release::Previous))
    }

    fn raise_level(&self) -> Result<()> {
        self.recorder.log("raise the feature level");
        retry("raise the feature level", || self.cluster.ctl(&["feature-level", "raise"]))?;
        self.wait_for_level(SUPPORTED_LEVEL)?;
        // No level changes what a front-end must understand.
        self.switch(FRONT_ENDS[0], Release::Previous)
    }

    /// `level` is that of the previous release.
    fn check_previous_release_is_excluded(&self, level: u64) -> Result<()> {
        let [leader, _, name] = MEMBERS;
        self.move_leader(leader)?;
        self.cluster.stop(name)?;
        let format = SUPPORTED_LEVEL + 1;
        let supported = level + 1;
        let refusal = format!("data format {format} is newer than this kuorum supports ({supported})");
        self.expect_exit(name, Release::Previous, &refusal)?;

        self.recorder.log("an operator edits FORMAT to make the previous release start");
        fs::write(self.cluster.data(name).join("FORMAT"), format!("kuorum-storage {supported}\n"))?;
        self.expect_exit(name, Release::Previous, &format!("the stored state is at feature level {SUPPORTED_LEVEL}"))?;

        self.recorder.log("the previous release cannot take its place either");
        fs::remove_dir_all(self.cluster.data(name))?;
        retry("replace the member", || self.cluster.ctl(&["member", "replace", name]))?;
        self.install(name, Release::Previous);
        self.cluster.start_node(name)?;
        self.wait_for_log(name, &format!("the cluster is at feature level {SUPPORTED_LEVEL}: upgrade this member"))?;
        self.switch(name, Release::Current)?;
        self.wait_for_level(SUPPORTED_LEVEL)
    }

    /// Chooses the binary for the next start of a process.
    fn install(&self, name: &str, release: Release) {
        let program = match release {
            Release::Previous => self.previous.clone(),
            Release::Current => paths::kuorum(),
        };
        self.cluster
            .set_program(name, program, if MEMBERS.contains(&name) { &SHORT_LOG } else { &[] });
    }

    /// Restarts a process gracefully with another binary.
    fn switch(&self, name: &str, release: Release) -> Result<()> {
        self.recorder.log(format!("restart {name}: {release:?} release"));
        self.recorder.record_fault("restart");
        self.recorder.while_graceful(|| {
            self.cluster.stop(name)?;
            self.install(name, release);
            self.start(name)
        })
    }

    fn kill(&self, name: &str) -> Result<()> {
        self.recorder.log(format!("kill {name}"));
        self.recorder.record_fault("kill");
        self.cluster.kill(name)
    }

    fn start(&self, name: &str) -> Result<()> {
        self.cluster.start_node(name)?;
        self.settle()
    }

    /// Waits until the cluster is healthy and has served the workload for a while.
    fn settle(&self) -> Result<()> {
        let converged = self.cluster.converge(RECOVERY_TIMEOUT);
        self.cluster.check_processes()?;
        converged?;
        self.wait_for_writes()
    }

    fn wait_for_writes(&self) -> Result<()> {
        let target = self.recorder.newest_revision() + REVISIONS_PER_STEP;
        wait::until("acknowledged writes", || Ok((self.recorder.newest_revision() >= target).then_some(())))
    }

    fn move_leader(&self, name: &str) -> Result<()> {
        self.recorder.log(format!("make {name} the leader"));
        membership::move_leader(&self.cluster, name)?;
        self.wait_for_writes()
    }

    /// Keeps a follower down until it can only catch up from a snapshot.
    fn transfer_snapshot(&self, name: &str) -> Result<()> {
        // Each installed snapshot becomes a database with a new number.
        let database = || fs::read_to_string(self.cluster.data(name).join("state/CURRENT-STATE"));
        let before = database()?;

        for missed in MISSED_ENTRIES {
            let target = self.number(name, "raftIndex")? + missed;
            self.kill(name)?;
            wait::until("a purged log", || {
                Ok(self
                    .cluster
                    .status()
                    .iter()
                    .any(|status| status["raftIndex"].as_u64() >= Some(target))
                    .then_some(()))
            })?;
            self.start(name)?;

            if database()? != before {
                self.recorder.record_fault("snapshot transfer");
                return Ok(());
            }
        }
        bail!("{name} has caught up without a snapshot")
    }

    /// Checks that a cluster at `level` cannot be raised yet, if there is a higher one.
    fn expect_refused_raise(&self, level: u64, reason: &str) -> Result<()> {
        if level == SUPPORTED_LEVEL {
            return Ok(());
        }

        let refusal = retry("get a response to the raise", || match self.cluster.ctl(&["feature-level", "raise"]) {
            Ok(output) => Ok(format!("none: {output}")),
            Err(error) if format!("{error:#}").contains("cannot raise") => Ok(error.to_string()),
            Err(error) => Err(error),
        })?;
        ensure!(refusal.contains(reason), "expected a refusal with {reason:?}, got {refusal}");
        self.recorder.log(refusal.trim());
        Ok(())
    }

    fn expect_exit(&self, name: &str, release: Release, message: &str) -> Result<()> {
        self.install(name, release);
        self.cluster.start_node(name)?;
        wait::until(format!("{name} to exit"), || Ok(self.cluster.has_exited(name).then_some(())))?;
        self.wait_for_log(name, message)
    }

    fn wait_for_log(&self, name: &str, message: &str) -> Result<()> {
        let log = self.cluster.dir().join(format!("{name}.log"));
        wait::until(format!("{name} to log {message:?}"), || {
            Ok(fs::read_to_string(&log)?.contains(message).then_some(()))
        })
    }

    /// Waits until every member reports `level`, and checks the format of its directory.
    fn wait_for_level(&self, level: u64) -> Result<()> {
        for name in MEMBERS {
            retry("reach the feature level", || match self.number(name, "featureLevel")? {
                reported if reported == level => Ok(()),
                reported => bail!("{name} is at level {reported}, not {level}"),
            })?;
            let format = fs::read_to_string(self.cluster.data(name).join("FORMAT"))?;
            ensure!(format == format!("kuorum-storage {}\n", level + 1), "{name} at level {level}: {format}");
        }
        Ok(())
    }

    fn status(&self, name: &str) -> Result<Value> {
        Ok(self.cluster.ctl_at(&[name.to_owned()], &["status"])?[0]["Status"].take())
    }

    fn number(&self, name: &str, key: &str) -> Result<u64> {
        retry("get a status", || {
            self.status(name)?[key]
                .as_u64()
                .with_context(|| format!("{name} reports no {key}"))
        })
    }
}
