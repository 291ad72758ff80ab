//! Members that were away for long, and disks that fill up, in a cluster of processes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::load::Load;
use kuorum_tests::{machine, wait};
use serde_json::Value;

/// Few entries stay in the log, so that hundreds of writes are "long".
const SHORT_LOG: &[(&str, &str)] = &[("KUORUM_SNAPSHOT_COUNT", "100"), ("KUORUM_SNAPSHOT_CATCHUP_ENTRIES", "10")];
/// A member that comes back, on a machine that does much else.
const BACK_WITHIN: Duration = Duration::from_secs(30);
/// Clients may notice a member that comes back by this much at most.
const PAUSE_MAX: Duration = Duration::from_secs(1);

fn lines(path: &Path, text: &str) -> Result<usize> {
    Ok(fs::read_to_string(path)?.lines().filter(|line| line.contains(text)).count())
}

/// Waits until `member` has applied as much as the leader had at the beginning, and nobody complains.
fn caught_up(cluster: &Cluster, member: &str) -> Result<()> {
    let leader = cluster.leader()?;
    let applied = |status: Option<&Value>| status.and_then(|status| status["raftAppliedIndex"].as_u64());
    let wanted = applied(cluster.statuses().get(&leader)).context("the leader's status")?;
    wait::until(format!("{member} at entry {wanted}"), || {
        let statuses = cluster.statuses();
        let well = statuses.values().all(|status| status["errors"].as_array().is_some_and(Vec::is_empty));
        Ok((applied(statuses.get(member)) >= Some(wanted) && well).then_some(()))
    })
}

/// A member is killed, the log goes on without it for longer than it is kept, and the member comes back while clients
/// write: it gets a snapshot, which both sides log, and is a full voter again.
#[test]
fn a_member_that_was_away_for_long() -> Result<()> {
    let _machine = machine();
    let cluster = Cluster::start_in(3, 2, SHORT_LOG)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let leader = cluster.leader()?;
    let away = cluster.store_names().into_iter().find(|name| *name != leader).context("a follower")?;
    let crashed = cluster.crash(&away)?;
    let load = runtime.block_on(Load::start(&[cluster.kubeconfig_of(1), cluster.kubeconfig_of(2)], 2))?;
    // The log is purged behind one snapshot before the next is made.
    let mut made = BTreeSet::new();
    wait::until("three snapshots without it", || {
        let names =
            fs::read_dir(cluster.dir().join(&leader).join("snapshots"))?.flatten().map(|entry| entry.file_name());
        made.extend(names.filter(|name| name.to_string_lossy().starts_with("snapshot-")));
        Ok((made.len() > 3).then_some(()))
    })?;

    let start = Instant::now();
    crashed.start()?;
    // Meanwhile the writers go on: the longest time in which nothing was acknowledged.
    let (mut acknowledged, mut since, mut longest) = (0, Instant::now(), Duration::ZERO);
    let received = cluster.log(&away);
    wait::until("a snapshot", || {
        let now = load.ledger().acknowledged();
        if now != acknowledged {
            longest = longest.max(since.elapsed());
            (acknowledged, since) = (now, Instant::now());
        }
        Ok((lines(&received, "is installed")? > 0).then_some(()))
    })?;
    caught_up(&cluster, &away)?;
    println!("back after {:?}; longest time without a write {longest:?}", start.elapsed());
    ensure!(start.elapsed() < BACK_WITHIN && longest < PAUSE_MAX);
    runtime.block_on(load.finish())?;
    cluster.same_hashes()?;
    ensure!(lines(&received, "receiving a snapshot from")? == 1, "one line at the start");
    let sent = cluster.log(&leader);
    ensure!(lines(&sent, "sending a snapshot")? == 1 && lines(&sent, "has installed the snapshot")? == 1);

    // With it, one of the others may go.
    let other = cluster.store_names().into_iter().find(|name| *name != leader && *name != away).context("another")?;
    cluster.crash(&other)?;
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    k.run(&["create", "cm", "with-its-vote"])?;
    cluster.check_logs()
}

/// What a member's small disk holds.
const DISK_MIB: u64 = 96;

