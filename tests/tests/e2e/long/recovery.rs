//! Recovery in a cluster of real processes: members that fall behind the log, and full disks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::{Kubectl, Outcome};
use kuorum_tests::load::Load;
use kuorum_tests::{lock_machine, wait};

/// Keep few log entries, so that a few hundred writes force a snapshot transfer.
const SHORT_LOG: &[(&str, &str)] = &[("KUORUM_SNAPSHOT_COUNT", "100"), ("KUORUM_SNAPSHOT_CATCHUP_ENTRIES", "10")];
/// The time limit for a member to catch up on a busy machine.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The longest write stall that a rejoining member may cause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

fn count_lines(path: &Path, text: &str) -> Result<usize> {
    Ok(fs::read_to_string(path)?.lines().filter(|line| line.contains(text)).count())
}

/// Waits until `member` has caught up with the leader and no member reports errors.
fn wait_caught_up(cluster: &Cluster, member: &str) -> Result<()> {
    cluster.wait_until_usable(member)?;
    wait::until("members without errors", || {
        Ok(cluster
            .statuses()
            .values()
            .all(|status| status["errors"].as_array().is_some_and(Vec::is_empty))
            .then_some(()))
    })
}

/// A member is down until the log has been purged past it, then restarts under write load. It must receive a snapshot,
/// which both sides log, and become a full voter again.
#[test]
fn lagging_member_catches_up_from_a_snapshot() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with_env(3, 2, SHORT_LOG)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;

    let first_leader = cluster.leader()?;
    let mut followers = cluster.store_names().into_iter().filter(|name| *name != first_leader);
    let (lagging, leader) = followers.next().zip(followers.next()).context("two followers")?;
    let crashed = cluster.crash(&lagging)?;
    let load = runtime.block_on(Load::start(&[cluster.kubeconfig_of(1), cluster.kubeconfig_of(2)], 2))?;

    // A follower purges its log up to one snapshot before the next is built. A leader also waits for its next attempt
    // to reach the member, so the follower takes over.
    let mut snapshots = BTreeSet::new();
    wait::until("three snapshots while the member is down", || {
        let names = fs::read_dir(cluster.dir().join(&leader).join("snapshots"))?
            .flatten()
            .map(|entry| entry.file_name());
        snapshots.extend(names.filter(|name| name.to_string_lossy().starts_with("snapshot-")));
        Ok((snapshots.len() > 3).then_some(()))
    })?;
    cluster.ctl(&["move-leader", &leader])?;

    let start = Instant::now();
    crashed.spawn()?;

    // Measure the longest gap between acknowledged writes during the transfer.
    let mut acknowledged = 0;
    let mut since = Instant::now();
    let mut longest = Duration::ZERO;
    let follower_log = cluster.log(&lagging);
    wait::until("a snapshot", || {
        let now = load.ledger().acknowledged();
        if now != acknowledged {
            longest = longest.max(since.elapsed());
            acknowledged = now;
            since = Instant::now();
        }
        Ok((count_lines(&follower_log, "is installed")? > 0).then_some(()))
    })?;

    wait_caught_up(&cluster, &lagging)?;
    println!("back after {:?}; longest time without a write {longest:?}", start.elapsed());
    ensure!(start.elapsed() < CATCH_UP_MAX && longest < PAUSE_MAX);
    runtime.block_on(load.finish())?;
    cluster.wait_for_equal_hashes()?;
    ensure!(count_lines(&follower_log, "receiving a snapshot from")? == 1, "the transfer must be logged once");

    let leader_log = cluster.log(&leader);
    cluster.wait_for_log(&leader, "has installed the snapshot")?;
    ensure!(
        count_lines(&leader_log, "sending a snapshot")? == 1
            && count_lines(&leader_log, "has installed the snapshot")? == 1
    );

    // With this member back, the cluster tolerates losing another.
    cluster.crash(&first_leader)?;
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    k.run(&["create", "cm", "with-its-vote"])?;
    cluster.check_logs()
}

/// The size of a member's small disk.
const DISK_MIB: u64 = 96;
const DISK_INODES: u64 = 1000;

/// Restarts a member with its data on a small private tmpfs. Returns `None` if this machine does not allow that.
fn on_small_disk(cluster: &Cluster, name: &str) -> Result<Option<PathBuf>> {
    let namespaces = ["unshare", "--user", "--map-root-user", "--mount"].map(str::to_owned);
    let allowed = Command::new(&namespaces[0]).args(&namespaces[1..]).arg("true").output();
    if !allowed.is_ok_and(|output| output.status.success()) {
        return Ok(None);
    }

    let data = cluster.dir().join(name);
    let script = format!(
        "set -e; mkdir -p $0.disk; mount -t tmpfs -o size={DISK_MIB}m,nr_inodes={DISK_INODES} tmpfs $0.disk; \
         cp -a $0/. $0.disk; mount --bind $0.disk $0; exec \"$@\""
    );
    let mut command = namespaces.to_vec();
    command.extend(["sh".to_owned(), "-c".to_owned(), script, data.display().to_string()]);
    cluster.crash(name)?.start_under(&command)?;
    Ok(Some(PathBuf::from(format!("/proc/{}/root{}", cluster.pid(name)?, data.display()))))
}

/// Fills the disk with a file. Like a runaway log, it also takes the space that the member releases.
fn fill_disk(disk: &Path) -> Result<PathBuf> {
    let path = disk.join("filler");
    let mut file = File::options().create(true).append(true).open(&path)?;
    let block = vec![1; 1 << 20];
    wait::until("the space of the ballast", || {
        let is_released = !disk.join("BALLAST").exists();
        while file.write_all(&block).is_ok() {}
        Ok(is_released.then_some(()))
    })?;
    Ok(path)
}

