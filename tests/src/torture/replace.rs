//! What an operator does when members come and go: a lost volume, a member more for a while, a new cluster from a snapshot.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::cluster::Cluster;

/// For a member to catch up, whatever else happens meanwhile.
const PATIENCE: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_millis(200);

fn insist<T>(what: &str, mut call: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match call() {
            Ok(value) => return Ok(value),
            Err(error) => {
                ensure!(began.elapsed() < PATIENCE, "cannot {what} for {PATIENCE:?}: {error:#}");
                std::thread::sleep(RETRY);
            }
        }
    }
}

/// The other members: the one that is spoken of cannot be asked.
fn others(cluster: &Cluster, name: &str) -> Vec<String> {
    cluster.voters().into_iter().filter(|other| other != name).collect()
}

/// `name` in `ctl member list`.
fn member(cluster: &Cluster, name: &str) -> Result<Option<Value>> {
    let list = cluster.ctl_at(&others(cluster, name), &["member", "list"])?;
    let members = list["members"].as_array().context("members")?;
    Ok(members.iter().find(|member| member["name"] == name).cloned())
}

/// The flags with which a member joins a cluster that there is.
fn join(cluster: &Cluster, name: &str) -> Result<()> {
    let list = cluster.ctl_at(&others(cluster, name), &["member", "list"])?;
    let members = list["members"].as_array().context("members")?;
    ensure!(members.iter().any(|member| member["name"] == name), "the member that answers has not heard of {name}");
    let url = |member: &Value| Some(format!("{}={}", member["name"].as_str()?, member["peerURLs"][0].as_str()?));
    let initial: Vec<String> = members.iter().filter_map(url).collect();
    let flags = [format!("--initial-cluster={}", initial.join(",")), "--initial-cluster-state=existing".to_owned()];
    cluster.set_cluster_flags(name, &flags);
    cluster.start_node(name)
}

/// A member loses its disk. Started as ever, it must not vote under its old id; `kuorum ctl member replace` gives it a new
/// one, and it needs no other flags.
///
/// # Errors
/// The cluster does not take it back.
pub fn lost_volume(cluster: &Cluster, name: &str, hold: Duration) -> Result<()> {
    let id = || anyhow::Ok(member(cluster, name)?.with_context(|| format!("{name} is no member"))?["ID"].clone());
    cluster.kill(name)?;
    fs::remove_dir_all(cluster.data(name))?;
    cluster.start_node(name)?;
    std::thread::sleep(hold.min(Duration::from_secs(3)));
    let old = insist("list the members", id)?;
    insist("replace the member", || {
        // It was, when the answer to the last try was lost.
        if id()? == old {
            cluster.ctl_at(&others(cluster, name), &["member", "replace", name])?;
        }
        Ok(())
    })?;
    insist("get a vote for the new member", || {
        // As the service manager does with one that has ended.
        if cluster.has_ended(name) {
            cluster.start_node(name)?;
        }
        let member = member(cluster, name)?.with_context(|| format!("{name} is no member"))?;
        ensure!(member["isLearner"] == false, "{name} has no vote");
        Ok(())
    })
}

/// A member more joins, gets a vote, and leaves again.
///
/// # Errors
/// The cluster does not take it, or does not let it go.
pub fn visit(cluster: &Cluster, hold: Duration) -> Result<()> {
    let name = cluster.visitor();
    let url = cluster.peer_url(&name);
    insist("add a member", || {
        if member(cluster, &name)?.is_some() {
            return Ok(());
        }
        cluster.ctl(&["member", "add", &name, "--peer-urls", &url, "--learner"]).map(drop)
    })?;
    insist("start the new member", || join(cluster, &name))?;
    insist("promote the new member", || {
        let is_learner = member(cluster, &name)?.context("it is no member")?["isLearner"] == true;
        if is_learner { cluster.ctl(&["member", "promote", &name]).map(drop) } else { Ok(()) }
    })?;
    std::thread::sleep(hold.min(Duration::from_secs(5)));
    insist("remove the member", || {
        if member(cluster, &name)?.is_none() {
            return Ok(());
        }
        cluster.ctl(&["member", "remove", &name]).map(drop)
    })?;
    cluster.kill(&name)?;
    fs::remove_dir_all(cluster.data(&name)).context("remove its data")
}

/// Saves a snapshot, and returns its file.
///
/// # Errors
/// No member gives one.
pub fn save(cluster: &Cluster, name: &str) -> Result<String> {
    let file = cluster.dir().join(name).display().to_string();
    cluster.ctl(&["snapshot", "save", &file])?;
    cluster.ctl(&["snapshot", "status", &file])?;
    Ok(file)
}

/// Stops everything, and starts a new cluster from snapshots, as behind a disaster: each member from the file that
/// `snapshot` names for it.
///
/// # Errors
/// A step fails.
pub fn restore(cluster: &Cluster, epoch: u32, snapshot: impl Fn(&str) -> String) -> Result<()> {
    stop_all(cluster)?;
    let members: Vec<String> =
        cluster.voters().iter().map(|name| format!("{name}={}", cluster.peer_url(name))).collect();
    let (members, token) = (members.join(","), format!("restored-{epoch}"));
    cluster.set_token(&token);
    for name in cluster.voters() {
        let data = cluster.data(&name);
        fs::remove_dir_all(&data)?;
        let (data, file) = (data.display().to_string(), snapshot(&name));
        let restore = ["snapshot", "restore", &file, "--name", &name, "--data-dir", &data];
        let into = ["--initial-cluster", &members, "--initial-cluster-token", &token];
        cluster.ctl(&[&restore[..], &into[..]].concat())?;
        cluster.set_cluster_flags(&name, &[format!("--initial-cluster={members}")]);
    }
    start_all(cluster)
}

/// Stops front-ends and members in good order.
///
/// # Errors
/// One does not end well.
pub fn stop_all(cluster: &Cluster) -> Result<()> {
    cluster.front_ends().iter().chain(&cluster.voters()).try_for_each(|name| cluster.stop(name))
}

/// Starts members and front-ends, and waits until these are ready.
///
/// # Errors
/// One does not start.
pub fn start_all(cluster: &Cluster) -> Result<()> {
    cluster.voters().iter().chain(&cluster.front_ends()).try_for_each(|name| cluster.start_node(name))?;
    cluster.front_ends().iter().try_for_each(|name| cluster.wait_ready(name))
}