/// Starts a member again on a small disk of its own, with the data that it had. `None`: this machine does not allow it.
fn on_small_disk(cluster: &Cluster, name: &str) -> Result<Option<PathBuf>> {
    let namespaces = ["unshare", "--user", "--map-root-user", "--mount"].map(str::to_owned);
    let allowed = Command::new(&namespaces[0]).args(&namespaces[1..]).arg("true").output();
    if !allowed.is_ok_and(|output| output.status.success()) {
        return Ok(None);
    }
    let data = cluster.dir().join(name);
    let script = format!(
        "set -e; mkdir -p $0.disk; mount -t tmpfs -o size={DISK_MIB}m tmpfs $0.disk; cp -a $0/. $0.disk; \
         mount --bind $0.disk $0; exec \"$@\""
    );
    let mut command = namespaces.to_vec();
    command.extend(["sh".to_owned(), "-c".to_owned(), script, data.display().to_string()]);
    cluster.crash(name)?.start_under(&command)?;
    let id = cluster.id(name)?;
    let inside = PathBuf::from(format!("/proc/{id}/root{}", data.display()));
    wait::until(format!("{name} on its disk"), || {
        let command_line = fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
        Ok(command_line.starts_with(b"/").then_some(()))
    })?;
    Ok(Some(inside))
}

/// Takes all the space that is left.
fn fill(disk: &Path) -> Result<PathBuf> {
    let path = disk.join("somebody-elses");
    let mut file = File::create(&path)?;
    let block = vec![1; 1 << 20];
    while file.write_all(&block).is_ok() {}
    Ok(path)
}

/// The disks of all members fill up to the last byte: puts are refused, the rest works, and nobody has to be restarted.
#[test]
fn full_disks() -> Result<()> {
    let _machine = machine();
    let cluster = Cluster::start(3, 1)?;
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    let mut disks = Vec::new();
    for name in cluster.store_names() {
        let Some(disk) = on_small_disk(&cluster, &name)? else {
            println!("SKIPPED: no mounts in namespaces here");
            return Ok(());
        };
        disks.push((name.clone(), disk));
        caught_up(&cluster, &name)?;
    }
    for i in 0..5 {
        k.run(&["create", "cm", &format!("kept-{i}")])?;
    }
    let ids = || cluster.store_names().iter().map(|name| cluster.id(name)).collect::<Result<Vec<_>>>();
    let before = ids()?;

    // One disk is no reason to refuse anything, also if it is the leader's.
    let leader = cluster.leader()?;
    let (_, disk) = disks.iter().find(|(name, _)| *name == leader).context("the leader's disk")?;
    let mut filled = vec![fill(disk)?];
    wait::until("another leader", || Ok((cluster.leader()? != leader).then_some(())))?;
    wait::until("puts with one full disk", || Ok((k.try_run(&["create", "cm", "one-full"])?.0 == 0).then_some(())))?;

    for (_, disk) in disks.iter().filter(|(name, _)| *name != leader) {
        filled.push(fill(disk)?);
    }
    let mut refused = String::new();
    wait::until("a refusal", || {
        let (code, _, said) = k.try_run(&["create", "cm", "refused"])?;
        refused = said;
        if code == 0 {
            k.run(&["delete", "cm", "refused"])?;
        }
        Ok((code != 0).then_some(()))
    })?;
    println!("with full disks: {refused}");
    ensure!(refused.contains("database space exceeded"), "{refused}");
    ensure!(k.run(&["get", "cm", "-o", "name"])?.contains("kept-4"), "reads work");
    k.run(&["delete", "cm", "kept-0"])?;
    let revision = cluster.statuses().values().find_map(|status| status["revision"].as_u64()).context("revision")?;
    cluster.ctl(&["compact", &revision.to_string()])?;
    // A majority of full disks refuses puts; the last member may not have looked at its own yet.
    wait::until("the alarm at every member", || {
        let alarmed = cluster.statuses().values().filter(|s| s["alarms"].to_string().contains("NOSPACE")).count();
        Ok((alarmed == disks.len()).then_some(()))
    })?;

    filled.iter().try_for_each(fs::remove_file)?;
    wait::until("puts after there is space", || Ok((k.try_run(&["create", "cm", "again"])?.0 == 0).then_some(())))?;
    for name in cluster.store_names() {
        caught_up(&cluster, &name)?;
    }
    cluster.same_hashes()?;
    ensure!(ids()? == before, "nobody was started again");
    cluster.check_logs()
}
