//! What an operator does to members: replacing, adding, removing and moving one, and restoring all from a snapshot.

use std::fmt::Display;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::cluster::Cluster;
use super::retry;

/// Returns all voters except `name`, which may be unreachable.
fn other_voters(cluster: &Cluster, name: &str) -> Vec<String> {
    cluster.voters().into_iter().filter(|other| other != name).collect()
}

/// Returns the value of `--initial-cluster` for the voters' current addresses.
fn initial_cluster(cluster: &Cluster) -> String {
    let members: Vec<_> = cluster
        .voters()
        .iter()
        .map(|name| format!("{name}={}", cluster.peer_url(name)))
        .collect();
    members.join(",")
}

/// Returns the entry for `name` in `ctl member list`.
fn find_member(cluster: &Cluster, name: &str) -> Result<Option<Value>> {
    let list = cluster.ctl_at(&other_voters(cluster, name), &["member", "list"])?;
    let members = list["members"].as_array().context("members")?;
    Ok(members.iter().find(|member| member["name"] == name).cloned())
}

/// Starts a member with the flags for joining the existing cluster.
fn join(cluster: &Cluster, name: &str) -> Result<()> {
    let list = cluster.ctl_at(&other_voters(cluster, name), &["member", "list"])?;
    let members = list["members"].as_array().context("members")?;
    ensure!(members.iter().any(|member| member["name"] == name), "{name} is not in the member list yet");
    let url = |member: &Value| Some(format!("{}={}", member["name"].as_str()?, member["peerURLs"][0].as_str()?));
    let initial: Vec<String> = members.iter().filter_map(url).collect();
    let flags = [format!("--initial-cluster={}", initial.join(",")), "--initial-cluster-state=existing".to_owned()];
    cluster.set_cluster_flags(name, &flags);
    cluster.start_node(name)
}

/// Deletes a member's data and restarts it with its usual flags. It must not vote under its old ID. `kuorum ctl member
/// replace` assigns a new ID, without any change of flags.
///
/// # Errors
/// If the member does not rejoin.
pub fn replace_after_volume_loss(cluster: &Cluster, name: &str, hold: Duration) -> Result<()> {
    let id =
        || anyhow::Ok(find_member(cluster, name)?.with_context(|| format!("{name} is not a member"))?["ID"].clone());
    cluster.kill(name)?;
    fs::remove_dir_all(cluster.data(name))?;
    cluster.start_node(name)?;
    std::thread::sleep(hold.min(Duration::from_secs(3)));

    let old = retry("list the members", id)?;
    retry("replace the member", || {
        // The member has been replaced already if only the response to the last attempt was lost.
        if id()? == old {
            cluster.ctl_at(&other_voters(cluster, name), &["member", "replace", name])?;
        }
        Ok(())
    })?;

    retry("promote the replacement member", || {
        // Restart the process if it has exited, as a service manager would.
        if cluster.has_exited(name) {
            cluster.start_node(name)?;
        }
        let member = find_member(cluster, name)?.with_context(|| format!("{name} is not a member"))?;
        ensure!(member["isLearner"] == false, "{name} is still a learner");
        Ok(())
    })
}

/// Adds a learner, promotes it and removes it again.
///
/// # Errors
/// If the member cannot be added, promoted or removed.
pub fn add_and_remove_member(cluster: &Cluster, hold: Duration) -> Result<()> {
    let name = cluster.spare_member();
    let url = cluster.peer_url(&name);
    retry("add a member", || {
        if find_member(cluster, &name)?.is_some() {
            return Ok(());
        }
        cluster
            .ctl(&["member", "add", &name, "--peer-urls", &url, "--learner"])
            .map(drop)
    })?;

    retry("start the new member", || join(cluster, &name))?;
    retry("promote the new member", || {
        let is_learner =
            find_member(cluster, &name)?.context("the new member is not in the member list")?["isLearner"] == true;
        if is_learner {
            cluster.ctl(&["member", "promote", &name]).map(drop)
        } else {
            Ok(())
        }
    })?;
    std::thread::sleep(hold.min(Duration::from_secs(5)));
    remove(cluster, &name)?;
    fs::remove_dir_all(cluster.data(&name)).context("remove the member's data")
}

/// Removes a member, and kills it.
///
/// # Errors
/// If it cannot be removed.
pub fn remove(cluster: &Cluster, name: &str) -> Result<()> {
    retry("remove the member", || {
        if find_member(cluster, name)?.is_none() {
            return Ok(());
        }
        cluster.ctl(&["member", "remove", name]).map(drop)
    })?;
    cluster.kill(name)
}