/// All members' disks fill up completely. Puts are rejected, other operations work, and no restart is needed to
/// recover.
#[test]
fn full_disks_reject_puts_until_space_is_freed() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let k = Kubectl::newest(&cluster.kubeconfig())?;
    let mut disks = Vec::new();
    for name in cluster.store_names() {
        let Some(disk) = on_small_disk(&cluster, &name)? else {
            println!("SKIPPED: no mounts in namespaces here");
            return Ok(());
        };
        disks.push((name.clone(), disk));
        wait_caught_up(&cluster, &name)?;
    }

    for i in 0..5 {
        k.run(&["create", "cm", &format!("kept-{i}")])?;
    }

    let ids = || {
        cluster
            .store_names()
            .iter()
            .map(|name| cluster.pid(name))
            .collect::<Result<Vec<_>>>()
    };
    let before = ids()?;

    // One full disk must not block writes, even if it is the leader's.
    let leader = cluster.leader()?;
    let (_, disk) = disks.iter().find(|(name, _)| *name == leader).context("the leader's disk")?;
    let mut filled = vec![fill_disk(disk)?];
    wait::until("another leader", || Ok((cluster.leader()? != leader).then_some(())))?;
    wait::until("puts with one full disk", || Ok((k.try_run(&["create", "cm", "one-full"])?.code == 0).then_some(())))?;

    for (_, disk) in disks.iter().filter(|(name, _)| *name != leader) {
        filled.push(fill_disk(disk)?);
    }

    let mut error = String::new();
    wait::until("a rejected write", || {
        let Outcome { code, stderr: text, .. } = k.try_run(&["create", "cm", "rejected"])?;
        error = text;
        if code == 0 {
            k.run(&["delete", "cm", "rejected"])?;
        }
        Ok((code != 0).then_some(()))
    })?;
    println!("with full disks: {error}");
    ensure!(error.contains("database space exceeded"), "{error}");

    // A member tries to free space with a snapshot, whose failure must not block its state machine.
    wait::until("a failed snapshot at every member", || {
        let mut have_failed = true;
        for (name, disk) in &disks {
            // The name of a deleted ballast disappears before its space is free.
            fill_disk(disk)?;
            have_failed &= count_lines(&cluster.log(name), "snapshot could not be built")? > 0;
        }
        Ok(have_failed.then_some(()))
    })?;
    ensure!(k.run(&["get", "cm", "-o", "name"])?.contains("kept-4"), "reads work");
    k.run(&["delete", "cm", "kept-0"])?;

    let revision = cluster
        .statuses()
        .values()
        .find_map(|status| status["revision"].as_u64())
        .context("revision")?;
    cluster.ctl(&["compact", &revision.to_string()])?;

    // Puts are rejected once a majority is full, when the last member may not have checked its disk yet.
    wait::until("the alarm at every member", || {
        let alarmed = cluster
            .statuses()
            .values()
            .filter(|s| s["alarms"].to_string().contains("NOSPACE"))
            .count();
        Ok((alarmed == disks.len()).then_some(()))
    })?;

    filled.iter().try_for_each(fs::remove_file)?;
    wait::until("puts after there is space", || Ok((k.try_run(&["create", "cm", "again"])?.code == 0).then_some(())))?;
    for name in cluster.store_names() {
        wait_caught_up(&cluster, &name)?;
    }

    cluster.wait_for_equal_hashes()?;
    ensure!(ids()? == before, "a member was restarted");
    cluster.check_logs()
}

/// With a reserve, the lack of inodes is measured. Without one, it shows only when a write fails.
#[test]
fn leader_without_inodes_raises_the_alarm_and_hands_over() -> Result<()> {
    let _machine = lock_machine();
    for env in [&[][..], &[("KUORUM_DISK_RESERVE_BYTES", "0")]] {
        let cluster = Cluster::start_with_env(3, 1, env)?;
        let k = Kubectl::newest(&cluster.kubeconfig())?;
        let name = "storage-1";
        let Some(disk) = on_small_disk(&cluster, name)? else {
            println!("SKIPPED: no mounts in namespaces here");
            return Ok(());
        };

        wait_caught_up(&cluster, name)?;
        wait::until("the leadership", || Ok(cluster.ctl(&["move-leader", name]).ok()))?;

        let fillers = disk.join("fillers");
        let value = cluster.dir().join("value");
        fs::create_dir(&fillers)?;
        fs::write(&value, "a".repeat(500_000))?;

        let from_file = format!("--from-file={}", value.display());
        let mut number = 0;
        wait::until("the alarm, and another leader", || {
            for _ in 0..DISK_INODES {
                number += 1;
                drop(File::create(fillers.join(number.to_string())));
            }

            k.try_run(&["create", "cm", &format!("large-{number}"), &from_file, "--request-timeout=2s"])?;
            let status = cluster.statuses().remove(name).unwrap_or_default();
            let is_alarmed = status["alarms"].to_string().contains("NOSPACE");
            ensure!(!status["errors"].to_string().contains("replace"), "{status}");
            let names_inodes = status["errors"].to_string().contains("; 0 inodes are free");
            Ok((is_alarmed && names_inodes && cluster.leader()? != name).then_some(()))
        })?;
        wait::until("a put", || Ok((k.try_run(&["create", "cm", "small"])?.code == 0).then_some(())))?;

        fs::remove_dir_all(&fillers)?;
        wait_caught_up(&cluster, name)?;
        cluster.wait_for_equal_hashes()?;
        cluster.check_logs()?;
    }
    Ok(())
}
