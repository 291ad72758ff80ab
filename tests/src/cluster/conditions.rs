//! The conditions of a cluster that tests wait for.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::Cluster;
use crate::wait;

impl Cluster {
    /// Waits until a front-end is ready, or until a member follows a leader and has applied all that was in the
    /// leader's log by then. Fails at once if the process exits.
    pub fn wait_until_usable(&self, name: &str) -> Result<()> {
        let pid = self.pid(name)?;
        let front_end = name.strip_prefix("apiserver-").map(str::parse).transpose()?;
        let mut target = None;
        let usable = wait::until(format!("{name} to be usable"), || {
            ensure!(holds_files(pid), "{name} has exited");
            let is_usable = match front_end {
                Some(number) => self.admin(number).get("/readyz")?.code == 200,
                None => self.has_caught_up(name, &mut target),
            };
            Ok(is_usable.then_some(()))
        });
        usable.with_context(|| self.log_tail(name))
    }

    /// `target` keeps the index that the leader first reported, since under load a follower always trails it.
    fn has_caught_up(&self, name: &str, target: &mut Option<u64>) -> bool {
        let statuses = self.statuses();
        let Some(own) = statuses.get(name) else { return false };
        let leads = |status: &&Value| status["member"]["ID"] == own["leader"] && status["leader"] == own["leader"];
        let Some(leader) = statuses.values().find(leads) else {
            return false;
        };

        *target = target.or(leader["raftIndex"].as_u64());
        own["raftAppliedIndex"].as_u64() >= *target
    }

    /// Waits until every member knows the ID of the cluster's history, which the first leader proposes.
    pub fn wait_for_histories(&self) -> Result<()> {
        wait::until("a history on every member", || {
            let known = self.statuses().values().filter(|status| status["historyID"] != "").count();
            Ok((known == self.stores).then_some(()))
        })
    }

    /// Waits until all reachable members agree on a reachable leader, and returns its name (`storage-2`).
    pub fn leader(&self) -> Result<String> {
        wait::until("a leader", || {
            let status = self.ctl(&["status"]).unwrap_or_default();
            let members: Vec<&Value> = status.as_array().into_iter().flatten().map(|entry| &entry["Status"]).collect();
            let Some(leader) = members.first().map(|member| &member["leader"]) else {
                return Ok(None);
            };
            if leader == 0 || members.iter().any(|member| &member["leader"] != leader) {
                return Ok(None);
            }

            let leading = members.iter().find(|member| &member["member"]["ID"] == leader);
            Ok(leading.and_then(|member| member["member"]["name"].as_str()).map(str::to_owned))
        })
    }

    /// Waits until all members have applied the newest revision, and report the same hash for it.
    pub fn wait_for_equal_hashes(&self) -> Result<()> {
        wait::until("equal hashes on all members", || {
            let revisions = Vec::from_iter(self.statuses().values().filter_map(|status| status["revision"].as_u64()));
            if revisions.len() != self.stores {
                return Ok(None);
            }
            let Some(newest) = revisions.iter().max() else {
                return Ok(None);
            };
            // A lagging or compacting member briefly has no hash for that revision.
            let Ok(responses) = self.ctl(&["hashkv", "--rev", &newest.to_string()]) else {
                return Ok(None);
            };

            let hash = |entry: &Value| (entry["HashKV"]["hash"].as_u64(), entry["HashKV"]["compact_revision"].as_u64());
            let hashes: Vec<_> = responses.as_array().into_iter().flatten().map(hash).collect();
            let equal = hashes.len() == self.stores && hashes.windows(2).all(|pair| pair[0] == pair[1]);
            Ok(equal.then_some(()))
        })
    }

    /// Waits for a line of a process's log that contains `text`, and returns the last such line.
    pub fn wait_for_log(&self, name: &str, text: &str) -> Result<String> {
        let line = wait::until(format!("{text:?} in the log of {name}"), || {
            Ok(fs::read_to_string(self.log(name))?
                .lines()
                .rfind(|line| line.contains(text))
                .map(str::to_owned))
        });
        line.with_context(|| self.log_tail(name))
    }

    /// Waits until a process has exited, and has released its ports and locks.
    pub fn wait_for_exit(&self, name: &str) -> Result<()> {
        let pid = self.pid(name)?;
        wait::until(format!("{name} to exit"), || Ok((!holds_files(pid)).then_some(())))
    }
}

/// Returns whether a process still holds its ports and locks. A zombie has released them, but only once all its
/// other threads have exited.
fn holds_files(pid: u32) -> bool {
    let Ok(state) = fs::read_to_string(format!("/proc/{pid}/stat")) else {
        return false;
    };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    !state.contains(") Z ") || threads > 1
}
