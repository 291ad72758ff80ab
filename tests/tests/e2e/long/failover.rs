//! The loss of the leader as clients see it: frozen, stopped, or with a disk that hangs.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::hung_disk::HungDisks;
use kuorum_tests::launch::Member;
use kuorum_tests::process::{Process, signal};
use kuorum_tests::{lock_machine, paths, wait};
use nix::sys::signal::Signal;

use crate::failover::{Client, endpoint, log, probe, wait_until_healthy};

fn start_with_disks_that_hang(members: usize, disks: &HungDisks) -> Result<Cluster> {
    let env = disks.env();
    Cluster::start_with_env(members, 1, &env.each_ref().map(|(name, value)| (*name, value.as_str())))
}

/// Waits until a member reports its stalled disk in every place.
fn wait_until_stalled(cluster: &Cluster, name: &str) -> Result<()> {
    const STALLED: &str = "the disk is stalled";
    for path in ["/health", "/readyz"] {
        wait::until(format!("{path} of {name} to fail"), || {
            let (code, body) = probe(cluster, name, path)?;
            Ok((code == 503 && body.contains(STALLED)).then_some(()))
        })?;
    }

    for command in ["status", "health"] {
        wait::until(format!("ctl {command} to report the disk"), || {
            Ok(cluster.ctl(&[command])?.to_string().contains(STALLED).then_some(()))
        })?;
    }
    cluster.wait_for_log(name, STALLED).map(drop)
}

/// Requests wait five seconds for a leader, which is less than keepalives take to close a connection.
#[test]
fn frozen_leader_fails_no_request() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let client = Client::new(&cluster)?;
    let load = client.start_load(&cluster)?;
    for round in 0..2 {
        let leader = cluster.pid(&cluster.leader()?)?;
        signal(leader, Signal::SIGSTOP)?;
        let served = client.write_and_read(&format!("frozen-{round}"));
        signal(leader, Signal::SIGCONT)?;
        served?;
        wait_until_healthy(&cluster)?;
    }

    client.finish(load)?;
    cluster.check_logs()
}

#[test]
fn orderly_stop_fails_no_request_and_logs_no_error() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let client = Client::new(&cluster)?;
    let load = client.start_load(&cluster)?;

    for (round, stops_leader) in [true, false, true].into_iter().enumerate() {
        let leader = cluster.leader()?;
        let name = cluster
            .store_names()
            .into_iter()
            .find(|name| (*name == leader) == stops_leader)
            .context("a member")?;
        let stopped = cluster.terminate(&name, || client.write_and_read(&format!("stopped-{round}")))?;
        stopped.start()?;
        wait_until_healthy(&cluster)?;
    }

    client.finish(load)?;
    cluster.restart()?;
    for name in cluster.store_names() {
        let log = log(&cluster, &name);
        let errors: Vec<&str> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
        ensure!(errors.is_empty(), "{name}: {errors:#?}");
    }
    Ok(())
}

#[test]
fn leader_with_a_hung_disk_steps_aside_and_returns() -> Result<()> {
    let _machine = lock_machine();
    let disks = HungDisks::build()?;
    let cluster = start_with_disks_that_hang(3, &disks)?;
    let client = Client::new(&cluster)?;

    for (round, is_moved_by_operator) in [false, true].into_iter().enumerate() {
        let leader = cluster.leader()?;
        let pid = cluster.pid(&leader)?;
        disks.hang(pid)?;
        client.write_and_read(&format!("hung-{round}"))?;

        if is_moved_by_operator {
            let next = cluster
                .store_names()
                .into_iter()
                .find(|name| *name != leader)
                .context("a follower")?;
            cluster.ctl(&["move-leader", &next])?;
            client.write_and_read("moved")?;
        }

        wait_until_stalled(&cluster, &leader)?;
        wait::until("another leader", || Ok((cluster.leader()? != leader).then_some(())))?;
        client.write_and_read(&format!("replaced-{round}"))?;
        disks.resume(pid)?;
        wait_until_healthy(&cluster)?;
    }

    cluster.wait_for_equal_hashes()?;
    cluster.check_logs()
}

#[test]
fn only_member_keeps_serving_reads_while_its_disk_hangs() -> Result<()> {
    let _machine = lock_machine();
    let disks = HungDisks::build()?;
    let cluster = start_with_disks_that_hang(1, &disks)?;
    let client = Client::new(&cluster)?;
    client.write_and_read("before")?;
    let pid = cluster.pid("storage-1")?;
    disks.hang(pid)?;

    // The renewal of the front-end's lease is the write that hangs.
    wait_until_stalled(&cluster, "storage-1")?;
    client.read("before")?;
    disks.resume(pid)?;
    wait_until_healthy(&cluster)?;
    client.write_and_read("after")?;
    ensure!(!log(&cluster, "storage-1").contains("transferring leadership"), "the only member tried to step down");
    Ok(())
}

#[test]
fn leader_is_not_transferred_while_every_disk_hangs() -> Result<()> {
    let _machine = lock_machine();
    let disks = HungDisks::build()?;
    let cluster = start_with_disks_that_hang(3, &disks)?;
    let leader = cluster.leader()?;
    let pids = cluster
        .store_names()
        .iter()
        .map(|name| cluster.pid(name))
        .collect::<Result<Vec<_>>>()?;

    pids.iter().try_for_each(|pid| disks.hang(*pid))?;
    cluster.wait_for_log(&leader, "the disk is stalled")?;
    pids.iter().try_for_each(|pid| disks.resume(*pid))?;
    wait_until_healthy(&cluster)?;
    ensure!(!log(&cluster, &leader).contains("transferring leadership"), "no other member could have taken over");
    let client = Client::new(&cluster)?;
    client.write_and_read("after")
}

/// Adds `storage-<number>` to a cluster that started with one member, and starts it.
fn add_member(cluster: &Cluster, number: u16) -> Result<Process> {
    let first_port: u16 = endpoint(cluster, "storage-1")?.rsplit(':').next().context("a port")?.parse()?;
    let client_url = format!("https://127.0.0.1:{}", first_port - 1 + number);
    let peer_url = |number| format!("https://127.0.0.1:{}", first_port + 99 + number);
    let name = format!("storage-{number}");
    let tls_flags = cluster.issue_member_certificate(&name)?;
    cluster.ctl(&["member", "add", &name, "--peer-urls", &peer_url(number)])?;

    let members: Vec<String> = (1..=number)
        .map(|number| format!("storage-{number}={}", peer_url(number)))
        .collect();

    let member = Member {
        name: &name,
        data_dir: &cluster.dir().join(&name),
        client_url: &client_url,
        peer_url: &peer_url(number),
    };
    let mut command = Command::new(paths::kuorum());
    command.args(member.arguments()).args(tls_flags);
    command.args(["--initial-cluster", &members.join(","), "--initial-cluster-state=existing"]);

    let process = Process::start(&name, command, &cluster.log(&name))?;
    wait::until(format!("{name} to be a voter that the front-end knows"), || {
        let is_promoted = log(cluster, "storage-1")
            .lines()
            .any(|line| line.contains(&name) && line.contains("promoted"));
        Ok((is_promoted && log(cluster, "apiserver-1").contains(&client_url)).then_some(()))
    })?;
    Ok(process)
}

#[test]
fn front_end_outlives_the_only_member_that_it_names() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let _added = [add_member(&cluster, 2)?, add_member(&cluster, 3)?];
    let client = Client::new(&cluster)?;
    client.write_and_read("before")?;
    cluster.crash("storage-1")?;
    client.write_and_read("after")?;
    client.read("before")
}