/// Makes a member the leader.
///
/// # Errors
/// If it does not become the leader.
pub fn move_leader(cluster: &Cluster, name: &str) -> Result<()> {
    retry("move the leadership", || {
        cluster.ctl(&["move-leader", name])?;
        ensure!(cluster.leader().as_deref() == Some(name), "{name} is not the leader");
        Ok(())
    })
}

/// Kills as many members as the quorum allows, then asks to remove a live one, which must be rejected.
///
/// # Errors
/// If the command is accepted, or its error does not name a dead member.
pub fn remove_wrong_member(cluster: &Cluster, hold: Duration) -> Result<()> {
    let voters = cluster.voters();
    let (dead, live) = voters.split_at((voters.len() - 1) / 2);
    dead.iter().try_for_each(|name| cluster.kill(name))?;
    std::thread::sleep(hold.min(Duration::from_secs(3)));

    let is_accepted = retry("get the rejection", || match cluster.ctl_at(live, &["member", "remove", &live[0]]) {
        Ok(_) => Ok(true),
        Err(error) if dead.iter().any(|name| format!("{error:#}").contains(name)) => Ok(false),
        // An election may be in progress.
        Err(error) => Err(error),
    })?;
    ensure!(!is_accepted, "{} was removed while {dead:?} are down", live[0]);
    dead.iter().try_for_each(|name| cluster.start_node(name))
}

/// Restarts a member on another peer port, and updates its peer URL.
///
/// # Errors
/// If the membership does not get the new URL.
pub fn change_address(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.stop(name)?;
    cluster.change_peer_port(name);

    // A member that loses its volume finds its peers through this flag.
    let flags = [format!("--initial-cluster={}", initial_cluster(cluster))];
    cluster
        .voters()
        .iter()
        .for_each(|voter| cluster.set_cluster_flags(voter, &flags));
    cluster.start_node(name)?;

    let url = cluster.peer_url(name);
    retry("update the peer URL", || {
        cluster
            .ctl_at(&other_voters(cluster, name), &["member", "update", name, "--peer-urls", &url])
            .map(drop)
    })
}

/// Saves a snapshot, in place of one from before an earlier disaster, and returns its path.
///
/// # Errors
/// If no member provides a snapshot.
pub fn save_snapshot(cluster: &Cluster, name: &str) -> Result<String> {
    let file = cluster.dir().join(name).display().to_string();
    retry("save a snapshot", || cluster.ctl(&["snapshot", "save", &file, "--overwrite"]))?;
    cluster.ctl(&["snapshot", "status", &file])?;
    Ok(file)
}

/// Restores the stopped members from `file` as a new cluster with a token for `epoch`, and starts them.
///
/// # Errors
/// If any step fails.
pub fn restore(cluster: &Cluster, epoch: impl Display, file: &str) -> Result<()> {
    let members = initial_cluster(cluster);
    let token = format!("restored-{epoch}");
    cluster.set_token(&token);

    for name in cluster.voters() {
        let data = cluster.data(&name);
        if data.exists() {
            fs::remove_dir_all(&data)?;
        }

        let data = data.display().to_string();
        let restore = ["snapshot", "restore", file, "--name", &name, "--data-dir", &data];
        let into = ["--initial-cluster", &members, "--initial-cluster-token", &token];
        // A restored directory has the feature level of `kuorum ctl`, which every member must support.
        cluster.oldest_ctl(&[&restore[..], &into[..]].concat())?;
        cluster.set_cluster_flags(&name, &[format!("--initial-cluster={members}")]);
    }
    cluster.voters().iter().try_for_each(|name| cluster.start_node(name))
}

/// Stops all front-ends and members gracefully.
///
/// # Errors
/// If a process does not exit cleanly.
pub fn stop_all(cluster: &Cluster) -> Result<()> {
    cluster
        .front_ends()
        .iter()
        .chain(&cluster.voters())
        .try_for_each(|name| cluster.stop(name))
}

/// Starts all members and front-ends, and waits until the front-ends are ready.
///
/// # Errors
/// If a process does not start.
pub fn start_all(cluster: &Cluster) -> Result<()> {
    cluster
        .voters()
        .iter()
        .chain(&cluster.front_ends())
        .try_for_each(|name| cluster.start_node(name))?;
    cluster.front_ends().iter().try_for_each(|name| cluster.wait_ready(name))
}
