//! Member failures other than crashes: a wiped disk and clock jumps.

use std::ffi::OsStr;
use std::process::Command;
use std::{fs, iter};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::torture::clock::Clocks;
use kuorum_tests::{lock_machine, wait};

/// Waits until every member is a voter and all have equal hashes.
fn wait_fully_replicated(cluster: &Cluster) -> Result<()> {
    wait::until("every member to be a voter", || {
        let Ok(members) = cluster.ctl(&["member", "list"]) else {
            return Ok(None);
        };
        let members = members["members"].as_array().cloned().unwrap_or_default();
        let voters = members.iter().filter(|member| member["isLearner"] == false).count();
        Ok((members.len() == cluster.stores && voters == cluster.stores).then_some(()))
    })?;
    cluster.wait_for_equal_hashes()
}

/// A member that has lost its data must not help elect a leader that lacks acknowledged writes. The recovery command
/// that it logs must be sufficient.
#[test]
fn wiped_member_does_not_vote_and_can_be_replaced() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    // Every member is discoverable right after startup.
    let status = cluster.ctl(&["status", "--cluster"])?;
    ensure!(status.as_array().map(Vec::len) == Some(3), "{status}");
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    k.run(&["create", "cm", "before"])?;

    let second = cluster.crash("storage-2")?;
    k.run(&["create", "cm", "acknowledged"])?;
    let first = cluster.crash("storage-1")?;
    let third = cluster.crash("storage-3")?;
    fs::remove_dir_all(cluster.dir().join("storage-3"))?;
    second.spawn()?;
    third.spawn()?;

    cluster.wait_for_exit("storage-3")?;
    let log = fs::read_to_string(cluster.log("storage-3"))?;
    let message = log
        .lines()
        .last()
        .filter(|line| line.starts_with("kuorum: "))
        .with_context(|| log.clone())?;
    println!("{message}");

    let command = message.split('`').nth(1).context("a command")?.to_owned();
    ensure!(command == "kuorum ctl member replace storage-3", "{message}");
    let status = cluster.ctl(&["status"])?;
    ensure!(status.as_array().map(Vec::len) == Some(1) && status[0]["Status"]["leader"] == 0, "{status}");

    // Restart the member that has the write, then run the logged command.
    first.start()?;
    wait::until("the acknowledged write", || Ok((k.try_run(&["get", "cm", "acknowledged"])?.code == 0).then_some(())))?;

    let words: Vec<&str> = command.split(' ').skip(2).collect();
    let replaced = cluster.ctl(&words)?;
    ensure!(
        replaced["member"]["name"] == "storage-3" && replaced["replaced"] != replaced["member"]["ID"],
        "{replaced}"
    );
    third.start()?;
    wait_fully_replicated(&cluster)?;

    let running = cluster.ctl(&["member", "replace", "storage-3"]);
    ensure!(
        running.is_err_and(|error| format!("{error:#}").contains("stop it first")),
        "replacing a running member must fail"
    );

    // `deploy/local/up` performs the same recovery automatically, and ignores a PID that another process has reused.
    cluster.restart_after(|dir| {
        fs::remove_dir_all(dir.join("storage-1"))?;
        fs::write(dir.join("storage-2.pid"), std::process::id().to_string())?;
        Ok(())
    })?;
    wait_fully_replicated(&cluster)?;
    k.run(&["get", "cm", "before", "acknowledged"])?;
    cluster.check_logs()
}

/// The member still has the leader's name under its former ID.
#[test]
fn member_that_missed_a_replacement_follows_it_as_leader() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(5, 1)?;
    let outdated = cluster.crash("storage-5")?;
    let replaced = cluster.crash("storage-1")?;
    fs::remove_dir_all(cluster.dir().join("storage-1"))?;
    wait::until("the replacement", || Ok(cluster.ctl(&["member", "replace", "storage-1"]).ok()))?;
    replaced.start()?;
    wait::until("the replacement to lead", || Ok(cluster.ctl(&["move-leader", "storage-1"]).ok()))?;
    outdated.start()?;
    wait_fully_replicated(&cluster)
}

/// Returns a command prefix that runs a program with an adjustable clock.
fn with_clock(clocks: &Clocks, name: &str) -> Result<Vec<String>> {
    let mut env = Command::new("env");
    clocks.attach(name, &mut env)?;
    let text = |text: &OsStr| text.to_string_lossy().into_owned();
    let variables = env
        .get_envs()
        .filter_map(|(name, value)| Some(format!("{}={}", text(name), text(value?))));
    Ok(iter::once("env".to_owned()).chain(variables).collect())
}

/// The members' clocks briefly jump three hours ahead. Events must not expire early, and a front-end that dies later
/// must still be removed from the endpoints of the `kubernetes` Service.
#[test]
fn clock_jumps_do_not_break_expiry() -> Result<()> {
    const AHEAD_SECONDS: i64 = 3 * 3600;
    /// Enough writes for the leader to scan for expired keys in the meantime.
    const WRITES: usize = 20;

    let _machine = lock_machine();
    // Both front-ends advertise the same unused address, so only the port distinguishes them.
    let cluster = Cluster::start_with(3, 2, &["--advertise-address=10.1.0.1".to_owned()])?;
    let clocks = Clocks::build(cluster.dir())?;
    let crashed = cluster
        .store_names()
        .iter()
        .map(|name| cluster.crash(name))
        .collect::<Result<Vec<_>>>()?;
    for (name, member) in cluster.store_names().iter().zip(&crashed) {
        member.spawn_under(&with_clock(&clocks, name)?)?;
    }

    let k = Kubectl::newest(&cluster.kubeconfig())?.with_kubeconfig(&cluster.kubeconfig_of(2));
    let event = cluster.dir().join("event.json");
    let manifest = serde_json::json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "kept", "namespace": "default"},
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"}, "reason": "Kept", "type": "Normal",
    });
    fs::write(&event, manifest.to_string())?;

    let event = event.display().to_string();
    wait::until("an event", || Ok((k.try_run(&["create", "-f", &event])?.code == 0).then_some(())))?;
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
