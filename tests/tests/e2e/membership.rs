//! What can happen to the members of a cluster besides crashes: a disk is emptied, a clock is wrong.

use std::ffi::OsStr;
use std::process::Command;
use std::{fs, iter};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::torture::clock::Clocks;
use kuorum_tests::{machine, wait};

/// Every member votes, and all have the same contents.
fn is_whole(cluster: &Cluster) -> Result<()> {
    wait::until("a vote for every member", || {
        let Ok(members) = cluster.ctl(&["member", "list"]) else { return Ok(None) };
        let members = members["members"].as_array().cloned().unwrap_or_default();
        let vote = members.iter().filter(|member| member["isLearner"] == false).count();
        Ok((members.len() == cluster.stores && vote == cluster.stores).then_some(()))
    })?;
    cluster.same_hashes()
}

/// A member that has lost its data does not help to elect a leader that lacks acknowledged writes; it says what is to be
/// done, and that is enough.
#[test]
fn an_emptied_disk() -> Result<()> {
    let _machine = machine();
    let cluster = Cluster::start(3, 1)?;
    // From the first moment on every member can be found.
    let status = cluster.ctl(&["status", "--cluster"])?;
    ensure!(status.as_array().map(Vec::len) == Some(3), "{status}");
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    k.run(&["create", "cm", "before"])?;
    let second = cluster.crash("storage-2")?;
    k.run(&["create", "cm", "acknowledged"])?;
    let (first, third) = (cluster.crash("storage-1")?, cluster.crash("storage-3")?);
    fs::remove_dir_all(cluster.dir().join("storage-3"))?;
    second.start()?;
    third.start()?;

    let log = cluster.dir().join("storage-3.log");
    let told = wait::until("the end of the member without data", || {
        let log = fs::read_to_string(&log)?;
        Ok(log.lines().last().filter(|line| line.starts_with("kuorum: ")).map(str::to_owned))
    })?;
    println!("{told}");
    let command = told.split('`').nth(1).context("a command")?.to_owned();
    ensure!(command == "kuorum ctl member replace storage-3", "{told}");
    let status = cluster.ctl(&["status"])?;
    ensure!(status.as_array().map(Vec::len) == Some(1) && status[0]["Status"]["leader"] == 0, "{status}");

    // The one that has the write comes back; then what the line says.
    first.start()?;
    wait::until("what was acknowledged", || Ok((k.try_run(&["get", "cm", "acknowledged"])?.0 == 0).then_some(())))?;
    let words: Vec<&str> = command.split(' ').skip(2).collect();
    let replaced = cluster.ctl(&words)?;
    ensure!(
        replaced["member"]["name"] == "storage-3" && replaced["replaced"] != replaced["member"]["ID"],
        "{replaced}"
    );
    third.start()?;
    is_whole(&cluster)?;
    let running = cluster.ctl(&["member", "replace", "storage-3"]);
    ensure!(
        running.is_err_and(|error| format!("{error:#}").contains("stop it first")),
        "a member that runs is replaced"
    );

    // `deploy/local/up` does the same by itself, and is not deceived by a pid that is another's now.
    cluster.restart_after(|dir| {
        fs::remove_dir_all(dir.join("storage-1"))?;
        fs::write(dir.join("storage-2.pid"), std::process::id().to_string())?;
        Ok(())
    })?;
    is_whole(&cluster)?;
    k.run(&["get", "cm", "before", "acknowledged"])?;
    cluster.check_logs()
}

/// The beginning of a command line whose program gets a clock of its own.
fn with_clock(clocks: &Clocks, name: &str) -> Result<Vec<String>> {
    let mut env = Command::new("env");
    clocks.wind(name, &mut env)?;
    let text = |text: &OsStr| text.to_string_lossy().into_owned();
    let variables = env.get_envs().filter_map(|(name, value)| Some(format!("{}={}", text(name), text(value?))));
    Ok(iter::once("env".to_owned()).chain(variables).collect())
}

/// The members' clocks are three hours ahead for a moment. Events stay as long as they should, and a front-end that dies
/// later leaves the endpoints of the `kubernetes` Service.
#[test]
fn wrong_clocks() -> Result<()> {
    const AHEAD_SECONDS: i64 = 3 * 3600;
    /// Enough for the leader to look for expired keys meanwhile.
    const WRITES: usize = 20;
    let _machine = machine();
    // Both front-ends at one address, which is not used, so that the port tells them apart.
    let cluster = Cluster::start_with(3, 2, &["--advertise-address=10.1.0.1".to_owned()])?;
    let clocks = Clocks::build(cluster.dir())?;
    let crashed = cluster.store_names().iter().map(|name| cluster.crash(name)).collect::<Result<Vec<_>>>()?;
    for (name, member) in cluster.store_names().iter().zip(&crashed) {
        member.start_under(&with_clock(&clocks, name)?)?;
    }
    let k = Kubectl::newest(&cluster.kubeconfig())?.with_kubeconfig(&cluster.kubeconfig_of(2));
    let event = cluster.dir().join("event.json");
    let manifest = serde_json::json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "kept", "namespace": "default"},
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"}, "reason": "Kept", "type": "Normal",
    });
    fs::write(&event, manifest.to_string())?;
    let event = event.display().to_string();
    wait::until("an event", || Ok((k.try_run(&["create", "-f", &event])?.0 == 0).then_some(())))?;
    let port = || k.run(&["get", "endpoints", "kubernetes", "-o", "jsonpath={.subsets[0].ports[0].port}"]);

    let set = |ahead| cluster.store_names().iter().try_for_each(|name| clocks.set(name, ahead));
    set(AHEAD_SECONDS)?;
    for i in 0..WRITES {
        k.run(&["create", "cm", &format!("ahead-{i}")])?;
    }
    set(0)?;
    let first = wait::until("two front-ends", || Ok(Some(port()?).filter(|port| !port.is_empty())))?;
    cluster.crash("apiserver-1")?;
    wait::until("endpoints without the dead front-end", || Ok((port()? != first).then_some(())))?;
    k.run(&["get", "event", "kept"])?;
    cluster.check_logs()
}
