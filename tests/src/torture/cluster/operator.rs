//! What an operator sees and does: `kuorum ctl`, and the health of the cluster under test.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{CLIENT_PORT, Cluster, SECURE_PORT, host_of};
use crate::torture::lock;
use crate::{paths, wait};

impl Cluster {
    /// Runs `kuorum ctl` against `members` and parses its JSON output.
    ///
    /// # Errors
    /// The command's output, if it is not JSON.
    pub fn ctl_at(&self, members: &[String], arguments: &[&str]) -> Result<Value> {
        self.run_ctl(paths::kuorum(), members, arguments)
    }

    /// Runs `kuorum ctl` of the previous release, if any node runs that one.
    ///
    /// # Errors
    /// See [`Cluster::ctl_at`].
    pub fn oldest_ctl(&self, arguments: &[&str]) -> Result<Value> {
        let previous = lock(&self.nodes)
            .values()
            .map(|node| node.program.clone())
            .find(|program| *program != paths::kuorum());
        self.run_ctl(previous.unwrap_or_else(paths::kuorum), &self.voters(), arguments)
    }

    fn run_ctl(&self, program: PathBuf, members: &[String], arguments: &[&str]) -> Result<Value> {
        let store = self.pki().join("store");
        let address = |name: &String| format!("https://{}:{CLIENT_PORT}", self.network.address(host_of(name)));
        let mut ctl = Command::new(program);
        ctl.arg("ctl").arg("--cacert").arg(store.join("ca.crt"));
        ctl.arg("--cert")
            .arg(store.join("operator.crt"))
            .arg("--key")
            .arg(store.join("operator.key"));
        ctl.args(["--endpoints", &members.iter().map(address).collect::<Vec<_>>().join(",")]);
        ctl.args(["--command-timeout=2s", "--write-out=json"]).args(arguments);

        let output = ctl.stdin(Stdio::null()).output().context("start kuorum ctl")?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&stdout).with_context(|| {
            format!("kuorum ctl {}: {stdout}{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr))
        })
    }

    /// Runs `kuorum ctl` against all voters.
    ///
    /// # Errors
    /// See [`Cluster::ctl_at`].
    pub fn ctl(&self, arguments: &[&str]) -> Result<Value> {
        self.ctl_at(&self.voters(), arguments)
    }

    /// Returns the status of each reachable member.
    ///
    /// Reports a violation if a member's term has decreased, because it has then lost its persisted vote.
    pub fn status(&self) -> Vec<Value> {
        let before = lock(&self.terms).clone();
        // The command fails if any member is down, but still prints the responses of the others.
        let statuses = self.ctl(&["status"]).unwrap_or_default();
        let statuses: Vec<Value> = statuses
            .as_array()
            .into_iter()
            .flatten()
            .map(|entry| entry["Status"].clone())
            .collect();

        for status in &statuses {
            let id = status["member"]["ID"].as_u64().unwrap_or(0);
            let term = status["raftTerm"].as_u64().unwrap_or(0);
            if let Some(highest) = before.get(&id).filter(|highest| term < **highest) {
                let name = &status["member"]["name"];
                self.recorder
                    .report_violation(format!("{name} went back from term {highest} to {term}: it has lost its vote"));
                // Report the regression only once.
                lock(&self.terms).insert(id, term);
                continue;
            }

            let mut terms = lock(&self.terms);
            let highest = terms.entry(id).or_default();
            *highest = term.max(*highest);
        }
        statuses
    }

    /// Returns the highest term of the reachable members.
    pub fn term(&self) -> Option<u64> {
        self.status().iter().filter_map(|status| status["raftTerm"].as_u64()).max()
    }

    /// Returns the highest feature level that a member reports.
    pub fn feature_level(&self) -> Option<u64> {
        self.status().iter().filter_map(|status| status["featureLevel"].as_u64()).max()
    }

    /// Forgets the members' terms, which a restore or a rollback lowers on purpose.
    pub fn forget_terms(&self) {
        lock(&self.terms).clear();
    }

    /// Returns the name of the leader.
    pub fn leader(&self) -> Option<String> {
        let statuses = self.status();
        let leaders = statuses
            .iter()
            .filter(|status| status["leader"] != 0 && status["leader"] == status["member"]["ID"]);
        // A partitioned leader may not have noticed the new term yet.
        let leader = leaders.max_by_key(|status| status["raftTerm"].as_u64())?;
        leader["member"]["name"].as_str().map(str::to_owned)
    }

    /// Waits until a front-end reports ready.
    ///
    /// # Errors
    /// If it exits or does not become ready in time.
    pub fn wait_ready(&self, name: &str) -> Result<()> {
        wait::until(format!("readiness of {name}"), || {
            self.check_alive(name)?;
            Ok(self.is_ready(name).then_some(()))
        })
    }

    fn is_ready(&self, name: &str) -> bool {
        let url = format!("https://{}:{SECURE_PORT}/readyz", self.network.address(host_of(name)));
        let mut probe = Command::new(paths::kuorum());
        probe.args(["probe", "--cacert"]).arg(self.pki().join("ca.crt")).arg(url);
        probe.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        probe.status().is_ok_and(|status| status.success())
    }

    /// Waits until the cluster is healthy: all members follow one leader without errors, have caught up with it and
    /// have equal hashes, and every front-end is ready. Returns the elapsed time.
    ///
    /// # Errors
    /// The last health error, once `limit` has elapsed.
    pub fn converge(&self, limit: Duration) -> Result<Duration> {
        let started = Instant::now();
        let mut target = None;
        loop {
            let error = match self.check_health(&mut target) {
                Ok(()) => return Ok(started.elapsed()),
                Err(error) => error,
            };
            if started.elapsed() > limit {
                bail!("the cluster is unhealthy {} s after the last fault: {error:#}", limit.as_secs());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// `target` keeps the highest index that was applied when the members first agreed on a leader, since under load a
    /// follower always trails the leader.
    fn check_health(&self, target: &mut Option<u64>) -> Result<()> {
        let voters = self.voters();
        let statuses = self.status();
        ensure!(statuses.len() == voters.len(), "{} of {} members respond", statuses.len(), voters.len());

        for status in &statuses {
            let name = &status["member"]["name"];
            ensure!(status["leader"] != 0, "{name} has no leader");
            ensure!(status["leader"] == statuses[0]["leader"], "{name} follows another leader");
            ensure!(status["member"]["isLearner"] == false, "{name} is a learner");
            for list in ["errors", "alarms"] {
                ensure!(status[list].as_array().is_none_or(Vec::is_empty), "{name}: {list} {}", status[list]);
            }
        }

        // The hashes are of the lowest revision, so they are also equal while a member waits for a snapshot.
        let applied = |status: &Value| status["raftAppliedIndex"].as_u64().unwrap_or(0);
        let target = *target.get_or_insert_with(|| statuses.iter().map(applied).max().unwrap_or(0));
        for status in &statuses {
            let name = &status["member"]["name"];
            let applied = applied(status);
            ensure!(applied >= target, "{name} has applied {applied} of {target} entries");
        }

        let hashes = self.ctl(&["hashkv"])?;
        let hashes: Vec<&Value> = hashes.as_array().into_iter().flatten().map(|entry| &entry["HashKV"]).collect();
        ensure!(hashes.len() == voters.len(), "{} of {} members have a hash", hashes.len(), voters.len());

        // The hash depends on compaction, which each member applies at a different time.
        let same = |one: &Value, other: &Value| {
            one["hash"] == other["hash"] && one["compact_revision"] == other["compact_revision"]
        };
        ensure!(hashes.iter().all(|hash| same(hash, hashes[0])), "the members differ: {hashes:?}");
        for name in self.front_ends() {
            ensure!(self.is_ready(&name), "{name} is not ready");
        }
        Ok(())
    }
}
